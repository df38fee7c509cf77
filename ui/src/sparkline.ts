// A small graph without axes that fits in a table cell.

const [WIDTH, HEIGHT] = [120, 18];

function svg(
  tag: string,
  attributes: Record<string, string | number>,
  ...children: (Node | string)[]
): SVGElement {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, String(value));
  element.append(...children);
  return element;
}

/** Draws `values` on a scale that starts at zero. Fewer values than `slots` leave the left part empty. */
export function sparkline(values: number[], slots: number, description: string): SVGElement {
  const max = Math.max(...values) || 1;
  const x = (i: number): number => (WIDTH * (slots - values.length + i)) / slots;
  const y = (value: number): string => (HEIGHT - 1 - ((HEIGHT - 2) * value) / max).toFixed(1);
  const line = values.map((value, i) => `${x(i)},${y(value)} ${x(i + 1)},${y(value)}`).join(" ");
  return svg(
    "svg",
    { class: "sparkline", width: WIDTH, height: HEIGHT, role: "img" },
    svg("title", {}, description),
    svg("polygon", { points: `${x(0)},${HEIGHT} ${line} ${WIDTH},${HEIGHT}` }),
    svg("polyline", { points: line }),
  );
}
