// Prints the README's drawing of a read, as SVG. It has its own background, for light and dark pages.

const colors = { ask: "#54656e", hit: "#096c78", miss: "#a5540a" };

/** @param {number} x @param {number} y @param {string[]} lines @param {string} color */
const label = (x, y, lines, color) =>
  lines
    .map((line, i) => `<text x="${x}" y="${y + 18 * i}" fill="${color}"${i ? "" : ' font-weight="600"'}>${line}</text>`)
    .join("\n");

/** @param {number} x @param {number} y @param {string} name @param {string} about */
const box = (
  x,
  y,
  name,
  about,
) => `<rect x="${x}" y="${y}" width="150" height="72" rx="10" fill="#fff" stroke="#b9c5cb"/>
<text x="${x + 75}" y="${y + 32}" font-size="16" font-weight="600" fill="#14232b">${name}</text>
<text x="${x + 75}" y="${y + 52}" fill="${colors.ask}">${about}</text>`;

/** @param {keyof typeof colors} kind @param {string} path @param {number} x @param {number} y @param {...string} lines */
const arrow = (kind, path, x, y, ...lines) =>
  `<path d="${path}" fill="none" stroke="${colors[kind]}" stroke-width="2" marker-end="url(#${kind})"/>\n${label(x, y, lines, colors[kind])}`;

const heads = Object.entries(colors).map(
  ([kind, color]) =>
    `<marker id="${kind}" markerWidth="5" markerHeight="5" refX="4" refY="2.5" orient="auto"><path d="M0 0l5 2.5L0 5z" fill="${color}"/></marker>`,
);

console.log(
  [
    '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 1000 330" font-family="Inter, system-ui, sans-serif" font-size="13" text-anchor="middle">',
    "<title>How a read goes through Millrace</title>",
    ...heads,
    '<rect width="1000" height="330" rx="12" fill="#f4f6f7"/>',
    box(24, 160, "Your program", "/mnt/data/7.jpg"),
    box(274, 160, "Mount", "or gateway, or SDK"),
    box(274, 24, "Masters", "names and versions"),
    box(550, 160, "Workers", "memory, SSD, HDD"),
    box(826, 160, "Under-store", "S3, HDFS, directory"),
    arrow("ask", "M174 184H270", 223, 175, "1. Open"),
    arrow("ask", "M349 160V100", 435, 124, "2. Which version?", "The answer is cached."),
    arrow("ask", "M424 184H546", 486, 175, "3. Read a block"),
    arrow("miss", "M826 196H704", 765, 165, "4. On a miss:", "fetch and cache"),
    arrow("hit", "M550 208H428", 489, 227, "5. Checked bytes"),
    arrow("hit", "M274 208H178", 226, 227, "6. Bytes"),
    arrow(
      "hit",
      "M625 232v26q0 12-12 12H111q-12 0-12-12V236",
      362,
      292,
      "If the file is cached whole on this host",
      "the kernel reads it directly, as fast as a local file.",
    ),
    "</svg>",
  ].join("\n"),
);
