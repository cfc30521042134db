// Runs the real program for tests and pictures, on loopback and in a directory of its own.

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { createInterface } from "node:readline";
import { parseEnv, promisify } from "node:util";

const program = process.env.MILLRACE_BINARY ?? path.join(import.meta.dirname, "../../../bin/millrace");

const timers = parseEnv(
  fs.readFileSync(path.join(import.meta.dirname, "../../../internal/testmode/timers.env"), "utf8"),
);

export const MiB = 2 ** 20;

export class Cluster {
  dir = fs.mkdtempSync(path.join(tmpdir(), "millrace-"));
  files = path.join(this.dir, "files");
  /** @type {NodeJS.ProcessEnv} */
  env = { ...timers, PATH: process.env.PATH, GORACE: process.env.GORACE, HOME: this.dir };
  url = "";
  log = "";
  /** @type {(() => Promise<unknown>)[]} */
  #stops = [];

  /** Makes a file of zeros. @param {string} name Each character is one byte. @param {number} size */
  write(name, size) {
    const bytes = (/** @type {string} */ p) => Buffer.concat([Buffer.from(`${this.files}/`), Buffer.from(p, "latin1")]);
    fs.mkdirSync(bytes(path.dirname(name)), { recursive: true });
    fs.writeFileSync(bytes(name), "");
    fs.truncateSync(bytes(name), size);
  }

  /** Runs a command to its end, and returns its output. @param {...string} args */
  async run(...args) {
    return (await promisify(execFile)(program, args, { env: this.env, cwd: this.dir, maxBuffer: 256 * MiB })).stdout;
  }

  /** Starts a command that lasts. @param {string[]} args @param {NodeJS.ProcessEnv} [env] */
  start(args, env) {
    const child = spawn(program, args, { env: { ...this.env, ...env }, cwd: this.dir });
    child.stderr.on("data", (text) => {
      this.log += text;
    });
    const ended = once(child, "exit");
    const stop = () => {
      child.kill();
      return ended;
    };
    this.#stops.unshift(stop);
    return { stdout: child.stdout, stop };
  }

  /** Starts `up`, and waits until reads work. @param {...string} flags */
  async up(...flags) {
    const { stdout } = this.start([
      "up",
      `file://${this.files}`,
      "--random-ports",
      "--memory=0",
      `--cache=${this.dir}/cache:1536MiB:ssd`,
      ...flags,
    ]);
    for await (const ready of createInterface(stdout)) {
      this.url = ready.split(" ").at(-1) ?? "";
      this.env.MILLRACE_MASTERS = this.addresses("master")
        .map((master) => master.grpc)
        .join(",");
      return;
    }
    throw new Error(`up has ended:\n${this.log}`);
  }

  /** @param {string} role @returns {Record<string, string>[]} */
  addresses(role) {
    const all = JSON.parse(fs.readFileSync(path.join(this.dir, ".millrace/addresses.json"), "utf8"));
    return Object.keys(all)
      .filter((name) => name.startsWith(role))
      .map((name) => all[name]);
  }

  /** Starts one more worker, which nobody restarts. */
  startWorker() {
    const free = "127.0.0.1:0";
    return this.start(["worker", `--data-dir=${this.dir}/extra`, `--cache=${this.dir}/extra-cache:256MiB:hdd`], {
      MILLRACE_WORKER_LISTEN: free,
      MILLRACE_WORKER_DATA_LISTEN: free,
      MILLRACE_WORKER_HTTP_LISTEN: free,
    });
  }

  async stop() {
    for (const stop of this.#stops) await stop();
    fs.rmSync(this.dir, { recursive: true, force: true });
  }
}
