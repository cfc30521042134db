// Keeps what a page shows fresh, for as long as the page is shown.

import { Problem } from "./api.js";

/**
 * The latest answer to a request. After an error, `data` stays what it was.
 * @template T
 * @typedef {{data?: T, error?: Problem, reload: () => Promise<void>}} Resource
 */

/** Calls after a pause, but not while the tab is hidden. @param {number} milliseconds @param {() => unknown} call */
export const later = (milliseconds, call) => setTimeout(() => requestAnimationFrame(call), milliseconds);

/** Owns the requests and timers of a page. */
export class Scope {
  #ended = new AbortController();
  signal = this.#ended.signal;

  /** @param {() => void} redraw */
  constructor(redraw) {
    this.redraw = redraw;
  }

  end() {
    this.#ended.abort();
  }

  /**
   * Asks now, and again after each answer, unless the tab is hidden or the caller was refused.
   * @template T
   * @param {number} seconds The least pause. Slow requests get longer ones, to spare the cluster.
   * @param {(signal: AbortSignal) => Promise<T>} ask
   * @param {number} timeout After so many seconds, a silent master counts as unreachable.
   * @returns {Resource<T>}
   */
  poll(seconds, ask, timeout = 120) {
    let latest = new AbortController();
    /** @type {Resource<T>} */
    const resource = {
      reload: async () => {
        latest.abort();
        latest = new AbortController();
        const signal = AbortSignal.any([this.signal, latest.signal]);
        const began = performance.now();
        const outcome = await ask(AbortSignal.any([signal, AbortSignal.timeout(timeout * 1000)])).then(
          (data) => ({ data, error: undefined }),
          (error) => ({ error: Problem.of(error) }),
        );
        if (signal.aborted) return;
        Object.assign(resource, outcome);
        this.redraw();
        if (outcome.error?.refused) return;
        const pause = outcome.error ? 2000 : Math.max(seconds * 1000, 3 * (performance.now() - began));
        later(pause, () => signal.aborted || resource.reload());
      },
    };
    resource.reload();
    return resource;
  }
}
