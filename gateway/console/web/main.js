// Chooses the page by the address, and draws the frame around it.

/** @import { Types } from "./api.js" */
/** @import { Child } from "./dom.js" */
/** @import { Icon } from "./icons.js" */
/** @import { Resource } from "./scope.js" */

import { get, token } from "./api.js";
import { h, part, render } from "./dom.js";
import { icon } from "./icons.js";
import { files } from "./pages/files.js";
import { job } from "./pages/job.js";
import { jobs } from "./pages/jobs.js";
import { mounts } from "./pages/mounts.js";
import { overview } from "./pages/overview.js";
import { rules } from "./pages/rules.js";
import { signIn } from "./pages/signin.js";
import { workers } from "./pages/workers.js";
import { isBelow, pathOf } from "./paths.js";
import { Scope } from "./scope.js";
import { button, empty, heading, notice } from "./widgets.js";

/**
 * @typedef {object} Context
 * @property {Scope} scope
 * @property {string[]} names What follows the section in the address.
 * @property {Resource<Types["Status"]>} status
 * @property {Resource<Types["Session"]>} session
 * @property {typeof may} may
 */
/** @typedef {(context: Context) => () => Child[]} Page Starts its requests, and returns what draws it. */

/** @type {{name: string, label: string, symbol: Icon, page: Page}[]} */
const sections = [
  { name: "", label: "Overview", symbol: "overview", page: overview },
  { name: "files", label: "Files", symbol: "dir", page: files },
  { name: "jobs", label: "Jobs", symbol: "load", page: (context) => (context.names[0] ? job : jobs)(context) },
  { name: "rules", label: "Rules", symbol: "pin", page: rules },
  { name: "workers", label: "Workers", symbol: "workers", page: workers },
  { name: "mounts", label: "Mounts", symbol: "mounts", page: mounts },
];

/** @type {Page} */
const nowhere = () => () => [
  heading("Not found", ""),
  empty("warning", "The console has no such page", h("a", { href: "#/" }, "Go to the overview")),
];

const always = new Scope(draw);
const status = always.poll(3, (signal) => get("/status", { signal }), 15);
const session = always.poll(60, (signal) => get("/session", { signal }));

/** Says which actions to offer; the masters decide. @param {"read" | "load" | "admin"} level @param {string} [path] Else anywhere. */
function may(level, path) {
  const levels = ["read", "load", "write", "admin"];
  const grants = session.data?.grants ?? [];
  return grants.some(
    (grant) => levels.indexOf(grant.level) >= levels.indexOf(level) && (!path || isBelow(path, pathOf(grant))),
  );
}

function openPage() {
  const [, name = "", ...names] = location.hash.split("/");
  const page = name === "sign-in" ? () => signIn : (sections.find((section) => section.name === name)?.page ?? nowhere);
  const scope = new Scope(draw);
  return { name, scope, view: page({ scope, names, status, session, may }) };
}

const themes = ["auto", "light", "dark"];
const theme = () => localStorage.getItem("theme") ?? "auto";

function nextTheme() {
  localStorage.setItem("theme", themes[(themes.indexOf(theme()) + 1) % themes.length] ?? "auto");
  draw();
}

function signOut() {
  token.set("");
  location.reload();
}

function account() {
  const name = session.data?.name ?? "";
  if (token.get()) return button(`Sign out ${name}`, signOut, { symbol: "user", kind: "quiet" });
  if (name) return h("div.quiet", {}, icon("user"), h("span", {}, name));
  return (
    location.protocol === "https:" &&
    session.data?.security === "permissive" &&
    h("a.quiet", { href: "#/sign-in" }, icon("user"), h("span", {}, "Sign in"))
  );
}

/** @param {boolean} admitted */
function frame(admitted) {
  const links = sections.map(({ name, label, symbol }) =>
    h("a", { href: `#/${name}`, "aria-current": name === current.name && "page" }, icon(symbol), label),
  );
  return [
    h("button.skip", { onclick: () => part("page").focus() }, "Skip to content"),
    h("div.brand", {}, h("img", { src: "web/logo.svg", alt: "", width: 30, height: 30 }), "Millrace"),
    admitted && h("nav", { "aria-label": "Sections" }, links),
    h(
      "div.tools",
      {},
      admitted && account(),
      button(`Theme: ${theme()}`, nextTheme, { symbol: "theme", kind: "quiet" }),
      h("a.quiet", { href: "api/v1/openapi.json" }, icon("code"), h("span", {}, "OpenAPI file")),
    ),
  ];
}

function draw() {
  const { data, error } = status;
  const admitted = error?.status !== 401;
  const stale = data && error?.status === 0 && notice("problem", "What you see is out of date", error.message);
  document.documentElement.dataset.theme = theme();
  render(part("frame"), frame(admitted));
  render(part("page"), admitted ? [stale, ...current.view()] : signIn(error));
  document.title = `${document.querySelector("h1")?.textContent} · Millrace`;
}

let current = openPage();
draw();

addEventListener("hashchange", () => {
  current.scope.end();
  document.querySelector("dialog")?.close();
  part("page").replaceChildren();
  current = openPage();
  draw();
  part("page").focus();
  scrollTo(0, 0);
});
