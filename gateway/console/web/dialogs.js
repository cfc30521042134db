// Questions before a change, and the message after it.

/** @import { Types } from "./api.js" */
/** @import { Child, Fields } from "./dom.js" */

import { get, Problem, post } from "./api.js";
import { h, part, render, submits } from "./dom.js";
import { base64Of, boundAt, textOf } from "./paths.js";
import { button, code, field, notice } from "./widgets.js";

/** Shows a message for some seconds, and has it read aloud. @param {string} text */
export function toast(text) {
  const message = h("p", {}, text);
  part("toast").replaceChildren(message);
  setTimeout(() => message.remove(), 8000);
}

/**
 * Opens a dialog. If its action fails, it stays open and says why.
 * @param {string} title @param {Child[]} content @param {string} verb
 * @param {(field: Fields) => Promise<string>} act Returns what it has done.
 */
export function ask(title, content, verb, act) {
  const dialog = /** @type {HTMLDialogElement} */ (h("dialog", { "aria-label": title }));
  const outcome = h("div.outcome");
  const confirm = h("button.primary", {}, verb);
  const onsubmit = submits(async (fields) => {
    if (confirm.ariaDisabled) return;
    confirm.ariaDisabled = "true";
    try {
      const done = await act(fields);
      dialog.close();
      toast(done);
    } catch (error) {
      const { message } = Problem.of(error);
      if (dialog.open) render(outcome, [notice("problem", "That did not work", message)]);
      else toast(message);
    }
    confirm.ariaDisabled = null;
  });
  const actions = h(
    "div.actions",
    {},
    button("Close", () => dialog.close()),
    confirm,
  );
  dialog.append(h("form.stack", { onsubmit }, h("h2", {}, title), content, outcome, actions));
  dialog.onclose = () => dialog.remove();
  document.body.append(dialog);
  dialog.showModal();
}

/** @param {string} label @param {string} name @param {Record<string, string>} texts By value. @param {string} [chosen] */
export const choice = (label, name, texts, chosen) =>
  field(
    label,
    "select",
    { name },
    ...Object.entries(texts).map(([value, text]) => h("option", { value, selected: value === chosen }, text)),
  );

/** @param {string} [chosen] */
export const mediumField = (chosen) =>
  choice("Medium", "medium", { "": "Any", memory: "Memory", ssd: "SSD", hdd: "HDD" }, chosen);

/** @param {string[]} paths */
export const pathsField = (paths = []) =>
  field(
    "Paths, patterns or URLs, one a line",
    "textarea",
    { name: "paths", rows: 3, required: true, placeholder: "/images\n/tables/*.parquet\ns3://bucket/models" },
    paths.join("\n"),
  );

/** Returns the lines of `pathsField`, with URLs as paths of the namespace. @param {Fields} value */
export async function globsOf(value) {
  const lines = value("paths")
    .split("\n")
    .map((line) => line.trim())
    .filter(Boolean);
  const isURL = (/** @type {string} */ line) => /^[^/]*:\/\//.test(line);
  const stores = lines.some(isURL) ? await get("/ufs") : [];
  return lines.map((line) => {
    const path = isURL(line) ? boundAt(line, stores) : line;
    if (path) return path;
    const shown = line.replace(/\?.*/, "").replace(/\/\/.*@/, "//"); // Without a signature or a password.
    throw new Problem(400, `${shown} is in no under-store of this cluster. The page Mounts lists them.`);
  });
}

/** @param {Types["LoadOptions"]} options */
export const placeFields = ({ medium, replicas }) => [
  mediumField(medium),
  field("Copies", "input", { name: "replicas", type: "number", min: 1, placeholder: "1", value: replicas }),
];

/** @param {Fields} value */
export const placeOf = (value) => ({ medium: value("medium"), replicas: Number(value("replicas")) });

/** @param {Types["LoadOptions"]} options */
export function limitFields({ bandwidth, concurrency }) {
  const limit = { type: "number", min: 0, placeholder: "No limit" };
  return [
    field("MiB/s at most", "input", {
      ...limit,
      name: "bandwidth",
      step: "any",
      value: bandwidth && bandwidth / 2 ** 20,
    }),
    field("Concurrency", "input", { ...limit, name: "concurrency", value: concurrency }),
  ];
}

/** @param {Fields} value */
export const limitsOf = (value) => ({
  bandwidth: Math.round(Number(value("bandwidth")) * 2 ** 20),
  concurrency: Number(value("concurrency")),
});

/** Starts a load job and shows it. @param {string} [path] Without one, the dialog asks for paths. */
export function askLoad(path) {
  const what = path ? h("p", {}, "Fetches what is not cached yet of ", code(textOf(path)), ".") : pathsField();
  const options = [placeFields({}), limitFields({})].map((row) => h("div.fields", {}, row));
  ask("Load into the cache", [what, ...options], "Start load", async (value) => {
    const body = {
      paths_base64: path ? [base64Of(path)] : [],
      globs: await globsOf(value),
      options: { ...placeOf(value), ...limitsOf(value) },
    };
    location.hash = `#/jobs/${(await post("/jobs", { body })).id}`;
    return "The load has started.";
  });
}
