// The first page: is the cluster healthy, does it hit, and what does it save?

/** @import { Types } from "../api.js" */

import { get } from "../api.js";
import { h } from "../dom.js";
import { bytes, capital, count, duration, plural, sum } from "../format.js";
import { icon } from "../icons.js";
import { button, card, gauge, heading, notice, shown } from "../widgets.js";
import { activityView, stats } from "./activity.js";
import { jobTable } from "./jobtable.js";
import { isUp, media, noWorkers } from "./workers.js";
import { age } from "./writeback.js";

/** @type {import("../main.js").Page} */
export function overview({ scope, status }) {
  let minutes = 5;
  let probing = false; // Requests to under-stores cost money, so they are sent on demand.
  const health = scope.poll(10, (signal) => get("/health", { signal, query: { probe: String(probing) } }));
  const activity = scope.poll(3, (signal) => get("/activity", { signal, query: { minutes: String(minutes) } }));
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
      activity.reload();
      scope.redraw();
    };
    return h("button", { onclick, "aria-pressed": String(n === minutes) }, duration(60 * n));
  }

  return () => [
    heading(
      "Overview",
      status.data ? members(status.data) : "\u00a0",
      h("div.segments", { role: "group", "aria-label": "Period" }, [1, 5, 15, 60, 24 * 60].map(period)),
    ),
    h(
      "section",
      { "aria-label": "Health" },
      shown(health, (found) => findings(found, button("Check now", probe, { symbol: "again", disabled: probing }))),
    ),
    shown(activity, (data) =>
      activityView(
        data,
        card("Cache", shown(status, cacheUsage), h("a", { href: "#/workers" }, "All workers")),
        durableCard(status.data),
      ),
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

/** @param {Types["Status"]} status */
function cacheUsage(status) {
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

/** The space of native and write-back files, and what waits for its upload. @param {Types["Status"] | undefined} status */
function durableCard(status) {
  const stores = status?.native?.ufs ?? [];
  if (!status || stores.length === 0) return false;
  const disks = status.workers.filter(isUp).flatMap(({ durable }) => durable ?? []);
  const [stored, free] = [sum(stores, (u) => u.stored_bytes), sum(disks, (d) => d.free_bytes)];
  const backlogs = stores.flatMap(({ backlog }) => backlog ?? []);
  const oldest = backlogs.flatMap((b) => b.oldest ?? []).sort((a, b) => Date.parse(a) - Date.parse(b))[0];
  const figures = [
    h("p", {}, h("span.value", {}, bytes(sum(stores, (u) => u.live_bytes))), h("span.note", {}, " of files")),
    gauge("With all replicas", stored, stored + free),
    backlogs.length > 0 &&
      stats({
        "Pending uploads": bytes(sum(backlogs, (b) => b.bytes)),
        Oldest: age(oldest),
        "Failed attempts": count(sum(backlogs, (b) => b.failed_attempts)),
      }),
  ];
  return card("Durable space", h("div.stack", {}, figures), h("a", { href: "#/mounts" }, "All under-stores"));
}
