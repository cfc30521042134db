// The figures and charts of the overview.

/** @import { Types } from "../api.js" */
/** @import { Series } from "../chart.js" */

import { chart, units } from "../chart.js";
import { h } from "../dom.js";
import { bytes, count, duration, latency, percent, sum, time } from "../format.js";
import { card, empty, figures, gauge } from "../widgets.js";

/** @typedef {Types["ActivityStep"]} Step */
/** @typedef {{[K in keyof Step]: Step[K] extends number ? K : never}[keyof Step]} Sum */

/** @param {Step} step */
export const errorsOf = (step) => step.read_errors + step.commit_errors + step.checksum_errors;

/** @param {string} label @param {string} tone @param {Sum} key @returns {Series} */
const rate = (label, tone, key) => ({ label, tone, of: (step, seconds) => step[key] / seconds });

/** @param {string} label @param {string} tone @param {"p50_us" | "p99_us"} key @returns {Series} */
const percentile = (label, tone, key) => ({
  label,
  tone,
  of: ({ read_latency: reads }) => (reads.count ? reads[key] : undefined),
});

/** Small figures above a chart. @param {Record<string, string>} all */
export const stats = (all) =>
  h(
    "dl.stats",
    {},
    Object.entries(all).map(([label, value]) => h("div", {}, h("dt", {}, label), h("dd", {}, value))),
  );

/** @param {Types["Activity"]} activity @param {Element} cache @param {Element | false} durable Their cards. */
export function activityView(activity, cache, durable) {
  const total = (/** @type {Sum} */ key) => sum(activity.steps, (step) => step[key]);
  const period = `in the last ${duration((activity.steps.length * activity.step_ms) / 1000)}`;
  const [served, fetched] = [total("bytes_served"), total("ufs_bytes_read")];
  const hit = Math.max(served - total("ufs_bytes_for_reads"), 0);
  const remote = Math.min(Math.max(total("remote_bytes") - total("ufs_bytes_for_remote"), 0), hit);
  const sources = served
    ? h(
        "div.stack",
        {},
        gauge("The reader's host", hit - remote, served),
        gauge("Other hosts", remote, served),
        gauge("Under-stores", served - hit, served),
      )
    : empty("workers", "No reads");
  const throughput =
    served + fetched > 0
      ? chart(
          activity,
          units.rate,
          rate("Served to readers", "active", "bytes_served"),
          rate("Fetched from under-stores", "fetched", "ufs_bytes_read"),
        )
      : empty("overview", `Nothing was read ${period}`, "Reads through mounts, gateways and the SDK show here.");
  const writes = [
    stats({
      Written: bytes(total("bytes_written")),
      Commits: count(total("commits")),
      Evicted: bytes(total("evicted_bytes")),
    }),
    total("bytes_written") + total("evicted_bytes") > 0
      ? chart(
          activity,
          units.rate,
          rate("Written", "second", "bytes_written"),
          rate("Evicted", "fetched", "evicted_bytes"),
        )
      : empty("file", "No writes or evictions"),
  ];
  const errors = [
    stats({
      "Failed reads": count(total("read_errors")),
      "Failed writes": count(total("commit_errors")),
      "Damaged pages": count(total("checksum_errors")),
    }),
    activity.steps.some(errorsOf)
      ? chart(activity, units.count, {
          label: `Errors in ${duration(activity.step_ms / 1000)}`,
          tone: "problem",
          of: errorsOf,
        })
      : empty("ok", "No errors"),
  ];
  return [
    figures(
      ["Hit ratio", served ? percent(hit, served) : "–", "of the bytes needed no fetch"],
      ["Saved", bytes(Math.max(served - fetched, 0)), "less from under-stores"],
      ["Served", bytes(served), period],
      ["Fetched", bytes(fetched), "for readers and loads"],
    ),
    h("div.split", {}, card("Throughput", throughput), card("Read from", sources)),
    h("div.cards", {}, cache, durable),
    h("div.trio", {}, latencyCard(activity), card("Writes and evictions", writes), card("Errors", errors)),
    gaps(activity),
  ];
}

/** @param {Types["Activity"]} activity */
function latencyCard(activity) {
  const { read_latency: reads, ufs_latency: ufs } = activity;
  const text = (/** @type {Types["Percentiles"]} */ of, /** @type {number} */ n) => (of.count ? latency(n) : "–");
  return card("Read latency", [
    stats({
      p50: text(reads, reads.p50_us),
      p90: text(reads, reads.p90_us),
      p99: text(reads, reads.p99_us),
      "Under-store p99": text(ufs, ufs.p99_us),
    }),
    reads.count
      ? chart(activity, units.latency, percentile("p50", "active", "p50_us"), percentile("p99", "second", "p99_us"))
      : empty("workers", "No reads from workers"),
  ]);
}

/** Says what the leader cannot know of the period. @param {Types["Activity"]} activity */
function gaps({ steps: [first], since, leader_since: led }) {
  if (!first || !since || !led || Date.parse(led) <= Date.parse(first.start)) return false;
  const notes = [
    Date.parse(since) > Date.parse(first.start) && `The history begins at the leader's start, ${time(since)}.`,
    Date.parse(led) - Date.parse(since) > 30_000 &&
      `The leader changed on ${time(led)}. Earlier figures lack reads from local files, so the hit ratio may be too low.`,
  ];
  return notes.some(Boolean) && h("p.note.small", {}, notes.filter(Boolean).join(" "));
}
