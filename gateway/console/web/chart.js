// Line charts of the cluster's activity.

/** @import { Types } from "./api.js" */

import { h } from "./dom.js";
import { bytes, count, duration, latency } from "./format.js";

/**
 * A unit with `decades` has a logarithmic axis over so many powers of ten.
 * @typedef {{text: (n: number) => string, top: (most: number) => number, decades?: number}} Unit
 */
/**
 * A line has a gap where it has no value.
 * @typedef {{label: string, tone: string, of: (step: Types["ActivityStep"], seconds: number) => number | undefined}} Series
 */

/** Returns a round number with a round half. @param {number} most */
function roundUp(most) {
  const power = 10 ** Math.floor(Math.log10(Math.max(most, 2)));
  return power * ([2, 4, 6].find((n) => n * power >= most) ?? 10);
}

/** @type {Record<"rate" | "latency" | "count", Unit>} */
export const units = {
  rate: { text: (n) => `${bytes(n)}/s`, top: (most) => 2 ** Math.ceil(Math.log2(Math.max(most, 1024))) },
  latency: { text: latency, top: (most) => 10 ** Math.ceil(Math.log10(Math.max(most, 10_000))), decades: 4 },
  count: { text: count, top: roundUp },
};

const clock = new Intl.DateTimeFormat(undefined, { timeStyle: "medium" });

/** @param {Types["Activity"]} activity @param {Unit} unit @param {...Series} all */
export function chart({ steps: given, step_ms: length, since, until }, unit, ...all) {
  // The last step is not over. A short one would look like a drop, and a long one counts for what it has lasted.
  const steps = length < 60_000 ? given.slice(0, -1) : given;
  const [first, end] = [since ? Date.parse(since) : 0, until ? Date.parse(until) : Infinity];
  const lines = all.map((series) => {
    const values = steps.map((step) => {
      const start = Date.parse(step.start);
      const known = Math.min(start + length, end) - Math.max(start, first);
      return start + length > first ? series.of(step, Math.max(known / 1000, 5)) : undefined;
    });
    return { ...series, values, most: Math.max(...values.map((n) => n ?? 0)) };
  });
  const top = unit.top(Math.max(...lines.map((line) => line.most)));
  const last = steps.length - 1;
  const { decades } = unit;
  const height = (/** @type {number} */ n) => (decades ? Math.max(1 + Math.log10(n / top) / decades, 0) : n / top);
  const ticks = decades ? [top, top / 10 ** (decades / 2), top / 10 ** decades] : [top, top / 2, 0];

  const draw = (/** @type {(typeof lines)[number]} */ { tone, values }) => {
    let [line, area] = ["", ""];
    values.forEach((n, x) => {
      if (n === undefined) return;
      const point = `${x} ${(100 - 100 * height(n)).toFixed(2)}`;
      const [begins, ends] = [values[x - 1] === undefined, values[x + 1] === undefined];
      line += begins ? `M${point}h0` : `L${point}`; // A single value is a dot.
      area += `${begins ? `M${x} 100` : ""}L${point}${ends ? "V100z" : ""}`;
    });
    return h(`g.${tone}`, {}, h("path.area", { d: area }), h("path.line", { d: line }));
  };
  const tips = steps.map((step, x) => {
    const told = lines.flatMap(({ label, values: { [x]: n } }) => (n === undefined ? [] : `${label}: ${unit.text(n)}`));
    const text = [clock.format(new Date(step.start)), ...told].join("\n");
    return h("rect.tip", { x: x - 0.5, width: 1, height: 100 }, h("title", {}, text));
  });
  const summary = lines.map(({ label, most }) => `${label}: up to ${unit.text(most)}.`).join(" ");
  const labels = (/** @type {string[]} */ ...texts) => texts.map((text) => h("span", {}, text));

  return h(
    "div.chart",
    {},
    h("div.y-axis", { "aria-hidden": "true" }, labels(...ticks.map((n) => (n ? unit.text(n) : "0")))),
    h(
      "svg",
      { viewBox: `0 0 ${last} 100`, preserveAspectRatio: "none", role: "img", "aria-label": summary },
      h("path.grid", { d: [0, 50, 100].map((y) => `M0 ${y}H${last}`).join("") }),
      lines.map(draw),
      tips,
    ),
    h("div.x-axis", { "aria-hidden": "true" }, labels(`${duration((given.length * length) / 1000)} ago`, "now")),
    h(
      "div.legend",
      {},
      lines.map(({ label, tone }) => h(`span.${tone}`, {}, label)),
    ),
  );
}
