// Makes elements, and brings those of the page up to date. Strings become text nodes, never markup.

/** @typedef {Node | string | false | null | undefined} Child */
/** @typedef {Record<string, string | number | boolean | undefined | ((event: Event) => unknown)>} Attributes */

const svgTags = new Set(["svg", "path", "rect", "g", "title"]);

/**
 * Makes an element.
 * @param {string} selector A tag with its classes, such as "p.note".
 * @param {Attributes} attributes With the handlers onclick, oninput and onsubmit. `data-key` identifies a row of a list.
 * @param {...(Child | Child[])} children
 * @returns {Element}
 */
export function h(selector, attributes = {}, ...children) {
  const [tag = "div", ...classes] = selector.split(".");
  const element = svgTags.has(tag)
    ? document.createElementNS("http://www.w3.org/2000/svg", tag)
    : document.createElement(tag);
  element.classList.add(...classes);
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") Reflect.set(element, name, value);
    else if (value !== undefined && value !== false) element.setAttribute(name, value === true ? "" : String(value));
  }
  // What is absent leaves an empty text, so that its siblings keep their places for `render`.
  element.append(...children.flat().map((child) => child || ""));
  return element;
}

/**
 * Gives an element new content. Nodes that are still wanted stay, and with them the focus,
 * the selection, what was typed, and a screen reader's position.
 * @param {Element} parent
 * @param {Child[]} children
 */
export function render(parent, children) {
  patchChildren(parent, h("div", {}, children));
}

/** @param {Node} node */
const keyOf = (node) => (node instanceof Element ? node.getAttribute("data-key") : null);

/** @param {Element} old @param {Element} wanted */
function patchChildren(old, wanted) {
  const nodes = [...wanted.childNodes];
  const keys = new Set(nodes.map(keyOf));
  for (const child of [...old.children]) {
    if (keyOf(child) && !keys.has(keyOf(child))) child.remove();
  }
  nodes.forEach((node, i) => {
    const there = old.childNodes[i] ?? null;
    if (!there || keyOf(there) !== keyOf(node)) old.insertBefore(node, there);
    else if (there.nodeName !== node.nodeName) there.replaceWith(node);
    else if (there instanceof Element && node instanceof Element) patch(there, node);
    else if (there.nodeValue !== node.nodeValue) there.nodeValue = node.nodeValue;
  });
  while (old.childNodes.length > nodes.length) old.lastChild?.remove();
}

/** @param {Element} old @param {Element} wanted */
function patch(old, wanted) {
  for (const name of old.getAttributeNames()) {
    // Whether details are open is the user's choice.
    if (!wanted.hasAttribute(name) && name !== "open") old.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  for (const handler of ["onclick", "oninput", "onsubmit"]) Reflect.set(old, handler, Reflect.get(wanted, handler));
  patchChildren(old, wanted);
}

/** Returns an element of index.html. @param {"frame" | "page" | "toast"} id */
export const part = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** @typedef {(name: string) => string} Fields */

/** Makes a form's handler. @param {(field: Fields) => unknown} use */
export const submits = (use) => (/** @type {Event} */ event) => {
  event.preventDefault();
  const data = new FormData(/** @type {HTMLFormElement} */ (event.target));
  use((name) => String(data.get(name) ?? ""));
};
