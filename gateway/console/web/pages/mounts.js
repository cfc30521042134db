// What is bound into the namespace, and who reads it.

/** @import { Types } from "../api.js" */

import { get } from "../api.js";
import { h } from "../dom.js";
import { bytes, count, duration } from "../format.js";
import { sortable } from "../sortable.js";
import { badge, card, code, empty, heading, notice, pathLink, settings, share, shown, table } from "../widgets.js";
import { writeBackCards } from "./writeback.js";

/** @type {import("../main.js").Page} */
export function mounts({ scope, status }) {
  const readers = scope.poll(3, (signal) => get("/mounts", { signal }));
  const stores = storeTable(scope, (path) => !!status.data?.ufs_troubles.some((trouble) => trouble.path === path));
  const clients = clientTable(scope);
  const writeBack = writeBackCards(scope);
  const noStores = () =>
    empty("dir", "No under-store is bound", "Bind one with ", code("millrace ufs add /data s3://bucket"), ".");
  const noClients = () =>
    empty("mounts", "No client is connected", "Mount the files with ", code("millrace mount /mnt/data"), ".");
  return () => [
    heading("Mounts", "Where the files come from, and who reads them."),
    card(
      "Under-stores",
      shown(status, ({ ufs }) => (ufs.length ? stores.view(ufs) : noStores())),
      stores.filter(),
    ),
    ...(status.data ? writeBack(status.data) : []),
    status.data && nativeCard(status.data),
    card(
      "Clients",
      shown(readers, (all) => (all.length ? clients.view(all) : noClients())),
      h("div.actions", {}, h("span.note", {}, "Seen in the last 30 s"), clients.filter()),
    ),
  ];
}

/** @param {import("../scope.js").Scope} scope @param {(path: string) => boolean} fails */
const storeTable = (scope, fails) =>
  sortable(
    scope,
    "under-stores",
    (/** @type {Types["UFSMount"]} */ store) => store.path,
    {
      Path: (store) => h("span.name", {}, pathLink(store), fails(store.path) && badge("failing", "problem")),
      Source: (store) => code(store.uri),
      "Checks for changes": (store) =>
        store.freshness === "ttl" ? `after ${duration(store.ttl_ms / 1000)}` : store.freshness,
      Options: (store) => (Object.keys(store.options).length ? settings(store.options) : "Defaults"),
    },
    { Path: (store) => store.path, Source: (store) => store.uri },
  );

/** The copies of native and write-back files, if there are any. @param {Types["Status"]} status */
function nativeCard({ ufs, native }) {
  const title = "Copies on the workers";
  if (native?.ufs.length) return card(title, nativeTable(native.ufs), h("a", { href: "#/" }, "Health checks"));
  if (native || !ufs.some((store) => store.uri === "native:" || store.write_back)) return undefined;
  return card(title, notice("warning", "Not known", "There is no leader, or it has not counted them yet."));
}

/** @param {Types["NativeUFS"][]} stores */
const nativeTable = (stores) =>
  table(stores, (store) => store.path, {
    Path: (store) => h("span.name", {}, pathLink(store), nativeBadge(store)),
    Copies: (store) => count(store.copies),
    "Failure domains": (store) => count(store.failure_domains),
    Live: (store) => bytes(store.live_bytes),
    Stored: (store) => bytes(store.stored_bytes),
    "Encoded 4+2": (store) => bytes(store.encoded_bytes),
    Saved: (store) => bytes(store.saved_bytes),
    Degraded: (store) => bytes(store.degraded_bytes),
    Unavailable: (store) => bytes(store.unavailable_bytes),
  });

/** Names the worst that holds. @param {Types["NativeUFS"]} store */
function nativeBadge(store) {
  if (store.unavailable_segments > 0) return badge("unavailable", "problem");
  if (2 * store.failure_domains <= store.copies) return badge("writes fail", "problem");
  if (store.degraded_segments > 0) return badge("degraded", "warning");
  return store.failure_domains < store.copies ? badge("too few domains", "warning") : badge("healthy", "ok");
}

/** @param {Types["ReaderStatus"]} reader */
const opens = (reader) => reader.opens_copy + reader.opens_passthrough;

/** @param {import("../scope.js").Scope} scope */
const clientTable = (scope) =>
  sortable(
    scope,
    "clients",
    (/** @type {Types["ReaderStatus"]} */ reader) => reader.host + reader.at,
    {
      Host: (reader) => h("strong.name", {}, reader.host, badge(reader.kind)),
      Place: (reader) => reader.at && code(reader.at),
      Shows: (reader) => reader.path && pathLink(reader),
      Opens: (reader) => reader.kind === "mount" && count(opens(reader)),
      "By passthrough": (reader) => opens(reader) > 0 && share(reader.opens_passthrough, opens(reader)),
      Version: (reader) => reader.version,
    },
    {
      Host: (reader) => reader.host,
      Opens: opens,
      "By passthrough": (reader) => reader.opens_passthrough / (opens(reader) || 1),
      Version: (reader) => reader.version,
    },
  );
