// The first page: is the cluster healthy, does it hit, and what does it save?

/** @import { Types } from "../api.js" */

import { get } from "../api.js";
import { trafficChart } from "../chart.js";
import { h } from "../dom.js";
import { bytes, capital, percent, plural, sum } from "../format.js";
import { icon } from "../icons.js";
import { button, card, empty, figures, gauge, heading, notice, shown } from "../widgets.js";
import { jobTable } from "./jobs.js";
import { isUp, media, noWorkers } from "./workers.js";

/** @type {import("../main.js").Page} */
export function overview({ scope, status }) {
  let minutes = 5;
  let probing = false; // Requests to under-stores cost money, so they are sent on demand.
  const health = scope.poll(10, (signal) => get("/health", { signal, query: { probe: String(probing) } }));
  const activity = scope.poll(3, (signal) => get("/activity", { signal }));
  const jobs = scope.poll(3, (signal) => get("/jobs", { signal }));

  async function probe() {
    probing = true;
    scope.redraw();
    await health.reload();
    probing = false;
    scope.redraw();
  }

  /** @param {number} n */
  function period(n) {
    const onclick = () => {
      minutes = n;
      scope.redraw();
    };
    return h("button", { onclick, "aria-pressed": String(n === minutes) }, `${n} min`);
  }

  return () => [
    heading(
      "Overview",
      status.data ? members(status.data) : "\u00a0",
      h("div.segments", { role: "group", "aria-label": "Period" }, [1, 5, 15].map(period)),
    ),
    h(
      "section",
      { "aria-label": "Health" },
      shown(health, (found) => findings(found, button("Check now", probe, { symbol: "again", disabled: probing }))),
    ),
    shown(activity, (data) =>
      traffic(data, minutes, card("Cache", shown(status, room), h("a", { href: "#/workers" }, "All workers"))),
    ),
    card(
      "Latest load jobs",
      shown(jobs, (list) => jobTable(list.slice(0, 3))),
      h("a", { href: "#/jobs" }, "All jobs"),
    ),
  ];
}

/** @param {Types["Status"]} status */
const members = ({ masters, workers, ufs }) =>
  [plural(masters.length, "master"), plural(workers.length, "worker"), plural(ufs.length, "under-store")].join(" · ");

/** @param {Types["Finding"][]} all @param {Element} action */
function findings(all, action) {
  /** @param {"ok" | "warning" | "problem"} state */
  const items = (state) =>
    all
      .filter((found) => found.state === state)
      .map(({ check, detail, advice }) =>
        h(
          `li.${state}`,
          {},
          icon(state),
          h(
            "div",
            {},
            h("strong", {}, h("span.unseen", {}, `${state}: `), capital(check)),
            h("p.note", {}, detail),
            advice && h("p.advice", {}, h("strong", {}, "What to do: "), advice),
          ),
        ),
      );
  const [problems, warnings, passed] = [items("problem"), items("warning"), items("ok")];
  const counts = [
    problems.length && plural(problems.length, "problem"),
    warnings.length && plural(warnings.length, "warning"),
  ]
    .filter(Boolean)
    .join(" and ");
  return h(
    "div.card.health",
    {},
    counts
      ? notice(
          problems.length ? "problem" : "warning",
          "The cluster needs attention",
          `The checks found ${counts}.`,
          action,
        )
      : notice("ok", "The cluster is healthy", "All members answer.", action),
    counts && h("ul.findings", {}, problems, warnings),
    h("details", {}, h("summary", {}, `${plural(passed.length, "check")} passed`), h("ul.findings", {}, passed)),
  );
}

/** @param {Types["Activity"]} activity @param {number} minutes @param {Element} beside */
function traffic(activity, minutes, beside) {
  const seconds = activity.step_ms / 1000;
  const steps = activity.steps.slice((-minutes * 60) / seconds - 1);
  const served = sum(steps, (step) => step.bytes_served);
  const fetched = sum(steps, (step) => step.ufs_bytes_read);
  const hit = Math.max(served - sum(steps, (step) => step.ufs_bytes_for_reads), 0);
  const chart =
    served + fetched > 0
      ? trafficChart(steps.slice(0, -1), seconds) // The last step is not over, and would look like a drop.
      : empty(
          "overview",
          `Nothing was read in the last ${minutes} min`,
          "Reads through mounts, gateways and the SDK show here.",
        );
  return [
    figures(
      ["Hit ratio", served ? percent(hit, served) : "–", "of the bytes needed no fetch"],
      ["Saved", bytes(Math.max(served - fetched, 0)), "less from under-stores"],
      ["Served", bytes(served), `in the last ${minutes} min`],
      ["Fetched", bytes(fetched), "for readers and loads"],
    ),
    h("div.split", {}, card("Throughput", chart), beside),
  ];
}

/** @param {Types["Status"]} status */
function room(status) {
  const tiers = status.workers
    .filter(isUp)
    .flatMap((worker) => worker.tiers)
    .filter((tier) => tier.state === "ok");
  if (tiers.length === 0) return noWorkers();
  const used = (of = tiers) => sum(of, (tier) => tier.used_bytes);
  const capacity = (of = tiers) => sum(of, (tier) => tier.capacity_bytes);
  const pinned = sum(tiers, (tier) => tier.pinned_bytes ?? 0);
  return [
    h("p", {}, h("span.value", {}, bytes(used())), h("span.note", {}, ` of ${bytes(capacity())} used`)),
    ...Object.entries(media).map(([medium, label]) => {
      const of = tiers.filter((tier) => tier.medium === medium);
      return of.length > 0 && gauge(label, used(of), capacity(of));
    }),
    pinned > 0 &&
      gauge(
        "Pinned",
        pinned,
        sum(tiers, (tier) => tier.pin_limit_bytes ?? 0),
      ),
  ];
}
