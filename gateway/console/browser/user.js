// A person at the console, who finds things by their roles and names, as a screen reader does.

import assert from "node:assert/strict";
import axe from "axe-core";
import { desktop, phone } from "./chromium.js";

export class User {
  /** @param {import("playwright-core").Page} page */
  constructor(page) {
    this.page = page;
  }

  /**
   * Opens a tab. The test fails if a script throws, or breaks the content security policy.
   * @param {import("node:test").TestContext} t @param {import("playwright-core").Browser} browser @param {string} url
   */
  static async at(t, browser, url) {
    const page = await browser.newPage({ viewport: desktop, ignoreHTTPSErrors: true, reducedMotion: "reduce" });
    /** @type {string[]} */
    const errors = [];
    page.setDefaultTimeout(60_000);
    page.on("pageerror", (error) => errors.push(String(error.stack)));
    page.on("console", (message) => {
      if (message.type() === "error" && !message.text().startsWith("Failed to load resource"))
        errors.push(message.text());
    });
    t.after(async () => {
      await page.close();
      assert.deepEqual(errors, []);
    });
    await page.goto(url);
    return new User(page);
  }

  /** @param {Parameters<import("playwright-core").Page["getByRole"]>[0]} role @param {string | RegExp} name */
  find(role, name) {
    return this.page.getByRole(role, { name, exact: true });
  }

  /** Waits for a text. @param {string | RegExp} text @param {string} [region] */
  async sees(text, region) {
    const within = region ? this.find("region", region) : this.page;
    await within
      .getByText(text)
      .filter({ visible: true })
      .first()
      .waitFor()
      .catch(async () => {
        assert.fail(`${text} is not in:\n${await this.page.innerText("body")}`);
      });
  }

  /** Reaches something by Tab, and presses Enter. @param {"link" | "button"} role @param {string} name */
  async presses(role, name) {
    const target = this.find(role, name).last(); // That of a dialog, if one is open.
    for (let tabs = 0; !(await target.evaluate((element) => element === document.activeElement)); tabs++) {
      assert.ok(tabs < 100, `Tab does not reach ${name}`);
      await this.page.keyboard.press("Tab");
    }
    await this.page.keyboard.press("Enter");
  }

  /**
   * Opens a dialog, fills it in, and waits until it has done its work.
   * @param {string} opener @param {Record<string, string>} values By a part of their labels. @param {string} verb
   */
  async submits(opener, values, verb) {
    await this.find("button", opener).click();
    const dialog = this.page.getByRole("dialog");
    for (const [label, value] of Object.entries(values)) await dialog.getByLabel(label).fill(value);
    await dialog.getByRole("button", { name: verb }).click();
    await dialog.waitFor({ state: "detached" });
  }

  /**
   * Holds the page against the rules of accessibility, and its width against the screen's:
   * dark on a phone, and light on a desktop. SHOTS names a directory for screenshots.
   * @param {string} name
   */
  async inspects(name) {
    const { page } = this;
    if (await page.evaluate("!window.axe")) await page.evaluate(axe.source);
    for (const [screen, colorScheme] of /** @type {const} */ ([
      [phone, "dark"],
      [desktop, "light"],
    ])) {
      await page.setViewportSize(screen);
      await page.emulateMedia({ colorScheme });
      const what = `${name}-${screen.width}-${colorScheme}`;
      if (process.env.SHOTS) await page.screenshot({ path: `${process.env.SHOTS}/state-${what}.png` });
      /** @type {axe.Result[]} */
      const violations = await page.evaluate(
        'axe.run({ preload: false, resultTypes: ["violations"] }).then((all) => all.violations)',
      );
      assert.deepEqual(
        violations.flatMap(({ nodes }) => nodes.map((node) => `${what}: ${node.html}: ${node.failureSummary}`)),
        [],
      );
      assert.equal(
        await page.evaluate(() => document.documentElement.scrollWidth),
        screen.width,
        `${what} is too wide`,
      );
    }
  }
}
