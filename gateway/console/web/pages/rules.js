// The rules for what stays in the cache, and changing them.

/** @import { Types } from "../api.js" */

import { patch, remove } from "../api.js";
import { ask, choice } from "../dialogs.js";
import { h } from "../dom.js";
import { bytes } from "../format.js";
import { pathOf, textOf } from "../paths.js";
import { sortable } from "../sortable.js";
import { button, card, code, empty, field, heading, pathLink, rowActions, settings, shown } from "../widgets.js";

/** @typedef {NonNullable<Types["Status"]["rules"]>[number]} Rule */

const keys = ["pin", "quota", "expire", "then", "admit", "skip"];

/** @type {import("../main.js").Page} */
export function rules({ scope, status, may }) {
  const list = sortable(
    scope,
    "rules",
    (/** @type {Rule} */ rule) => pathOf(rule),
    {
      Path: pathLink,
      Settings: (rule) => settings(rule.settings),
      Cached: (rule) => bytes(rule.cached_bytes),
      Pinned: (rule) => bytes(rule.pinned_bytes),
      Actions: (rule) =>
        may("admin", pathOf(rule)) &&
        rowActions(`the rule of ${textOf(pathOf(rule))}`, {
          Edit: () => askRule(status.reload, rule),
          Remove: () => askRemove(status.reload, pathOf(rule)),
        }),
    },
    { Path: (rule) => rule.path, Cached: (rule) => rule.cached_bytes, Pinned: (rule) => rule.pinned_bytes },
  );
  const none = () => empty("pin", "There are no rules", "Without one, all that is read is cached until it is evicted.");
  return () => [
    heading(
      "Rules",
      "They pin files, let them expire, set quotas, or keep files out of the cache.",
      may("admin") && button("New rule", () => askRule(status.reload), { symbol: "add", kind: "primary" }),
    ),
    card(
      "All rules",
      shown(status, ({ rules: all }) => (all ? list.view(all) : none())),
      list.filter(),
    ),
  ];
}

/** @param {() => unknown} refresh @param {Rule} [rule] Without one, the dialog asks for a path. */
function askRule(refresh, rule) {
  const old = rule?.settings ?? {};
  const text = (/** @type {string} */ label, /** @type {string} */ name, /** @type {string} */ placeholder) =>
    field(label, "input", { name, placeholder, value: old[name] });
  const pins = { "": "Not set", yes: "Yes", memory: "In memory", ssd: "On SSD", hdd: "On HDD", no: "No" };
  const content = [
    rule
      ? h("p", {}, "For ", code(textOf(pathOf(rule))), " and all below it.")
      : field("Path", "input", { name: "path", required: true, placeholder: "/models" }),
    h("div.fields", {}, choice("Pin", "pin", pins, old.pin), text("Quota", "quota", "such as 2TiB")),
    h(
      "div.fields",
      {},
      text("Expire after", "expire", "such as 7d"),
      choice("On expiry", "then", { "": "Not set", free: "Free", refresh: "Refresh" }, old.then),
    ),
    h("div.fields", {}, text("Admit only", "admit", "such as *.parquet"), text("Skip", "skip", "such as *.tmp")),
    h("p.note", {}, "What is not set comes from the rules of the directories above."),
  ];
  ask(rule ? "Edit the rule" : "New rule", content, "Save", async (value) => {
    const path = pathOf(rule ?? { path: value("path").trim() });
    // Only changes are sent, so that another user's concurrent changes are kept.
    const changes = keys.filter((key) => value(key).trim() !== (old[key] ?? "")).map((key) => [key, value(key).trim()]);
    if (rule && changes.length === 0) return "Nothing was changed.";
    await patch("/rules", { path, body: { settings: Object.fromEntries(changes) } });
    refresh();
    return `Saved the rule of ${textOf(path)}.`;
  });
}

/** @param {() => unknown} refresh @param {string} path */
function askRemove(refresh, path) {
  const about = h("p", {}, code(textOf(path)), " then follows the rules of the directories above it.");
  ask("Remove the rule?", [about], "Remove", async () => {
    await remove("/rules", { path });
    refresh();
    return `Removed the rule of ${textOf(path)}.`;
  });
}
