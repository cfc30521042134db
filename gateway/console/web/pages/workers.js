// The workers with their cache directories, and the masters.

/** @import { Types } from "../api.js" */

import { get } from "../api.js";
import { h } from "../dom.js";
import { bytes } from "../format.js";
import { badge, card, code, empty, gauge, heading, shown, table } from "../widgets.js";

/** @type {Record<string, string>} */
export const media = { memory: "Memory", ssd: "SSD", hdd: "HDD" };

/** @param {Types["WorkerStatus"]} worker */
export const isUp = (worker) => worker.state === "live" || worker.state === "draining";

export const noWorkers = () =>
  empty("workers", "No worker has a cache", "Start one with ", code("millrace worker"), ".");

/** @type {import("../main.js").Page} */
export function workers({ scope, status }) {
  const masters = scope.poll(3, (signal) => get("/masters", { signal }));
  return () => [
    heading("Workers", "They keep the cache, in memory and on disks."),
    shown(status, ({ workers: all }) =>
      all.length ? h("div.cards", {}, all.toSorted(troubledFirst).map(workerCard)) : h("div.card", {}, noWorkers()),
    ),
    card("Masters", shown(masters, masterTable)),
  ];
}

/** @param {Types["WorkerStatus"]} a @param {Types["WorkerStatus"]} b */
const troubledFirst = (a, b) =>
  Number(isUp(a)) - Number(isUp(b)) || a.address.localeCompare(b.address, "en", { numeric: true });

/** @param {Types["WorkerStatus"]} worker */
function workerCard(worker) {
  const identity = h(
    "p.note.spread.footer",
    {},
    code(worker.id),
    worker.version && h("span", {}, `Version ${worker.version}`),
  );
  return card(worker.address, h("div.stack", {}, worker.tiers.map(tierRow), identity), badge(worker.state));
}

/** @param {Types["TierStatus"]} tier */
function tierRow(tier) {
  const label = h(
    "strong.name",
    {},
    media[tier.medium] ?? tier.medium,
    tier.state !== "ok" && badge(tier.state, "problem"),
  );
  return h(
    "div.gauge",
    {},
    gauge(label, tier.used_bytes, tier.capacity_bytes),
    h("p.note.spread", {}, code(tier.dir), !!tier.pinned_bytes && h("span", {}, `${bytes(tier.pinned_bytes)} pinned`)),
  );
}

/** @param {Types["GroupMember"][]} masters */
const masterTable = (masters) =>
  table(masters, (master) => master.id, {
    Master: (master) => h("strong", {}, master.id),
    State: (master) => badge(master.state),
    Address: (master) => code(master.address),
    Version: (master) => master.version,
  });
