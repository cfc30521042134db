// The lists of schedules and of load jobs.

import { get } from "../api.js";
import { askLoad } from "../dialogs.js";
import { h } from "../dom.js";
import { sortable } from "../sortable.js";
import { button, card, heading, shown } from "../widgets.js";
import { isActive, jobColumns, jobOrders, noJobs } from "./jobtable.js";
import { schedules } from "./schedules.js";

/** @type {import("../main.js").Page} */
export function jobs(context) {
  const { scope, may } = context;
  const all = scope.poll(1, (signal) => get("/jobs", { signal }));
  const list = sortable(scope, "jobs", (job) => job.id, jobColumns, jobOrders);
  const scheduleCard = schedules(context);
  return () => [
    heading(
      "Load jobs",
      "They cache files before they are needed.",
      may("load") && button("New load", () => askLoad(), { symbol: "load", kind: "primary" }),
    ),
    scheduleCard(),
    card(
      "All jobs",
      shown(all, (data) => (data.length ? list.view(data) : noJobs())),
      h(
        "div.actions",
        {},
        h("span.note", {}, all.data && `${all.data.filter(isActive).length} under way`),
        list.filter(),
      ),
    ),
  ];
}
