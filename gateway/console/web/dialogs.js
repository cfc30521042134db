// Questions before a change, and the message after it.

/** @import { Child, Fields } from "./dom.js" */

import { Problem, post } from "./api.js";
import { h, part, render, submits } from "./dom.js";
import { base64Of, textOf } from "./paths.js";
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

export function mediumField() {
  const media = Object.entries({ "": "Any", memory: "Memory", ssd: "SSD", hdd: "HDD" });
  return field("Medium", "select", { name: "medium" }, ...media.map(([value, name]) => h("option", { value }, name)));
}

/** Starts a load job and shows it. @param {string} [path] Without one, the dialog asks for paths. */
export function askLoad(path) {
  const what = path
    ? h("p", {}, "Fetches what is not cached yet of ", code(textOf(path)), ".")
    : field("Paths or patterns, one a line", "textarea", {
        name: "paths",
        rows: 3,
        required: true,
        placeholder: "/images\n/tables/*.parquet",
      });
  const options = h(
    "div.fields",
    {},
    mediumField(),
    field("Copies", "input", { name: "replicas", type: "number", min: 1, placeholder: "1" }),
    field("MiB/s at most", "input", {
      name: "bandwidth",
      type: "number",
      min: 0.1,
      step: "any",
      placeholder: "No limit",
    }),
  );
  ask("Load into the cache", [what, options], "Start load", async (value) => {
    const body = {
      paths_base64: path ? [base64Of(path)] : [],
      globs: value("paths")
        .split("\n")
        .map((line) => line.trim())
        .filter(Boolean),
      options: {
        medium: value("medium"),
        replicas: Number(value("replicas")),
        bandwidth: Math.round(Number(value("bandwidth")) * 2 ** 20),
      },
    };
    location.hash = `#/jobs/${(await post("/jobs", { body })).id}`;
    return "The load has started.";
  });
}
