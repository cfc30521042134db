// What is bound into the namespace, who reads it, and the rules for it.

/** @import { Types } from "../api.js" */

import { get } from "../api.js";
import { h } from "../dom.js";
import { bytes, count, duration } from "../format.js";
import { badge, card, code, empty, heading, pathLink, settings, share, shown, table } from "../widgets.js";

/** @type {import("../main.js").Page} */
export function mounts({ scope, status }) {
  const readers = scope.poll(3, (signal) => get("/mounts", { signal }));
  return () => [
    heading("Mounts", "Where the files come from, and who reads them."),
    card("Under-stores", shown(status, underStores)),
    card("Clients", shown(readers, clients), h("span.note", {}, "Heard of in the last 30 s")),
    card("Rules", shown(status, rules)),
  ];
}

/** @param {Types["Status"]} status */
function underStores({ ufs, ufs_troubles: troubles }) {
  if (ufs.length === 0)
    return empty("dir", "No under-store is bound", "Bind one with ", code("millrace ufs add /data s3://bucket"), ".");
  return table(ufs, (store) => store.path, {
    Path: (store) =>
      h(
        "span.name",
        {},
        pathLink(store),
        troubles.some(({ path }) => path === store.path) && badge("failing", "problem"),
      ),
    Source: (store) => code(store.uri),
    "Looks for changes": (store) =>
      store.freshness === "ttl" ? `after ${duration(store.ttl_ms / 1000)}` : store.freshness,
    Options: (store) => (Object.keys(store.options).length ? settings(store.options) : "Defaults"),
  });
}

/** @param {Types["ReaderStatus"][]} readers */
function clients(readers) {
  if (readers.length === 0)
    return empty("mounts", "No client is connected", "Mount the files with ", code("millrace mount /mnt/data"), ".");
  const opens = (/** @type {Types["ReaderStatus"]} */ reader) => reader.opens_copy + reader.opens_passthrough;
  return table(readers, (reader) => reader.host + reader.at, {
    Host: (reader) => h("strong.name", {}, reader.host, badge(reader.kind)),
    Place: (reader) => reader.at && code(reader.at),
    Shows: (reader) => reader.path && pathLink(reader),
    Opens: (reader) => reader.kind === "mount" && count(opens(reader)),
    "By passthrough": (reader) => opens(reader) > 0 && share(reader.opens_passthrough, opens(reader)),
    Version: (reader) => reader.version,
  });
}

/** @param {Types["Status"]} status */
function rules({ rules: all }) {
  if (!all)
    return empty(
      "pin",
      "There are no rules",
      "Pin a path under Files, or set quotas and ages with ",
      code("millrace rules set"),
      ".",
    );
  return table(all, (rule) => rule.path, {
    Path: pathLink,
    Settings: (rule) => settings(rule.settings),
    Cached: (rule) => bytes(rule.cached_bytes),
    Pinned: (rule) => bytes(rule.pinned_bytes),
  });
}
