// What under-stores with write=back do not have yet.

/** @import { Types } from "../api.js" */
/** @import { Resource, Scope } from "../scope.js" */

import { get } from "../api.js";
import { h } from "../dom.js";
import { bytes, count, duration } from "../format.js";
import { badge, card, code, notice, pathLink, shown, table } from "../widgets.js";

const mostRows = 100;

/** @typedef {{path: string} & NonNullable<Types["NativeUFS"]["backlog"]>} Backlog */

/** Returns a view of the backlogs, and of their refusals and conflicts. @param {Scope} scope */
export function writeBackCards(scope) {
  /** @type {Resource<Types["PendingPage"]> | undefined} */
  let failures;
  let failing = false;
  // The leader goes through all pending changes for this list, so it is asked only when there are some.
  const ask = async (/** @type {AbortSignal} */ signal) =>
    failing ? get("/pending", { query: { path: "/", failed: "true" }, signal }) : { changes: [] };
  return (/** @type {Types["Status"]} */ { native }) => {
    const backlogs = (native?.ufs ?? []).flatMap(({ path, backlog }) => (backlog ? [{ path, ...backlog }] : []));
    const before = failing;
    failing = backlogs.some((b) => b.refused + b.conflicts > 0);
    if (failing && !before) {
      if (failures) failures.reload();
      else failures = scope.poll(5, ask);
    }
    const causes = backlogs.map((b) => b.cause && notice("warning", `Uploads of ${b.path} fail`, b.cause));
    return [
      backlogs.length > 0 && card("Write-back", h("div.stack", {}, causes, backlogTable(backlogs))),
      failing && failures && card("Refusals and conflicts", shown(failures, failureTable)),
    ];
  };
}

/** @param {string | null | undefined} since */
export const age = (since) =>
  since ? duration(Math.max(Math.round((Date.now() - Date.parse(since)) / 1000), 0)) : "–";

/** @param {Backlog[]} backlogs */
const backlogTable = (backlogs) =>
  table(backlogs, (b) => b.path, {
    Path: (b) => h("span.name", {}, pathLink(b), backlogBadge(b)),
    Pending: (b) => count(b.changes),
    Size: (b) => bytes(b.bytes) + (b.limit_bytes ? ` of ${bytes(b.limit_bytes)}` : ""),
    Oldest: (b) => age(b.oldest),
    Refused: (b) => count(b.refused),
    Conflicts: (b) => count(b.conflicts),
  });

/** Names the worst that holds. @param {Backlog} b */
function backlogBadge(b) {
  if (b.refused > 0) return badge("refused", "problem");
  if (b.limit_bytes > 0 && b.bytes >= b.limit_bytes) return badge("full", "problem");
  if (b.cause) return badge("uploads fail", "warning");
  if (b.conflicts > 0) return badge("conflict", "warning");
  return badge(b.changes > 0 ? "uploading" : "up to date", "ok");
}

/** @param {Types["PendingPage"]} page */
const failureTable = ({ changes }) => [
  table(changes.slice(0, mostRows), (c) => c.state + c.path + c.saved_as, {
    Path: (c) => h("span.name", {}, pathLink(c), badge(c.state, c.state === "refused" ? "problem" : "warning")),
    Size: (c) => (c.delete ? "delete" : bytes(c.size)),
    Age: (c) => age(c.since),
    Reason: (c) =>
      c.saved_as ? ["Ours is at ", pathLink({ path: c.saved_as, path_base64: c.saved_as_base64 })] : c.reason,
  }),
  h("p.note", {}, code("millrace pending"), " lists all of them, and says what to do."),
];
