// One path of the namespace: what is cached of it where, and loading, pinning and freeing it.

/** @import { Types } from "../api.js" */

import { get, Problem, post } from "../api.js";
import { ask, askLoad, mediumField, toast } from "../dialogs.js";
import { h } from "../dom.js";
import { bytes, count, percent, plural, sum, time } from "../format.js";
import { nameOf, pathFrom, textOf } from "../paths.js";
import { bar, button, card, code, empty, heading, pathLink, share, shown, table } from "../widgets.js";
import { directory, Sums } from "./directory.js";

const blocksShown = 256;

/** @type {import("../main.js").Page} */
export function files(context) {
  const { scope, status, session, may } = context;
  const path = pathFrom(context.names);
  const stat = scope.poll(5, (signal) => get("/stat", { path, signal }));
  const where = scope.poll(5, (signal) => get("/cached", { path, signal }));
  const sums = new Sums(9);
  const summed = scope.poll(5, (signal) => sums.update(path, signal));
  const measured = measurement(scope, path);
  const usage = () => summed.data?.usage ?? measured.usage;
  /** @type {ReturnType<typeof directory> | undefined} */
  let listing;

  function refresh() {
    sums.clear();
    measured.usage = undefined;
    return Promise.all([stat, where, summed, status, listing].map((resource) => resource?.reload()));
  }
  const addressOf = (/** @type {string} */ id) =>
    status.data?.workers.find((worker) => worker.id === id)?.address ?? id;

  /** @param {Types["Stat"]} entry */
  function content(entry) {
    if (entry.type === "dir") listing ??= directory(context, path);
    const beside = h(
      "div.stack",
      {},
      may("read", path) &&
        card(
          "Cached",
          h(
            "div.stack",
            {},
            shown(summed, () => cachedShare(usage())),
            shown(where, (cached) => holders(cached, addressOf)),
          ),
        ),
      card(
        "Details",
        details(
          entry,
          listing ? may("read", path) && size() : `${bytes(entry.size)} (${plural(entry.size, "byte")})`,
          usage(),
        ),
      ),
    );
    return h("div.split.top", {}, listing ? listing.view() : card("Blocks", blocks(entry, addressOf)), beside);
  }

  function size() {
    const all = usage();
    const text = all && `${all.failed ? "At least " : ""}${bytes(all.bytes)} in ${plural(all.files, "file")}`;
    return h(
      "div.spread",
      {},
      h("span", { role: "status" }, text ?? "Not known yet"),
      summed.data && !summed.data.usage && button("Measure", measured.measure, { disabled: measured.busy }),
    );
  }

  /** @param {Types["Stat"]} entry */
  function actions(entry) {
    const pinned = entry.rules?.some(({ key, value }) => key === "pin" && value !== "no");
    return [
      may("load", path) && button("Load", () => askLoad(path), { symbol: "load", kind: "primary" }),
      may("admin", path) &&
        button(pinned ? "Unpin" : "Pin", () => (pinned ? askUnpin : askPin)(path, refresh), { symbol: "pin" }),
      may("load", path) && button("Free", () => askFree(path, refresh), { symbol: "free" }),
    ];
  }

  return () => [
    heading(nameOf(path) || "Files", crumbs(path), ...(stat.data ? actions(stat.data) : [])),
    shown(session, () => shown(stat, content)),
  ];
}

/** @param {string} path */
function crumbs(path) {
  if (path === "/") return "All under-stores in one tree, and what is cached of them.";
  const names = path.split("/");
  const links = names
    .slice(0, -1)
    .flatMap((name, i) => [
      h("a", { href: `#/files${names.slice(0, i + 1).join("/")}` }, textOf(name) || "Files"),
      " / ",
    ]);
  return h("nav", { "aria-label": "Path" }, links, nameOf(path));
}

/**
 * Sums a directory without a bound. All of it is listed for that, so it is done on demand.
 * @param {import("../scope.js").Scope} scope @param {string} path
 */
function measurement(scope, path) {
  const state = {
    usage: /** @type {Types["Usage"] | undefined} */ (undefined),
    busy: false,
    async measure() {
      state.busy = true;
      scope.redraw();
      try {
        state.usage = await get("/du", { path, signal: scope.signal });
      } catch (error) {
        if (!scope.signal.aborted) toast(Problem.of(error).message);
      }
      state.busy = false;
      scope.redraw();
    },
  };
  return state;
}

/** Each byte of the current files counts once. @param {Types["Usage"] | undefined} usage */
function cachedShare(usage) {
  if (!usage)
    return h("p.note", {}, "The cached share is not known, because listing all files takes long. Measure lists them.");
  const { cached_bytes: cached, copy_bytes: copies, bytes: all, failed } = usage;
  const whole = failed ? `at least ${bytes(all)}` : bytes(all);
  return h(
    "p",
    {},
    h("span.value", {}, bytes(cached)),
    h("span.note", {}, ` of ${whole}`, copies > 0 && `, and ${bytes(copies)} in copies`),
  );
}

/** @param {Types["Cached"]} cached @param {(id: string) => string} addressOf */
function holders({ workers, partial }, addressOf) {
  const total = sum(workers, (held) => held.bytes);
  return [
    workers.length > 0 &&
      h("p.note", {}, `Held by ${plural(workers.length, "worker")}, with any copies and outdated versions:`),
    ...workers.map((held) =>
      h(
        "div.gauge",
        {},
        h(
          "div.spread",
          {},
          code(addressOf(held.worker)),
          h("span.note", {}, `${bytes(held.bytes)} · ${plural(held.files, "file")}`),
        ),
        bar(total, { active: held.bytes }),
      ),
    ),
    partial && h("p.note", {}, "A worker did not answer, so there may be more."),
  ];
}

/** @param {Types["Stat"]} entry @param {import("../dom.js").Child} size @param {Types["Usage"]} [usage] */
function details(entry, size, usage) {
  const rule = (/** @type {Types["RuleSetting"]} */ { key, value, from }) =>
    h(
      "p",
      {},
      code(`${key}=${value}`),
      " from ",
      pathLink({ path: from }),
      key === entry.refused_by && ", which keeps this file out of the cache",
    );
  const facts = {
    Size: size,
    "In the cache":
      entry.type === "file"
        ? percent(entry.cached_bytes, entry.size)
        : !!usage?.bytes && !usage.failed && percent(usage.cached_bytes, usage.bytes),
    Modified: entry.mtime && time(entry.mtime),
    Version: entry.version && code(entry.version),
    Pinned: !!entry.pinned_bytes && bytes(entry.pinned_bytes),
    Rules: entry.rules?.map(rule) ?? "None",
  };
  return h(
    "dl.stack",
    {},
    Object.entries(facts).map(([name, value]) => value && h("div", {}, h("dt", {}, name), h("dd", {}, value))),
  );
}

/** @param {Types["Stat"]} file @param {(id: string) => string} addressOf */
function blocks({ blocks: all = [], block_size: length = 1, size }, addressOf) {
  if (all.length === 0)
    return empty(
      "file",
      size ? "Nothing of this file is cached" : "This file is empty",
      size > 0 && "It is cached when it is read or loaded.",
    );
  const lengthOf = (/** @type {number} */ index) => Math.min(length, size - index * length);
  return [
    table(all.slice(0, blocksShown), ({ index }) => String(index), {
      Block: ({ index }) => `${count(index + 1)} of ${count(Math.ceil(size / length))}`,
      Size: ({ index }) => bytes(lengthOf(index)),
      Cached: (block) => share(block.cached_bytes, lengthOf(block.index)),
      Workers: (block) => h("span.chips", {}, block.workers.map(addressOf).map(code)),
    }),
    all.length > blocksShown &&
      h("p.note", {}, `These are the first ${blocksShown}. `, code("millrace stat"), " lists all."),
  ];
}

/** @typedef {(path: string, refresh: () => unknown) => void} Question */

/** @type {Question} */
function askPin(path, refresh) {
  const about = h(
    "p",
    {},
    "What is cached of ",
    code(textOf(path)),
    ", now or later, is never evicted. A pin loads nothing.",
  );
  ask("Pin in the cache", [about, mediumField()], "Pin", async (value) => {
    await post("/pin", { path, query: { medium: value("medium") } });
    refresh();
    return `Pinned ${textOf(path)}.`;
  });
}

/** @type {Question} */
function askUnpin(path, refresh) {
  ask("Remove the pin?", [h("p", {}, code(textOf(path)), " stays cached until it is evicted.")], "Unpin", async () => {
    await post("/unpin", { path });
    refresh();
    return `Unpinned ${textOf(path)}.`;
  });
}

/** @type {Question} */
function askFree(path, refresh) {
  const about = h(
    "p",
    {},
    "All workers drop what they have cached of ",
    code(textOf(path)),
    ". If you administer this path, that includes pinned data. The files stay in the under-store.",
  );
  ask("Free from the cache?", [about], "Free", async () => {
    const freed = await post("/free", { path }).finally(refresh);
    return `Freed ${bytes(freed.bytes)} of ${plural(freed.files, "file")}.`;
  });
}
