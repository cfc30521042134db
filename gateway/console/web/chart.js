// The chart of what was served and fetched.

/** @import { Types } from "./api.js" */

import { h } from "./dom.js";
import { bytes, duration, percent } from "./format.js";

/** @param {Types["ActivityStep"][]} steps @param {number} seconds The length of one step. */
export function trafficChart(steps, seconds) {
  const rate = (/** @type {number} */ n) => `${bytes(n / seconds)}/s`;
  const served = steps.map((step) => step.bytes_served);
  const fetched = steps.map((step) => step.ufs_bytes_read);
  const top = seconds * 2 ** Math.ceil(Math.log2(Math.max(...served, ...fetched, 1024 * seconds) / seconds));
  const last = steps.length - 1;

  /** @param {string} tone @param {number[]} values */
  const series = (tone, values) => {
    const line = `M${values.map((n, x) => `${x} ${(100 - (100 * n) / top).toFixed(2)}`).join("L")}`;
    return h(`g.${tone}`, {}, h("path.area", { d: `${line}V100H0z` }), h("path.line", { d: line }));
  };
  const tips = steps.map((step, x) => {
    const hit = step.bytes_served > 0 ? `, ${percent(step.bytes_hit, step.bytes_served)} hit` : "";
    const text = `${new Date(step.start).toLocaleTimeString()}\n${rate(step.bytes_served)} served${hit}\n${rate(step.ufs_bytes_read)} fetched`;
    return h("rect.tip", { x: x - 0.5, width: 1, height: 100 }, h("title", {}, text));
  });
  const summary = `Up to ${rate(Math.max(...served))} were served, and up to ${rate(Math.max(...fetched))} fetched.`;
  const labels = (/** @type {string[]} */ ...texts) => texts.map((text) => h("span", {}, text));

  return h(
    "div.chart",
    {},
    h("div.y-axis", { "aria-hidden": "true" }, labels(rate(top), rate(top / 2), "0")),
    h(
      "svg",
      { viewBox: `0 0 ${last} 100`, preserveAspectRatio: "none", role: "img", "aria-label": summary },
      h("path.grid", { d: [0, 25, 50, 75, 100].map((y) => `M0 ${y}H${last}`).join("") }),
      series("active", served),
      series("fetched", fetched),
      tips,
    ),
    h("div.x-axis", { "aria-hidden": "true" }, labels(`${duration(steps.length * seconds)} ago`, "now")),
    h("div.legend", {}, h("span.active", {}, "Served to readers"), h("span.fetched", {}, "Fetched from under-stores")),
  );
}
