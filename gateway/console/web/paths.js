// A path of the namespace is any bytes, which a JavaScript string cannot hold as text. So
// the console keeps paths percent-encoded, as they stand in addresses, and decodes them to show them.

/** Returns one character for each byte of a text's UTF-8. @param {string} text */
const bytesOf = (text) => String.fromCharCode(...new TextEncoder().encode(text));

/** @param {string} bytes */
const encode = (bytes) => bytes.replace(/[^\w/.~-]/g, (c) => `%${c.charCodeAt(0).toString(16).padStart(2, "0")}`);

/** @param {string} path */
const decode = (path) => path.replace(/%([\da-f]{2})/gi, (_, hex) => String.fromCharCode(Number.parseInt(hex, 16)));

/** Returns the path of something that the API has sent. @param {{path: string, path_base64?: string}} named */
export const pathOf = (named) => encode(named.path_base64 ? atob(named.path_base64) : bytesOf(named.path));

/** Returns the path of an address, which somebody may have typed. @param {string[]} names */
export const pathFrom = (names) => encode(decode(bytesOf(`/${names.filter(Boolean).join("/")}`)));

/** @param {string} path */
export const base64Of = (path) => btoa(decode(path));

/** Returns a path for people, in which control characters can be seen. @param {string} path */
export function textOf(path) {
  const text = new TextDecoder().decode(Uint8Array.from(decode(path), (c) => c.charCodeAt(0)));
  return text.replace(/\p{Cc}/gu, (c) => JSON.stringify(c).slice(1, -1));
}

/** @param {string} path */
export const nameOf = (path) => textOf(path.slice(path.lastIndexOf("/") + 1));

/** Reports whether a path is a directory or lies below it. @param {string} path @param {string} dir */
export const isBelow = (path, dir) => dir === "/" || path === dir || path.startsWith(`${dir}/`);

/**
 * Returns the path of an object's URL in the innermost under-store that has it, as `millrace load --from` does.
 * @param {string} url @param {{path: string, uri: string}[]} stores
 */
export function boundAt(url, stores) {
  if (url.startsWith("millrace://")) return url.replace(/^millrace:\/+/, "/");
  const object = url.replace(/^s3a:/, "s3:");
  const [store] = stores
    .map(({ path, uri }) => ({ path: path.replace(/\/$/, ""), root: uri.replace(/\/$/, "") }))
    .filter(({ root }) => isBelow(object, root))
    .sort((a, b) => b.root.length - a.root.length);
  return store && (store.path + object.slice(store.root.length) || "/");
}
