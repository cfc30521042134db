// The list of load jobs.

/** @import { Types } from "../api.js" */

import { get } from "../api.js";
import { askLoad } from "../dialogs.js";
import { h } from "../dom.js";
import { bytes, count, percent, plural, time } from "../format.js";
import { badge, bar, button, card, code, empty, heading, shown, table } from "../widgets.js";

/** @param {Types["Job"]} job */
export const isActive = (job) => job.state === "planning" || job.state === "running";

/** @param {Types["JobSums"]} sums */
export const cached = (sums) => sums.loaded + sums.already_cached;

/** @param {Types["Job"]} job */
export function titleOf({ paths: [first, ...others], list_paths: listed = 0 }) {
  const more = others.length + listed;
  if (!first) return `A list of ${plural(more, "path")}`;
  return more ? `${first} and ${count(more)} more` : first;
}

/** How much of a job is cached, and how much has failed. @param {Types["Job"]} job */
export function progress(job) {
  // What could not even be listed has no bytes, and would not show.
  const sums = job.bytes.listed > 0 && job.files.failed === 0 ? job.bytes : job.files;
  const whole = sums.listed || 1;
  const done = sums.listed === 0 && job.state === "succeeded" ? whole : cached(sums);
  return h(
    "div.share",
    { role: "progressbar", "aria-label": "Cached", "aria-valuenow": Math.floor((100 * done) / whole) },
    bar(whole, { active: done, problem: sums.failed }),
    h("span", {}, percent(done, whole)),
  );
}

/** @param {Types["Job"][]} list */
export function jobTable(list) {
  if (list.length === 0)
    return empty("load", "No load jobs yet", "Load a directory under Files, or with ", code("millrace load PATH"), ".");
  return table(list, (job) => job.id, {
    Paths: (job) => h("a.path", { href: `#/jobs/${job.id}` }, titleOf(job)),
    State: (job) => badge(job.state),
    Progress: progress,
    Files: ({ files }) => `${count(cached(files))} of ${count(files.listed)}`,
    Size: (job) => bytes(job.bytes.listed),
    Started: (job) => time(job.started),
  });
}

/** @type {import("../main.js").Page} */
export function jobs({ scope, may }) {
  const all = scope.poll(1, (signal) => get("/jobs", { signal }));
  return () => [
    heading(
      "Load jobs",
      "They cache files before they are needed.",
      may("load") && button("New load", () => askLoad(), { symbol: "load", kind: "primary" }),
    ),
    card(
      "All jobs",
      shown(all, jobTable),
      all.data && h("span.note", {}, `${all.data.filter(isActive).length} under way`),
    ),
  ];
}
