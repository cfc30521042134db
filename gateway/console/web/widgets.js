// The parts of which pages are made.

/** @import { Attributes, Child } from "./dom.js" */
/** @import { Icon } from "./icons.js" */
/** @import { Resource } from "./scope.js" */

import { h } from "./dom.js";
import { bytes, percent } from "./format.js";
import { icon } from "./icons.js";
import { pathOf, textOf } from "./paths.js";

/** @param {string} title @param {Child} about @param {...Child} actions */
export const heading = (title, about, ...actions) =>
  h("div.heading", {}, h("div", {}, h("h1", {}, title), h("div.note", {}, about)), h("div.actions", {}, actions));

/** @param {string} title @param {Child | Child[]} content @param {Child} [aside] */
export const card = (title, content, aside) =>
  h("section.card", { "aria-label": title }, h("div.card-head", {}, h("h2", {}, title), aside), content);

/**
 * @param {string} label @param {() => unknown} onclick
 * @param {{symbol?: Icon, kind?: "plain" | "primary" | "quiet", disabled?: boolean}} options
 */
export const button = (label, onclick, { symbol, kind = "plain", disabled } = {}) =>
  // A button that is really disabled would lose the focus.
  h(
    `button.${kind}`,
    { type: "button", onclick: !disabled && onclick, "aria-disabled": disabled && "true" },
    symbol && icon(symbol),
    h("span", {}, label),
  );

/** @type {Record<string, string>} */
const tones = {
  live: "ok",
  leader: "ok",
  succeeded: "ok",
  planning: "active",
  running: "active",
  joining: "active",
  pinned: "active",
  draining: "warning",
  suspect: "warning",
  candidate: "warning",
  waiting: "warning",
  lost: "problem",
  failed: "problem",
  silent: "problem",
  empty: "problem",
};

/** @param {string} state */
export const badge = (state, tone = tones[state] ?? "neutral") => h(`span.badge.${tone}`, {}, state);

/** A bar for figures that stand beside it in words. @param {number} whole @param {Record<string, number>} parts By tone. */
export function bar(whole, parts) {
  let x = 0;
  const rects = Object.entries(parts).map(([tone, n]) => {
    const width = (100 * n) / (whole || 1);
    x += width;
    return h(`rect.${tone}`, { x: `${x - width}%`, width: `${width}%`, height: "100%" });
  });
  return h("svg.bar", { "aria-hidden": "true" }, rects);
}

/** A bar with its percentage. @param {number} part @param {number} whole */
export const share = (part, whole) =>
  h("div.share", {}, bar(whole, { active: part }), h("span", {}, percent(part, whole)));

/** @param {Child} label @param {number} used @param {number} capacity */
export const gauge = (label, used, capacity) =>
  h(
    "div.gauge",
    {},
    h("div.spread", {}, h("span", {}, label), h("span.note", {}, `${bytes(used)} of ${bytes(capacity)}`)),
    bar(capacity, { active: used }),
  );

/** Large figures. @param {...[label: string, value: Child, note: Child]} list */
export const figures = (...list) =>
  h(
    "dl.figures",
    {},
    list.map(([label, value, note]) =>
      h("div.card", {}, h("dt", {}, label), h("dd.value", {}, value), h("dd.note", {}, note)),
    ),
  );

/**
 * A table whose rows become labeled blocks on a phone.
 * @template T
 * @param {T[]} rows @param {(row: T) => string} key
 * @param {Record<string, (row: T) => Child | Child[]>} columns By their headings.
 * @param {(name: string) => Element} headCell
 */
export function table(rows, key, columns, headCell = (name) => h("th", { scope: "col" }, name)) {
  const cells = (/** @type {T} */ row) =>
    Object.entries(columns).map(([name, cell]) => h("td", { "data-label": name }, cell(row)));
  const head = h("tr", {}, Object.keys(columns).map(headCell));
  return h(
    "table",
    {},
    h("thead", {}, head),
    h(
      "tbody",
      {},
      rows.map((row) => h("tr", { "data-key": key(row) }, cells(row))),
    ),
  );
}

/** The buttons of a row, for the column Actions. @param {string} what The row, for screen readers. @param {Record<string, () => unknown>} all */
export const rowActions = (what, all) =>
  h(
    "div.row-actions",
    {},
    Object.entries(all).map(([verb, onclick]) => h("button", { onclick, "aria-label": `${verb} ${what}` }, verb)),
  );

/** @param {string} text */
export const code = (text) => h("code", {}, text);

/** A link into the browser of files. @param {{path: string, path_base64?: string}} named */
export const pathLink = (named) => h("a.path", { href: `#/files${pathOf(named)}` }, textOf(pathOf(named)));

/** @param {Record<string, unknown>} values */
export const settings = (values) =>
  h(
    "span.chips",
    {},
    Object.entries(values).map(([key, value]) => code(`${key}=${value}`)),
  );

/** @param {string} label @param {string} tag @param {Attributes} attributes @param {...Child} children */
export const field = (label, tag, attributes, ...children) =>
  h(
    "label.field",
    {},
    h("span", {}, label),
    h(tag, { autocapitalize: "off", spellcheck: "false", ...attributes }, children),
  );

/** Says that there is nothing, and how to get something. @param {Icon} symbol @param {string} title @param {...Child} advice */
export const empty = (symbol, title, ...advice) =>
  h("div.empty", {}, icon(symbol), h("strong", {}, title), h("p", {}, advice));

/** @param {"ok" | "warning" | "problem"} tone @param {string} title @param {string} detail @param {Child} [action] */
export const notice = (tone, title, detail, action) =>
  h(
    `div.notice.${tone}`,
    { role: tone === "problem" ? "alert" : "status" },
    icon(tone),
    h(
      "div",
      {},
      h("strong", {}, title),
      h(
        "p",
        {},
        detail.split(/`(millrace [^`]*)`/).map((text, i) => (i % 2 ? code(text) : text)),
      ),
    ),
    action,
  );

/** @type {Record<number, string>} */
const failures = { 0: "No connection", 403: "Not allowed", 404: "Not found", 503: "The cluster cannot answer now" };

/**
 * Shows an answer, or that it is awaited, or why it has not come.
 * @template T
 * @param {Resource<T>} resource @param {(data: T) => Child | Child[]} view
 */
export function shown({ data, error, reload }, view) {
  // The frame reports a lost connection once, above the last data.
  const told = data && error?.status === 0;
  return h(
    "div.stack",
    {},
    error &&
      !told &&
      notice("problem", failures[error.status] ?? "That did not work", error.message, button("Try again", reload)),
    data
      ? view(data)
      : !error && h("div.skeleton", { role: "status", "aria-label": "Loading" }, h("i"), h("i"), h("i")),
  );
}
