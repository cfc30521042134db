// The loads that are repeated, and changing them.

/** @import { Types } from "../api.js" */

import { get, Problem, patch, post, remove } from "../api.js";
import { ask, globsOf, limitFields, limitsOf, pathsField, placeFields, placeOf } from "../dialogs.js";
import { h } from "../dom.js";
import { time } from "../format.js";
import { sortable } from "../sortable.js";
import { badge, button, card, code, field, rowActions, shown } from "../widgets.js";
import { optionChips, titleOf, withNote } from "./jobtable.js";

/** @typedef {Types["Schedule"]} Schedule */
/** @typedef {{id: string, plan: string}} Saved */

/** Returns what draws the card. @param {import("../main.js").Context} context */
export function schedules({ scope, may }) {
  const all = scope.poll(3, (signal) => get("/schedules", { signal }));
  const list = sortable(
    scope,
    "schedules",
    (/** @type {Schedule} */ schedule) => schedule.id,
    {
      Paths: (s) => withNote(h("a.path", { href: `#/jobs/${s.last_job}` }, titleOf(s)), s.owner && `by ${s.owner}`),
      Repeats: (s) => h("span.chips", {}, s.every && code(s.every), s.on_change && code("on change")),
      Next: (s) => (s.stopped ? withNote(badge("stopped", "problem"), s.stopped) : s.next && time(s.next)),
      Options: (s) => s.options && optionChips(s.options),
      Actions: (s) =>
        may("load") &&
        rowActions(`the schedule of ${titleOf(s)}`, {
          Edit: () => askSchedule(all.reload, s),
          Remove: () => askRemove(all.reload, s),
        }),
    },
    { Paths: titleOf, Next: (s) => s.next ?? "never" },
  );
  const none = () => h("p.note", {}, "There are none. A schedule repeats a load at set times, or when files change.");
  return () =>
    card(
      "Schedules",
      shown(all, (data) => (data.length ? list.view(data) : none())),
      h(
        "div.actions",
        {},
        list.filter(!all.data?.length),
        may("load") && button("New schedule", () => askSchedule(all.reload), { symbol: "add" }),
      ),
    );
}

/** Reports whether the dialog can show the paths as they are. @param {Schedule} schedule */
const fitsDialog = ({ paths, list_paths: listed, copy }) =>
  !copy && !listed && !paths.some((path) => /[\p{Cc}\ufffd]|\s$/u.test(path));

/**
 * The masters change only the limits of a schedule. For any other change it is replaced.
 * @param {() => unknown} refresh @param {Schedule} [old]
 */
function askSchedule(refresh, old) {
  const whole = !old || fitsDialog(old);
  const options = old?.options ?? {};
  const plan = [
    pathsField(old?.paths),
    field("Times, as cron in UTC", "input", {
      name: "every",
      value: old?.every,
      placeholder: "0 3 * * *, @daily or @every 6h",
    }),
    h(
      "label.check",
      {},
      h("input", { type: "checkbox", name: "on_change", checked: old?.on_change }),
      "When a sync or an event finds changes",
    ),
    h("div.fields", {}, placeFields(options)),
  ];
  const note = whole
    ? "If you change more than these two limits, a new schedule of yours replaces this one, and loads at once."
    : "Its paths cannot be shown here, so only its limits can be changed.";
  const content = [
    ...(whole ? plan : []),
    h("div.fields", {}, limitFields(options)),
    h("p.note", {}, old ? note : "The first load starts at once."),
  ];

  /** @type {Saved | undefined} */
  let current = old && { id: old.id, plan: planOf(old.paths, old) };
  /** It exists beside the current one until that is removed. @type {Saved | undefined} */
  let successor;

  /** Removes the current schedule. If that is refused, its replacement is removed instead. */
  async function retire() {
    if (!current || !successor) return;
    try {
      await remove("/schedules/{id}", { id: current.id });
    } catch (error) {
      const { status, refused, message } = Problem.of(error);
      if (refused) {
        const { id } = successor;
        successor = undefined;
        await withdraw(id);
        throw error;
      }
      if (status !== 404)
        throw new Problem(status, `The new schedule exists, but so may the old one. Save again. ${message}`);
    }
    [current, successor] = [successor, undefined];
  }

  ask(old ? "Edit the schedule" : "New schedule", content, "Save", async (value) => {
    const body = {
      globs: whole ? await globsOf(value) : [],
      every: value("every").trim(),
      on_change: value("on_change") !== "",
      options: { ...options, ...placeOf(value), ...limitsOf(value) },
    };
    await retire(); // An earlier attempt may have left both.
    if (current && (!whole || planOf(body.globs, body) === current.plan)) {
      await patch("/jobs/{id}", { id: current.id, body: limitsOf(value) });
    } else if (!body.every && !body.on_change) {
      throw new Problem(400, "Say when to load: give times, or choose to load on changes.");
    } else {
      successor = { id: (await post("/jobs", { body })).id, plan: planOf(body.globs, body) };
      await retire();
    }
    refresh();
    return "Saved the schedule.";
  });
}

/** All that a dialog can change but the limits. @param {string[]} paths @param {Pick<Schedule, "every" | "on_change" | "options">} of */
const planOf = (paths, { every, on_change: onChange, options }) =>
  JSON.stringify([paths, every, onChange, options?.medium ?? "", options?.replicas ?? 0]);

/** Ends a new schedule and its first job, which has the same ID. @param {string} id */
async function withdraw(id) {
  await remove("/schedules/{id}", { id });
  await post("/jobs/{id}/cancel", { id });
}

/** @param {() => unknown} refresh @param {Schedule} schedule */
function askRemove(refresh, schedule) {
  const about = h("p", {}, code(titleOf(schedule)), " is not repeated. A job that is under way keeps running.");
  ask("Remove the schedule?", [about], "Remove", async () => {
    await remove("/schedules/{id}", { id: schedule.id });
    refresh();
    return "Removed the schedule.";
  });
}
