// Photographs the console of a small cluster whose mount is read for a minute. It needs /dev/fuse.
//
//   node screenshots.js FILE DIR
//
// FILE gets the overview. DIR gets every page, on both screens and in both themes.

import fs from "node:fs/promises";
import { setTimeout } from "node:timers/promises";
import { desktop, launch, phone } from "./chromium.js";
import { Cluster, MiB } from "./cluster.js";

const [file, dir] = process.argv.slice(2);
const shards = Array.from({ length: 48 }, (_, i) => `images/train/shard-${String(i).padStart(4, "0")}.tar`);
const browser = await launch();
const cluster = new Cluster();
const memory = await fs.mkdtemp("/dev/shm/millrace-");

/** Reads as a training does: the first pass is cold, and later ones find the files cached. It writes checkpoints. */
async function train() {
  for (let i = 0, end = Date.now() + 65_000; Date.now() < end; i++) {
    await fs.readFile(`${cluster.dir}/mnt/${shards[i % shards.length]}`);
    if (i % 20 === 0) await fs.readFile(`${cluster.dir}/mnt/tables/users/part-${(i / 20) % 100}.parquet`);
    if (i % 100 === 30) await fs.writeFile(`${cluster.dir}/mnt/models/step-${i}.pt`, Buffer.alloc(24 * MiB));
    await setTimeout(i < shards.length ? 300 : 60);
  }
}

try {
  for (const shard of shards) cluster.write(shard, 8 * MiB);
  for (let i = 0; i < 100; i++) {
    for (const table of ["events", "users"]) cluster.write(`tables/${table}/part-${i}.parquet`, 3 * MiB);
  }
  for (const name of ["val/shard-0000.tar", "labels.csv", "index.json"]) cluster.write(`images/${name}`, 2 * MiB);
  cluster.write("models/encoder.safetensors", 200 * MiB);
  await cluster.up(
    "mnt",
    "--num-masters=3",
    "--num-workers=3",
    "--ufs-opt=write=through",
    `--cache=${memory}:384MiB:memory`,
  );
  await cluster.run("pin", "/models", "/images/labels.csv");
  await cluster.run("rules", "set", "/tables", "quota=1GiB", "expire=7d", "skip=*.tmp");
  await cluster.run("load", "/models", "--every=0 3 * * *");
  await cluster.run("load", "/images/labels.csv");
  const job = (await cluster.run("load", "/tables/events", "--bandwidth=2MiB", "--concurrency=3", "--detach")).trim();
  const page = await browser.newPage({ viewport: desktop, reducedMotion: "reduce" });
  page.setDefaultTimeout(120_000);
  await page.goto(cluster.url);
  await page.getByRole("button", { name: "1 min" }).click();
  await train();
  await page.setViewportSize({ ...desktop, height: await page.evaluate(() => document.documentElement.scrollHeight) });
  await page.screenshot({ path: file });

  const pages = {
    overview: "",
    job: `jobs/${job}`,
    jobs: "jobs",
    files: "files/images",
    file: "files/models/encoder.safetensors",
    rules: "rules",
    workers: "workers",
    mounts: "mounts",
  };
  for (const [name, address] of Object.entries(pages)) {
    if (address) await page.goto(`${cluster.url}/?${name}#/${address}`);
    await page.getByRole("status", { name: "Loading" }).first().waitFor({ state: "detached" });
    for (const screen of [desktop, phone]) {
      await page.setViewportSize(screen);
      // As high as the page, so that a phone's sections stand at its end.
      await page.setViewportSize({
        ...screen,
        height: await page.evaluate(() => document.documentElement.scrollHeight),
      });
      for (const colorScheme of /** @type {const} */ (["dark", "light"])) {
        await page.emulateMedia({ colorScheme });
        await page.screenshot({ path: `${dir}/${name}-${screen.width}-${colorScheme}.png` });
      }
    }
  }
} finally {
  await Promise.all([browser.close(), cluster.stop()]);
  await fs.rm(memory, { recursive: true });
}
