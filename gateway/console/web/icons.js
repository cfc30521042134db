// Line drawings on a grid of 24 by 24. They stand beside words, so screen readers skip them.

import { h } from "./dom.js";

const ring = "M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18";

const shapes = {
  overview: "M3 13h4l3-8 4 14 3-6h4",
  workers: "M4 4h16v6H4zM4 14h16v6H4zM8 7h.01M8 17h.01",
  mounts: "M9 3v5M15 3v5M6 8h12v3a6 6 0 0 1-12 0zM12 17v4",
  dir: "M3 5h6l2 3h10v11H3z",
  file: "M6 3h8l4 4v14H6zM13 3v5h5",
  load: "M12 4v11M7 10l5 5 5-5M4 20h16",
  pin: "M8 3h8M10 3v6l-4 6h12l-4-6V3M12 15v6",
  free: "M9 20l-5-5L15 4l6 6-10 10zM9 10l6 6M11 20h9",
  again: "M19 8a8 8 0 1 0 1 5M20 3v5h-5",
  ok: `${ring}M8 12l3 3 5-6`,
  warning: "M12 4l10 16H2zM12 10v4M12 17h.01",
  problem: `${ring}M9 9l6 6M15 9l-6 6`,
  theme: `${ring}v18M15 6v12M18 9v6`,
  user: "M12 4a4 4 0 1 0 0 8 4 4 0 0 0 0-8M4 21c1-7 15-7 16 0",
  add: "M12 5v14M5 12h14",
  search: "M10 4a6 6 0 1 0 0 12 6 6 0 0 0 0-12M15 15l5 5",
  sort: "M8 9l4-4 4 4M8 15l4 4 4-4",
  up: "M12 19V5M6 11l6-6 6 6",
  down: "M12 5v14M6 13l6 6 6-6",
  code: "M8 7l-5 5 5 5M16 7l5 5-5 5",
};

/** @typedef {keyof typeof shapes} Icon */

/** @param {Icon} name */
export const icon = (name) =>
  h("svg.icon", { viewBox: "0 0 24 24", "aria-hidden": "true" }, h("path", { d: shapes[name] }));
