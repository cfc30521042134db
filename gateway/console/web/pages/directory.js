// The names in a directory, a page at a time.

/** @import { Types } from "../api.js" */

import { get } from "../api.js";
import { h, submits } from "../dom.js";
import { bytes, plural, sum, time } from "../format.js";
import { icon } from "../icons.js";
import { isBelow, nameOf, pathOf } from "../paths.js";
import { badge, button, card, code, empty, share, shown, table } from "../widgets.js";

const pageSize = 50;
const sumLife = 40_000; // For so many milliseconds, the cached bytes of a directory are not asked for again.

/** @param {import("../main.js").Context} context @param {string} path */
export function directory({ scope, status, may }, path) {
  let prefix = "";
  let cursors = [""]; // Where each page up to the present one begins.
  /** @type {Map<string, {bytes: number, asked: number}>} */
  const cachedBelow = new Map();

  const page = scope.poll(15, async (signal) => {
    const listing = await get("/ls", {
      path,
      signal,
      query: { prefix, after: cursors.at(-1) ?? "", limit: String(pageSize) },
    });
    sumDirectories(listing.entries, signal).catch(() => {}); // Their cells stay empty until the next time.
    return { ...listing, cursors };
  });

  /** Asks for one at a time, since each is work for every worker. @param {Types["Entry"][]} entries @param {AbortSignal} signal */
  async function sumDirectories(entries, signal) {
    const dirs = entries.filter((entry) => entry.type === "dir").map(pathOf);
    // The oldest go first, since the next poll cuts this one short.
    dirs.sort((a, b) => (cachedBelow.get(a)?.asked ?? -1) - (cachedBelow.get(b)?.asked ?? -1));
    for (const dir of dirs) {
      const asked = performance.now();
      const known = cachedBelow.get(dir);
      if ((known && asked - known.asked < sumLife) || !may("read", dir)) continue;
      const { workers } = await get("/cached", { path: dir, signal });
      cachedBelow.set(dir, { bytes: sum(workers, (held) => held.bytes), asked });
      scope.redraw();
    }
  }

  /** @param {string[]} to */
  function turn(to) {
    cursors = to;
    cachedBelow.clear();
    return page.reload();
  }

  /** @param {Types["Entry"]} entry */
  function nameCell(entry) {
    const own = pathOf(entry);
    const pin = status.data?.rules?.findLast((rule) => rule.settings.pin && isBelow(own, pathOf(rule)))?.settings.pin;
    const dir = entry.type === "dir";
    return h(
      "span.name",
      {},
      icon(dir ? "dir" : "file"),
      h("a.path", { href: `#/files${own}` }, nameOf(own), dir && "/"),
      pin && pin !== "no" && badge("pinned"),
    );
  }

  /** @param {Types["Entry"]} entry */
  function cachedCell(entry) {
    const below = cachedBelow.get(pathOf(entry));
    return entry.type === "dir" ? below !== undefined && bytes(below.bytes) : share(entry.cached_bytes, entry.size);
  }

  /** @param {Types["Entry"][]} entries */
  function rows(entries) {
    if (entries.length === 0)
      return empty("dir", prefix ? `No name begins with “${prefix}”` : "This directory is empty");
    return table(entries, pathOf, {
      Name: nameCell,
      Cached: cachedCell,
      Size: (entry) => entry.type !== "dir" && bytes(entry.size),
      Modified: (entry) => entry.mtime && time(entry.mtime),
    });
  }

  /** @param {Types["Listing"] & {cursors: string[]}} listing */
  const content = ({ entries, left_out: leftOut, next = "", cursors: at }) => [
    rows(entries),
    leftOut.length > 0 &&
      h(
        "details",
        {},
        h("summary", {}, `${plural(leftOut.length, "name")} cannot be shown`),
        leftOut.map((name) => h("p.note", {}, code(name.path), `: ${name.reason}`)),
      ),
    (next || at.length > 1) &&
      h(
        "div.spread",
        {},
        button("Previous", () => turn(at.slice(0, -1)), { disabled: at.length === 1 }),
        h("span.note", { role: "status" }, `Page ${at.length}`),
        button("Next", () => turn([...at, next]), { disabled: !next }),
      ),
  ];

  const onsubmit = submits((value) => {
    prefix = value("prefix");
    turn([""]);
  });
  const search = () =>
    h(
      "form.search",
      { role: "search", onsubmit },
      h("input", {
        name: "prefix",
        "aria-label": "Names that begin with",
        placeholder: "Names that begin with…",
        autocapitalize: "off",
      }),
      h("button", {}, "Find"),
    );

  return { reload: () => turn(cursors), view: () => card("Contents", shown(page, content), search()) };
}
