// The workers with their traffic and cache directories, and the masters.

/** @import { Types } from "../api.js" */
/** @import { Child } from "../dom.js" */

import { get } from "../api.js";
import { h } from "../dom.js";
import { bytes, count, duration, latency, plural } from "../format.js";
import { sortable } from "../sortable.js";
import { badge, card, code, empty, gauge, heading, shown, table } from "../widgets.js";
import { errorsOf } from "./activity.js";

/** @type {Record<string, string>} */
export const media = { memory: "Memory", ssd: "SSD", hdd: "HDD" };

/** @param {Types["WorkerStatus"]} worker */
export const isUp = (worker) => worker.state === "live" || worker.state === "draining";

export const noWorkers = () =>
  empty("workers", "No worker has a cache", "Start one with ", code("millrace worker"), ".");

/** @type {import("../main.js").Page} */
export function workers({ scope, status }) {
  const masters = scope.poll(3, (signal) => get("/masters", { signal }));
  const activity = scope.poll(3, (signal) => get("/activity", { signal, query: { minutes: "1", workers: "true" } }));
  const list = trafficTable(scope);

  /** @param {Types["Status"]} now */
  function content({ workers: all }) {
    if (all.length === 0) return h("div.card", {}, noWorkers());
    const traffic = new Map(activity.data?.workers?.map((worker) => [worker.id, worker]));
    const rows = all.toSorted(troubledFirst).map((worker) => ({ ...worker, traffic: traffic.get(worker.id) }));
    const note = h("span.note", {}, "Rates of the last 30 s, sums since the start");
    return [
      card("Traffic", list.view(rows), h("div.actions", {}, note, list.filter())),
      h("div.cards", {}, list.select(rows).map(workerCard)),
    ];
  }

  return () => [
    heading("Workers", "They keep the cache, in memory and on disks."),
    shown(status, content),
    card("Masters", shown(masters, masterTable)),
  ];
}

/** @typedef {Types["WorkerStatus"] & {traffic?: Types["WorkerActivity"]}} Row */

/** @param {import("../scope.js").Scope} scope */
function trafficTable(scope) {
  /** @type {Record<string, (row: Row) => Child | Child[]>} */
  const columns = { Worker: (row) => h("strong", {}, row.address), State: (row) => badge(row.state) };
  /** @type {Record<string, (row: Row) => string | number>} */
  const orders = { Worker: (row) => row.address, State: (row) => row.state };
  /**
   * Adds a column of numbers, which only live workers have.
   * @param {string} name @param {(of: Types["WorkerActivity"]) => number} value
   * @param {(n: number, of: Types["WorkerActivity"]) => Child | Child[]} cell
   */
  const column = (name, value, cell) => {
    columns[name] = ({ traffic }) => traffic && cell(value(traffic), traffic);
    orders[name] = ({ traffic }) => (traffic ? value(traffic) : -1);
  };
  /** @param {string} name @param {"bytes_served" | "ufs_bytes_read" | "bytes_written" | "evicted_bytes"} key */
  const rate = (name, key) =>
    column(
      name,
      (of) => (1000 * of.recent[key]) / Math.max(of.recent_ms, 1000),
      (n, of) => [`${bytes(n)}/s`, h("p.note.small", {}, bytes(of.total[key]))],
    );
  column("Uptime", (of) => of.uptime_ms / 1000, duration);
  rate("Served", "bytes_served");
  rate("Fetched", "ufs_bytes_read");
  rate("Written", "bytes_written");
  rate("Evicted", "evicted_bytes");
  column(
    "Read p99",
    (of) => of.recent.read_latency.p99_us,
    (n) => n > 0 && latency(n),
  );
  column("Errors", (of) => errorsOf(of.total), count);
  return sortable(scope, "workers", (/** @type {Row} */ row) => row.id, columns, orders);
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
  const replicas = worker.durable && durableRow(worker.durable);
  return card(worker.address, h("div.stack", {}, worker.tiers.map(tierRow), replicas, identity), badge(worker.state));
}

/** @param {Types["DurableStatus"]} durable */
function durableRow(durable) {
  const label = h(
    "strong.name",
    {},
    "Durable storage",
    durable.error ? badge("unusable", "problem") : durable.full && badge("full", "warning"),
    durable.drained && badge("drained"),
  );
  return h(
    "div.gauge",
    {},
    gauge(label, durable.stored_bytes, durable.stored_bytes + durable.free_bytes),
    h("p.note", {}, `${plural(durable.replicas, "replica")}, in the failure domain `, code(durable.failure_domain)),
    durable.error && h("p.note", {}, durable.error),
  );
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
