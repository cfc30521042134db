// Numbers and times as people read them.

/** @param {number} n */
export function bytes(n) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
  const power = Math.floor(Math.log2(Math.max(n, 1)) / 10);
  const value = n / 1024 ** power;
  return `${value.toFixed(power > 0 && value < 10 ? 1 : 0)}\u00a0${units[power]}`;
}

/** @param {number} n */
export const count = (n) => n.toLocaleString("en-US");

/** @param {number} n @param {string} noun */
export const plural = (n, noun) => `${count(n)} ${noun}${n === 1 ? "" : "s"}`;

/** Never says 0% or 100% of what is neither. @param {number} part @param {number} whole */
export function percent(part, whole) {
  if (part >= whole) return "100%";
  const share = Math.floor((100 * part) / whole);
  return share === 0 && part > 0 ? "<1%" : `${share}%`;
}

const dateAndTime = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "short" });

/** @param {string | null} iso */
export const time = (iso) => (iso ? dateAndTime.format(new Date(iso)) : "–");

/** @param {number} seconds */
export function duration(seconds) {
  if (seconds < 1) return "<1 s";
  if (seconds < 59.5) return `${Math.round(seconds)} s`;
  if (seconds < 3570) return `${Math.round(seconds / 60)} min`;
  const hours = seconds / 3600;
  return hours < 48 ? `${Number(hours.toFixed(1))} h` : `${Math.round(hours / 24)} days`;
}

/** With two digits, which is what the histograms know. @param {number} microseconds */
export function latency(microseconds) {
  const n = Number(microseconds.toPrecision(2));
  if (n < 1000) return `${n}\u00a0µs`;
  return n < 1e6 ? `${n / 1000}\u00a0ms` : `${n / 1e6}\u00a0s`;
}

/** @param {string} text */
export const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/** @template T @param {T[]} list @param {(item: T) => number} of */
export const sum = (list, of) => list.reduce((total, item) => total + of(item), 0);
