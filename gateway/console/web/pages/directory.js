// The names in a directory, a page at a time.

/** @import { Types } from "../api.js" */

import { get } from "../api.js";
import { h, submits } from "../dom.js";
import { bytes, count, plural, time } from "../format.js";
import { icon } from "../icons.js";
import { isBelow, nameOf, pathOf } from "../paths.js";
import { badge, button, card, code, empty, share, shown, table } from "../widgets.js";

const pageSize = 50;

/** Each sum lists the under-store, so it ends after so many files, or milliseconds. */
const sumBounds = { files: 10_000, time: 10_000 };

/** The sums of paths. The more files one has, the less often it is asked for again. */
export class Sums {
  /** @type {Map<string, {usage?: Types["Usage"], due: number}>} */
  #known = new Map();

  /** @param {number} seconds The least time for which a sum is kept. */
  constructor(seconds) {
    this.life = seconds * 1000;
  }

  /** Returns nothing before the first answer, and no `usage` if that is not known. @param {string} path */
  of(path) {
    return this.#known.get(path);
  }

  clear() {
    this.#known.clear();
  }

  /** @param {string} path @param {AbortSignal} signal */
  async update(path, signal) {
    const known = this.of(path);
    if (known && performance.now() < known.due) return known;
    const timeout = AbortSignal.timeout(sumBounds.time);
    const query = { max_files: String(sumBounds.files) };
    const usage = await get("/du", { path, query, signal: AbortSignal.any([signal, timeout]) }).catch((error) => {
      if (!timeout.aborted) throw error;
      return undefined;
    });
    const files = timeout.aborted ? sumBounds.files : (usage?.files ?? 0);
    const sum = { usage: usage?.truncated ? undefined : usage, due: performance.now() + this.life + 30 * files };
    this.#known.set(path, sum);
    return sum;
  }
}

/** @param {import("../main.js").Context} context @param {string} path */
export function directory({ scope, status, may }, path) {
  let prefix = "";
  let cursors = [""]; // Where each page up to the present one begins.
  let order = { by: "Name", sign: 1 };
  const sums = new Sums(40);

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
    dirs.sort((a, b) => (sums.of(a)?.due ?? -1) - (sums.of(b)?.due ?? -1));
    for (const dir of dirs.filter((dir) => may("read", dir))) {
      await sums.update(dir, signal).catch(() => signal.throwIfAborted()); // Its cell stays as it is.
      scope.redraw();
    }
  }

  /** @param {string[]} to */
  function turn(to) {
    cursors = to;
    sums.clear();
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

  /** The bytes of a file or of all in a directory, if they are known. @param {Types["Entry"]} entry */
  function figuresOf(entry) {
    if (entry.type !== "dir") return { size: entry.size, cached: entry.cached_bytes };
    const usage = sums.of(pathOf(entry))?.usage;
    return usage && !usage.failed && !usage.partial ? { size: usage.bytes, cached: usage.cached_bytes } : undefined;
  }

  /** @param {Types["Entry"]} entry */
  function cachedCell(entry) {
    const known = figuresOf(entry);
    if (!known) return sums.of(pathOf(entry)) && h("span.note", {}, "Not known");
    return entry.type === "dir" && known.size === 0 ? h("span.note", {}, "Empty") : share(known.cached, known.size);
  }

  /** What the columns are sorted by. @type {Record<string, (entry: Types["Entry"], index: number) => number | undefined>} */
  const keys = {
    Name: (_, index) => index, // A listing comes in that order.
    Cached: (entry) => {
      const known = figuresOf(entry);
      return known && (known.size > 0 ? known.cached / known.size : entry.type === "dir" ? undefined : 1);
    },
    Size: (entry) => figuresOf(entry)?.size,
    Modified: (entry) => (entry.mtime ? Date.parse(entry.mtime) : undefined),
  };

  /** What is not known comes last in both directions. @param {Types["Entry"][]} entries */
  const sorted = (entries) =>
    entries
      .map((entry, index) => ({ entry, key: order.sign * (keys[order.by]?.(entry, index) ?? order.sign * Infinity) }))
      .sort((a, b) => a.key - b.key || 0)
      .map(({ entry }) => entry);

  /** @param {string} by */
  function sortingHead(by) {
    const chosen = by === order.by;
    const onclick = () => {
      order = { by, sign: chosen ? -order.sign : by === "Name" ? 1 : -1 };
      scope.redraw();
    };
    return h(
      "th",
      { scope: "col", "aria-sort": chosen && (order.sign > 0 ? "ascending" : "descending") },
      h("button", { onclick }, by, chosen && h("span", { "aria-hidden": "true" }, order.sign > 0 ? "↑" : "↓")),
    );
  }

  /** @param {Types["Entry"][]} entries */
  function rows(entries) {
    if (entries.length === 0)
      return empty("dir", prefix ? `No name begins with “${prefix}”` : "This directory is empty");
    const all = table(sorted(entries), pathOf, {
      Name: nameCell,
      Cached: cachedCell,
      Size: (entry) => {
        const known = figuresOf(entry);
        return known && bytes(known.size);
      },
      Modified: (entry) => entry.mtime && time(entry.mtime),
    });
    all.querySelector("thead tr")?.replaceChildren(...Object.keys(keys).map(sortingHead));
    return h("div.sortable", {}, all);
  }

  /** @param {Types["Listing"] & {cursors: string[]}} listing */
  const content = ({ entries, left_out: leftOut, next = "", cursors: at }) => [
    rows(entries),
    entries.some((entry) => sums.of(pathOf(entry)) && !figuresOf(entry)) &&
      h(
        "p.note",
        {},
        `A share is not known if the directory has over ${count(sumBounds.files)} files, or cannot be summed now. `,
        "Open it to learn more.",
      ),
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
        h(
          "span.note",
          { role: "status" },
          `Page ${at.length}`,
          (order.by !== "Name" || order.sign < 0) && " (only this page is sorted)",
        ),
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
