// Starts the Chromium of this machine, headless.

import { execFileSync } from "node:child_process";
import { chromium } from "playwright-core";

export function launch() {
  const name = process.env.CHROMIUM ?? "chromium";
  return chromium.launch({
    executablePath: execFileSync("sh", ["-c", 'command -v "$0"', name], { encoding: "utf8" }).trim(),
    // No name is looked up, so that the browser talks to nothing but the cluster.
    args: ["--disable-gpu", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"],
  });
}

export const desktop = { width: 1440, height: 900 };
export const phone = { width: 390, height: 844 };
