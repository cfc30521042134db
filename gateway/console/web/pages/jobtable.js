// How load jobs look in tables.

/** @import { Types } from "../api.js" */
/** @import { Child } from "../dom.js" */

import { h } from "../dom.js";
import { bytes, count, percent, plural, time } from "../format.js";
import { badge, bar, code, empty, settings, table } from "../widgets.js";

/** @typedef {Types["Job"]} Job */

/** @param {Types["Job"]} job */
export const isActive = (job) => job.state === "planning" || job.state === "running";

/** @param {Types["JobSums"]} sums */
export const cached = (sums) => sums.loaded + sums.already_cached;

/** @param {Pick<Job, "paths" | "list_paths" | "copy" | "snapshot">} load A job or a schedule. */
export function titleOf({ paths: [first, ...others], list_paths: listed = 0, copy, snapshot }) {
  if (copy) return `Copy of ${copy.source} to ${copy.target}`;
  if (snapshot) return `${snapshot.clone ? "Clone" : "Snapshot"} of ${snapshot.source} at ${snapshot.target}`;
  const more = others.length + listed;
  if (!first) return `A list of ${plural(more, "path")}`;
  return more ? `${first} and ${count(more)} more` : first;
}

/** A cell with a line of explanation below it. @param {Element} main @param {string} [note] */
export const withNote = (main, note) => [main, !!note && h("p.note.small", {}, note)];

/** @param {Types["LoadOptions"]} options */
export const optionChips = ({ bandwidth, ...others }) =>
  settings(bandwidth ? { ...others, bandwidth: `${bytes(bandwidth)}/s` } : others);

/** @param {Job} job */
function shares(job) {
  // What could not even be listed has no bytes, and would not show.
  const sums = job.bytes.listed > 0 && job.files.failed === 0 ? job.bytes : job.files;
  const whole = sums.listed || 1;
  return { whole, done: sums.listed === 0 && job.state === "succeeded" ? whole : cached(sums), failed: sums.failed };
}

/** How much of a job is cached, and how much has failed. @param {Job} job */
export function progress(job) {
  const { whole, done, failed } = shares(job);
  return h(
    "div.share",
    { role: "progressbar", "aria-label": "Cached", "aria-valuenow": Math.floor((100 * done) / whole) },
    bar(whole, { active: done, problem: failed }),
    h("span", {}, percent(done, whole)),
  );
}

/** @type {Record<string, (job: Job) => Child | Child[]>} */
export const jobColumns = {
  Paths: (job) => withNote(h("a.path", { href: `#/jobs/${job.id}` }, titleOf(job)), job.owner && `by ${job.owner}`),
  State: (job) => withNote(badge(job.waiting ? "waiting" : job.state), job.waiting),
  Progress: progress,
  Files: ({ files }) => `${count(cached(files))} of ${count(files.listed)}`,
  Size: (job) => bytes(job.bytes.listed),
  Started: (job) => time(job.started),
};

/** @type {Record<string, (job: Job) => string | number>} */
export const jobOrders = {
  Paths: titleOf,
  State: (job) => (job.waiting ? "waiting" : job.state),
  Progress: (job) => shares(job).done / shares(job).whole,
  Files: (job) => job.files.listed,
  Size: (job) => job.bytes.listed,
  Started: (job) => Date.parse(job.started),
};

export const noJobs = () =>
  empty("load", "No load jobs yet", "Load a directory under Files, or with ", code("millrace load PATH"), ".");

/** @param {Job[]} list */
export const jobTable = (list) => (list.length ? table(list, (job) => job.id, jobColumns) : noJobs());
