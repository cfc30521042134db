// The console in Chromium, on real clusters, and by keyboard.

import assert from "node:assert/strict";
import fs from "node:fs";
import { after, before, describe, it } from "node:test";
import { launch } from "./chromium.js";
import { Cluster, MiB } from "./cluster.js";
import { User } from "./user.js";

/** Has a browser and a cluster for the tests of a suite. @param {(cluster: Cluster) => Promise<void>} start */
function suite(start) {
  const cluster = new Cluster();
  /** @type {import("playwright-core").Browser} */
  let browser;
  before(async () => {
    browser = await launch();
    await start(cluster);
  });
  after(() => Promise.all([browser?.close(), cluster.stop()]));
  /** @param {import("node:test").TestContext} t @param {string} page */
  const visit = (t, page) => User.at(t, browser, `${cluster.url}/#${page}`);
  return { cluster, visit };
}

describe("an open cluster", () => {
  const oddNames = {
    "<img src=x>": "<img src=x>",
    "a b%41&+#?": "a b%41&+#?",
    "two\nlines": "two\\nlines",
    ["w".repeat(200)]: "w".repeat(200),
    "\xff": "\ufffd",
  };
  const { cluster, visit } = suite(async (cluster) => {
    for (const name of ["images/cat.jpg", "images/dog.jpg", "read"]) cluster.write(name, MiB);
    cluster.write("cold", 9 * MiB);
    for (const name of Object.keys(oddNames)) cluster.write(`odd/${name}`, 7);
    for (let i = 100; i < 220; i++) cluster.write(`many/${i}`, MiB);
    await cluster.up();
  });

  it("says how to begin, and then what the cache saves", async (t) => {
    const user = await visit(t, "/");
    assert.ok(cluster.log.includes(`url=${cluster.url}/`), "up names the console");
    for (const text of ["The cluster is healthy", "Nothing was read", "No load jobs yet"]) await user.sees(text);
    await user.inspects("empty");
    await cluster.run("load", "/read");
    await cluster.run("cat", "/read", "/read", "/read");
    for (const text of [/Served3.0\sMiB/, /Saved2.0\sMiB/, /Hit ratio100%/]) await user.sees(text);
    await cluster.run("cat", "/cold");
    await user.sees(/Hit ratio25%/);
    assert.match(await cluster.run("status"), /hit ratio, last 15 min +25.0%/);
    await user.find("img", /Served to readers: up to/).waitFor();
    await user.presses("button", "24 h");
    await user.sees("in the last 24 h");
    await user.sees(/p99[\d.]+\s[µm]?s/, "Read latency");
    await user.presses("button", "Theme: auto");
    await user.presses("button", "Theme: light");
    await user.page.reload();
    await user.sees("Theme: dark");
    assert.equal(await user.page.evaluate(() => getComputedStyle(document.body).colorScheme), "dark");
  });

  it("loads, pins and frees a directory", async (t) => {
    const user = await visit(t, "/files");
    await user.presses("link", "images/");
    await user.find("row", /cat.jpg 0%/).waitFor();
    await user.presses("button", "Load");
    await user.presses("button", "Start load");
    await user.sees("succeeded");
    await user.presses("link", "Files");
    await user.find("row", /images\/ 100% 2.0\sMiB/).waitFor();
    for (const row of [/many\/ 0% 120\sMiB/, /odd\/ 0% 35\sB/]) await user.find("row", row).waitFor();
    /** @param {string} direction */
    async function bySize(direction) {
      await user.presses("button", "Size");
      await user.page.locator(`th[aria-sort=${direction}]`, { hasText: "Size" }).waitFor();
      return user.page.locator("tbody a").allInnerTexts();
    }
    assert.deepEqual(await bySize("descending"), ["many/", "cold", "images/", "read", "odd/"]);
    assert.deepEqual(await bySize("ascending"), ["odd/", "read", "images/", "cold", "many/"]);
    await user.presses("link", "images/");
    await user.sees(/2.0\sMiB of 2.0\sMiB/, "Cached");
    await user.sees("Held by 1 worker", "Cached");
    await user.sees("in 2 files");
    await user.presses("button", "Pin");
    await user.presses("button", "Pin");
    await user.find("row", /cat.jpg pinned 100%/).waitFor();
    await user.sees("Unpin");
    assert.equal(await user.page.locator(":focus").innerText(), "Unpin", "the focus outlasts dialog and refresh");
    await user.inspects("files");
    await user.presses("button", "Unpin");
    await user.presses("button", "Unpin");
    await user.sees("Unpinned /images");
    assert.deepEqual(JSON.parse(await cluster.run("rules", "ls", "-o", "json")), []);
    await user.presses("button", "Free");
    await user.presses("button", "Free");
    await user.sees(/Freed 2.0\sMiB of 2 files/);
    await user.sees(/^0\sB of/, "Cached");

    // Here a directory is huge if it has more than two files.
    await user.page.route(/max_files=/, (route) =>
      route.continue({ url: route.request().url().replace("max_files=10000", "max_files=2") }),
    );
    await user.presses("link", "Files");
    await user.find("row", /many\/ Not known/).waitFor();
    await user.find("row", /odd\/ Not known/).waitFor();
    assert.deepEqual(await bySize("descending"), ["cold", "images/", "read", "many/", "odd/"]);
    await user.sees("The cached share is not known", "Cached");
    await user.presses("button", "Measure");
    await user.sees(/in 129 files/, "Details");
  });

  it("turns pages and finds names", async (t) => {
    const user = await visit(t, "/files/many");
    await user.find("button", "Next").click();
    await user.find("link", "150").waitFor();
    await user.find("button", "Previous").click();
    await user.find("link", "149").waitFor();
    await user.find("textbox", "Names that begin with").fill("219");
    await user.page.keyboard.press("Enter");
    await user.find("link", "219").waitFor();
    await user.page.keyboard.type("x\n");
    await user.sees("No name begins with “219x”");
  });

  it("shows and loads odd names", async (t) => {
    const user = await visit(t, "/files/odd");
    await user.sees("<img src=x>");
    await user.inspects("odd-names");
    for (const name of Object.values(oddNames)) {
      await user.page.goto(`${cluster.url}/#/files/odd`);
      await user.find("link", name).click();
      await user.find("heading", name).waitFor();
      await user.sees("7 bytes");
    }
    await user.presses("button", "Load");
    await user.presses("button", "Start load");
    await user.sees("succeeded");
    await user.page.goBack();
    await user.sees(String(cluster.addresses("worker")[0]?.grpc), "Blocks");
  });

  it("follows a job and cancels it", async (t) => {
    const id = await cluster.run("load", "/many", "--bandwidth=1MiB", "--concurrency=1", "--detach");
    const user = await visit(t, `/jobs/${id.trim()}`);
    const first = await user.find("progressbar", "Cached").getAttribute("aria-valuenow");
    await user.page.locator(`[aria-valuenow]:not([aria-valuenow="${first}"])`).waitFor();
    // A tab that is hidden gives its connection back.
    const given = user.page.waitForEvent("requestfailed", (request) => request.url().includes("/events"));
    await user.page.evaluate('Object.defineProperty(document, "hidden", { value: true, configurable: true })');
    await given;
    await user.page.evaluate("delete document.hidden");
    await user.presses("button", "Cancel job");
    await user.presses("button", "Cancel job");
    await user.sees("canceled", "Progress");
  });

  it("names what failed and tries it again", async (t) => {
    const user = await visit(t, "/jobs");
    await user.presses("button", "New load");
    await user.page.keyboard.type("late");
    await user.presses("button", "Start load");
    await user.sees("begins with /");
    await user.inspects("dialog");
    await user.find("textbox", /^Paths/).fill("s3://key:secret@other/x?signature");
    await user.presses("button", "Start load");
    await user.sees("s3://other/x is in no under-store");
    await user.find("textbox", /^Paths/).fill(`file://${cluster.files}/images/*.jpg\nmillrace:///late`);
    await user.presses("button", "Start load");
    await user.sees("/late", "Not loaded");
    await user.sees("Retry failed files");
    await user.sees("66%", "Progress");
    await user.inspects("failed-job");
    cluster.write("late", 5);
    await user.presses("button", "Retry failed files");
    await user.presses("button", "Retry");
    await user.sees("succeeded");
  });

  it("sorts and filters jobs, and edits schedules and rules", async (t) => {
    const user = await visit(t, "/jobs");
    const json = async (/** @type {string[]} */ ...args) => JSON.parse(await cluster.run(...args, "-o", "json"));
    const rows = user.find("region", "All jobs").locator("tbody tr");
    await user.find("button", "Size").click();
    await rows.first().getByText("/many").waitFor();
    await user.find("searchbox", "Filter jobs").fill("READ succ");
    assert.deepEqual(await rows.getByRole("link").allInnerTexts(), ["/read"]);

    await user.submits("New schedule", { Paths: "/read", Times: "@every 9000h" }, "Save");
    await user.submits("Edit the schedule of /read", { "MiB/s": "2" }, "Save");
    await user.sees(/bandwidth=2.0\sMiB/, "Schedules");
    await user.submits("Edit the schedule of /read", { Times: "@every 8500h" }, "Save");
    await user.sees("@every 8500h");
    await user.page.getByText("@every 9000h").waitFor({ state: "detached" });

    // If the old schedule cannot be removed at first, saving again makes no third one.
    await user.page.route("**/api/v1/schedules/*", (route) => route.fulfill({ status: 503, json: {} }), { times: 1 });
    await user.find("button", "Edit the schedule of /read").click();
    const dialog = user.page.getByRole("dialog");
    await dialog.getByLabel("Times").fill("@every 8000h");
    await user.find("button", "Save").click();
    await user.sees("That did not work");
    await user.find("button", "Save").click();
    await dialog.waitFor({ state: "detached" });
    const [schedule, ...others] = await json("jobs", "schedules");
    assert.deepEqual([schedule.every, schedule.options, others], ["@every 8000h", { bandwidth: 2 * MiB }, []]);
    await user.sees("@every 8000h");
    await user.page.getByText("@every 8500h").waitFor({ state: "detached" });
    await user.inspects("schedules");
    await user.submits("Remove the schedule of /read", {}, "Remove");
    await user.sees("There are none", "Schedules");

    await user.find("link", "Rules").click();
    await user.submits("New rule", { Path: "/many", Quota: "1GiB", Skip: "*.tmp" }, "Save");
    await user.submits("Edit the rule of /many", { Quota: "", Expire: "7d" }, "Save");
    assert.deepEqual((await json("rules", "ls"))[0].settings, { expire: "7d", skip: "*.tmp" });
    await user.submits("Remove the rule of /many", {}, "Remove");
    await user.sees("There are no rules");
  });

  it("shows under-stores, their copies, and clients", async (t) => {
    await cluster.run("ufs", "add", "/scratch", "native:", "--ufs-opt", "copies=3");
    const user = await visit(t, "/mounts");
    await user.sees(cluster.files, "Under-stores");
    await user.sees("gateway.sock", "Clients");
    await user.find("row", /\/scratch writes fail 3 [01] 0\sB/).waitFor();
    await user.inspects("mounts");
    await user.presses("link", "Health checks");
    await user.sees("millrace ufs set /scratch copies=1", "Health");
    await user.presses("link", "Workers");
    await user.sees("0 replicas");
    await cluster.run("ufs", "rm", "/scratch");
  });

  it("shows the backlog of write-back, and conflicts with names as text", async (t) => {
    const [dir, name] = [fs.mkdtempSync(`${cluster.dir}/back-`), "<img src=x>"];
    fs.writeFileSync(`${cluster.dir}/first`, "first");
    fs.writeFileSync(`${cluster.dir}/ours`, "ours");
    await cluster.run("ufs", "add", "/back", `file://${dir}`, "--ufs-opt", "write=back");
    const user = await visit(t, "/mounts");
    await user.find("row", /\/back up to date 0 0\sB/).waitFor();
    // A first upload begins after 5 s, and the next one of the same file a minute later.
    await cluster.run("put", `${cluster.dir}/first`, `/back/${name}`);
    await cluster.run("flush", "/back");
    await cluster.run("put", `${cluster.dir}/ours`, `/back/${name}`);
    fs.writeFileSync(`${dir}/${name}`, "theirs");
    await assert.rejects(cluster.run("flush", "/back"));
    await user.find("row", /\/back\/<img src=x> conflict 4\sB .* Ours is at \/back\/.millrace-conflicts/).waitFor();
    await user.inspects("write-back");
    await cluster.run("pending", "--discard", "/back");
    await user.find("row", /\/back up to date/).waitFor();
    await cluster.run("ufs", "rm", "/back");
  });

  it("says what to do about a worker that is gone, as doctor does", async (t) => {
    const worker = cluster.startWorker();
    const user = await visit(t, "/workers");
    await user.sees("HDD");
    await user.find("row", /live \d+ (s|min) .*B\/s [\d.]+\sMiB/).waitFor();
    await worker.stop();
    await user.page.reload();
    await user.sees(/^(suspect|lost)$/);
    await user.inspects("workers");
    await user.presses("link", "Overview");
    await user.sees("The cluster needs attention");
    const doctor = await cluster.run("doctor", "--data-dir=.millrace").catch((failure) => failure.stdout);
    await user.sees(doctor.match(/start it; .* workers forget \w+/)[0], "Health");
    await user.inspects("unhealthy");
  });

  it("shows that it waits, what is missing, and that the connection is lost", async (t) => {
    const user = await visit(t, "/files/none");
    await user.sees("Not found");
    await user.page.route("**/api/v1/jobs?*", () => {}); // The request is held back.
    await user.presses("link", "Jobs");
    await user.find("region", "All jobs").getByRole("status", { name: "Loading" }).waitFor();
    await user.page.context().setOffline(true);
    await user.sees("What you see is out of date");
    await user.inspects("offline");
    await user.page.context().setOffline(false);
    await user.page.getByText("What you see is out of date").waitFor({ state: "detached" });
  });
});

describe("a cluster that keeps files", () => {
  const { cluster, visit } = suite(async (cluster) => {
    cluster.write("cold", 2 * MiB);
    await cluster.up();
  });

  it("counts the reads and writes of every mode", async (t) => {
    const directory = () => `file://${fs.mkdtempSync(`${cluster.dir}/store-`)}`;
    await cluster.run("ufs", "add", "/native", "native:");
    await cluster.run("ufs", "add", "/small", "native:", "--ufs-opt", "quota_bytes=1KiB");
    await cluster.run("ufs", "add", "/back", directory(), "--ufs-opt", "write=back");
    await cluster.run("ufs", "add", "/through", directory(), "--ufs-opt", "write=through");
    for (const size of [1, 8]) fs.writeFileSync(`${cluster.dir}/${size}`, Buffer.alloc(size * MiB, "x"));
    await cluster.run("put", "8", "/native/d/f");
    await cluster.run("put", "1", "/through/f");
    await assert.rejects(cluster.run("put", "8", "/small/f"));
    await cluster.run("load", "/cold"); // which waits until the file is old enough to be cached
    await cluster.run("free", "/cold", "/native");
    await cluster.run("cat", "/native/d/f");
    const elsewhere = Object.assign(Object.create(cluster), {
      env: { ...cluster.env, MILLRACE_CLUSTER_HOST_ID: "other" },
    });
    await elsewhere.run("cat", "/cold"); // from the under-store, although another host has fetched it
    await elsewhere.run("cat", "/cold", "/cold");
    await cluster.run("copy", "/native/d", "/through/d");
    // The next upload of a file begins a minute after the first.
    await cluster.run("copy", "/native/d", "/back/d");
    await cluster.run("flush", "/back");
    await cluster.run("put", "1", "/back/d/f");

    const user = await visit(t, "/");
    // What is written through to a directory is read back, and the copy there also stores two manifests.
    for (const text of [/Hit ratio85%/, /Served14\sMiB/, /Fetched13\sMiB/, /Saved1024\sKiB/]) await user.sees(text);
    for (const [region, texts] of Object.entries({
      "Read from": [/The reader's host8.0\sMiB/, /Other hosts4.0\sMiB/, /Under-stores2.0\sMiB/],
      "Writes and evictions": [/Written26\sMiB/, /Commits7$/],
      Errors: [/Failed reads0/, /Failed writes1$/],
      "Durable space": [/^9.0\sMiB of files/, /Pending uploads1.0\sMiB/, /Oldest\d+\s(s|min)/, /Failed attempts0/],
    })) {
      for (const text of texts) await user.sees(text, region);
    }
    await user.inspects("durable");
    const status = await cluster.run("status");
    for (const row of [/same host +8.0 MiB/, /other hosts +4.0 MiB/, /bytes written +26 MiB/, /failed writes +1\n/]) {
      assert.match(status, row);
    }
  });
});

describe("three masters that require security", () => {
  const { cluster, visit } = suite(async (cluster) => {
    cluster.write("hers/a", 5);
    cluster.write("hidden/b", 5);
    await cluster.run("certs", "init");
    await cluster.run("certs", "issue", "master,worker,gateway,admin", "host");
    cluster.env.MILLRACE_CONFIG = `${cluster.dir}/millrace.toml`;
    fs.writeFileSync(
      cluster.env.MILLRACE_CONFIG,
      `[security]\nmode = "required"\nlocal_roots = ["${cluster.files}"]\n`,
    );
    await cluster.up("--num-masters=3");
    await cluster.run("access", "grant", "ann", "load", "/hers");
  });

  it("lets a user in at a follower, with her rights, across a change of the leader", async (t) => {
    /** @type {import("../web/api.js").Types["GroupMember"][]} */
    const masters = JSON.parse(await cluster.run("masters", "ls", "-o", "json"));
    const leader = masters.find(({ state }) => state === "leader");
    cluster.url = `http://${cluster.addresses("master").find(({ grpc }) => grpc !== leader?.address)?.http}`;
    const user = await visit(t, "/files");
    await user.page.getByLabel("Token").fill(`millrace_${"0".repeat(64)}`);
    await user.presses("button", "Sign in");
    await user.sees("The token was refused");
    await user.inspects("sign-in");
    await user.page.getByLabel("Token").fill(await cluster.run("tokens", "create", "ann"));
    await user.presses("button", "Sign in");
    await user.sees("hers/");
    assert.doesNotMatch(await user.page.innerText("main"), /hidden|Load|Free/);
    await user.presses("link", "Overview");
    const [probe] = await Promise.all([user.page.waitForResponse(/probe=true/), user.presses("button", "Check now")]);
    assert.doesNotMatch(await probe.text(), /warning|problem/);
    await user.presses("link", "Files");
    await cluster.run("masters", "transfer");
    await user.presses("link", "hers/");
    await user.presses("button", "Load");
    assert.equal(await user.find("button", "Pin").count(), 0);
    await user.presses("button", "Start load");
    await user.sees("succeeded");
    await user.presses("link", "Mounts");
    await user.sees("gateway.sock", "Clients");
    await user.presses("button", "Sign out ann");
    await user.find("heading", "Sign in").waitFor();
  });
});
