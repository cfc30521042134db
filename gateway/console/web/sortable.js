// Tables that the user sorts and filters. They have all their rows, so this is done in the browser.

/** @import { Child } from "./dom.js" */

import { h } from "./dom.js";
import { icon } from "./icons.js";
import { empty, table } from "./widgets.js";

const collator = new Intl.Collator("en", { numeric: true });

/**
 * Keeps the order and the filter of one table, for as long as its page is shown.
 * @template T
 * @param {import("./scope.js").Scope} scope @param {string} noun What the rows are, in the plural.
 * @param {(row: T) => string} key
 * @param {Record<string, (row: T) => Child | Child[]>} columns As in `table`.
 * @param {Record<string, (row: T) => string | number>} orders The columns that sort, and by what.
 */
export function sortable(scope, noun, key, columns, orders) {
  let sorted = { name: "", descending: false };
  let wanted = "";

  /** Reports whether a row shows each word of the filter. @param {T} row */
  function matches(row) {
    if (!wanted) return true;
    const cells = Object.entries(columns).filter(([name]) => name !== "Actions");
    const text = cells.map(([, cell]) => h("td", {}, cell(row)).textContent).join(" ");
    const words = wanted.toLowerCase().split(/\s+/);
    return words.every((word) => text.toLowerCase().includes(word));
  }

  /** @param {T} a @param {T} b */
  function compare(a, b) {
    const [x, y] = (sorted.descending ? [b, a] : [a, b]).map((row) => orders[sorted.name]?.(row) ?? 0);
    return typeof x === "number" && typeof y === "number" ? x - y : collator.compare(String(x), String(y));
  }

  /** @param {string} name @param {T} sample */
  function head(name, sample) {
    const order = orders[name];
    if (!order) return h("th.fixed", { scope: "col" }, name === "Actions" ? h("span.unseen", {}, name) : name);
    const chosen = sorted.name === name;
    const onclick = () => {
      // Of numbers, the greatest are the ones to look for.
      sorted = { name, descending: chosen ? !sorted.descending : typeof order(sample) === "number" };
      scope.redraw();
    };
    return h(
      "th",
      { scope: "col", "aria-sort": chosen && (sorted.descending ? "descending" : "ascending") },
      h("button", { onclick }, name, icon(chosen ? (sorted.descending ? "down" : "up") : "sort")),
    );
  }

  /** @param {Event} event */
  function oninput(event) {
    wanted = /** @type {HTMLInputElement} */ (event.target).value.trim();
    scope.redraw();
  }

  /** @param {T[]} all */
  const select = (all) => all.filter(matches).sort(compare);

  return {
    select,
    filter: (hidden = false) =>
      h("input.filter", {
        hidden,
        type: "search",
        "aria-label": `Filter ${noun}`,
        placeholder: `Filter ${noun}…`,
        autocapitalize: "off",
        oninput,
      }),
    /** @param {T[]} all */
    view(all) {
      const rows = select(all);
      const [sample] = rows;
      if (!sample) return empty("search", `No ${noun} match “${wanted}”`);
      const shown = table(rows, key, columns, (name) => head(name, sample));
      return h("div.sortable", {}, shown);
    },
  };
}
