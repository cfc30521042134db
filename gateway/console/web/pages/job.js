// One load job, live, with what it could not load.

/** @import { Types } from "../api.js" */

import { get, Problem, post, watchJob } from "../api.js";
import { ask } from "../dialogs.js";
import { h } from "../dom.js";
import { bytes, count, duration, plural, time } from "../format.js";
import { pathOf } from "../paths.js";
import { later } from "../scope.js";
import { badge, button, card, code, figures, heading, notice, pathLink, shown, table } from "../widgets.js";
import { cached, isActive, optionChips, progress, titleOf } from "./jobtable.js";

const failuresShown = 200;

/** @type {import("../main.js").Page} */
export function job({ scope, names: [id = ""], may }) {
  const failures = scope.poll(5, (signal) =>
    get("/jobs/{id}/failures", { id, signal, query: { limit: String(failuresShown) } }),
  );
  const state = follow(scope, id, failures.reload);
  return () => {
    const now = state.data;
    return [
      heading(
        now ? titleOf(now) : "Load job",
        h("span", {}, h("a", { href: "#/jobs" }, "Load jobs"), " / ", code(id)),
        now && may("load") && action(now),
      ),
      shown(state, summary),
      now &&
        now.files.failed + now.left_out > 0 &&
        card(
          now.copy ? "Not copied" : "Not loaded",
          shown(failures, (page) => failureTable(id, page)),
        ),
    ];
  };
}

/**
 * Follows the events of a job to its end, over as many streams as that takes.
 * @param {import("../scope.js").Scope} scope @param {string} id @param {() => unknown} ended
 */
function follow(scope, id, ended) {
  let open = false;
  /** @type {import("../scope.js").Resource<Types["Job"]>} */
  const state = { reload };

  async function reload() {
    if (open || scope.signal.aborted) return;
    open = true;
    try {
      for await (const data of watchJob(id, scope.signal)) {
        Object.assign(state, { data, error: undefined });
        scope.redraw();
        if (document.hidden) break; // All tabs share six connections to the master.
      }
    } catch (error) {
      state.error = Problem.of(error);
      scope.redraw();
    }
    open = false;
    if (state.data && !isActive(state.data)) ended();
    else if (!state.error?.refused) later(1000, reload);
  }

  reload();
  return state;
}

/** @param {Types["Job"]} now */
function action(now) {
  const { id } = now;
  const cancel = () =>
    ask("Cancel this job?", [h("p", {}, "What it has loaded or copied stays.")], "Cancel job", async () => {
      await post("/jobs/{id}/cancel", { id });
      return "The job has ended.";
    });
  const retry = () =>
    ask(
      "Retry what failed?",
      [h("p", {}, `A new job tries ${plural(now.files.failed, "file")} again, with the same options.`)],
      "Retry",
      async () => {
        location.hash = `#/jobs/${(await post("/jobs/{id}/retry", { id })).id}`;
        return "The new job has started.";
      },
    );
  if (isActive(now)) return button("Cancel job", cancel, { symbol: "problem" });
  return now.files.failed > 0 && button("Retry failed files", retry, { symbol: "again", kind: "primary" });
}

/** @param {import("./jobtable.js").Job} now */
function summary(now) {
  const seconds = Math.max(
    ((now.finished ? Date.parse(now.finished) : Date.now()) - Date.parse(now.started)) / 1000,
    0.001,
  );
  const speed = now.bytes.loaded / seconds;
  const left = now.bytes.listed - cached(now.bytes) - now.bytes.failed;
  const facts = [
    `Started ${time(now.started)}${now.owner ? ` by ${now.owner}` : ""}`,
    now.finished && `took ${duration(seconds)}`,
    speed > 0 && `${bytes(speed)}/s`,
    speed > 0 && now.state === "running" && `about ${duration(left / speed)} left`,
    now.files.gone && `${plural(now.files.gone, "file")} gone`,
    now.files.no_room && `${plural(now.files.no_room, "file")} did not fit`,
    now.files.removed && `${plural(now.files.removed, "file")} removed`,
  ];
  const about = h(
    "div.spread.note",
    {},
    h("span", {}, facts.filter(Boolean).join(" · ")),
    optionChips(now.options ?? {}),
  );
  /** @param {string} label @param {"listed" | "loaded" | "already_cached" | "failed"} key @returns {[string, string, string]} */
  const figure = (label, key) => [label, count(now.files[key]), bytes(now.bytes[key])];
  return [
    now.error && notice("problem", "The job has failed", now.error),
    now.waiting && notice("warning", "The job is waiting", now.waiting),
    card("Progress", h("div.stack.large", {}, progress(now), about), h("span", { role: "status" }, badge(now.state))),
    figures(
      figure("Files listed", "listed"),
      figure(now.copy ? "Copied" : "Loaded", "loaded"),
      figure(now.copy ? "Unchanged" : "Already cached", "already_cached"),
      figure("Failed", "failed"),
    ),
  ];
}

/** @param {string} id @param {Types["Failures"]} page */
const failureTable = (id, page) => [
  table(page.failures, pathOf, {
    Path: pathLink,
    Reason: (failure) => (failure.left_out ? `Left out: ${failure.error}` : failure.error),
  }),
  page.more &&
    h("p.note", {}, `These are the first ${failuresShown}. `, code(`millrace jobs failures ${id}`), " names all."),
];
