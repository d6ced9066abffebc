/**
 * Draws the throughput ratios as an SVG bar chart. The background is transparent, and the colors
 * are legible on both white and black.
 */
import { formatRatio, othersIn, type Row, ratioTo } from "./results.ts";

const textColor = "#747d88";
const barColors = ["#2f81f7", "#d9730d", "#2da44e", "#a371f7"];
const layout = { width: 760, left: 290, right: 60, top: 84, bar: 20, gap: 16, bottom: 30 } as const;

const text = (x: number, y: number, content: string, attributes = ""): string =>
  `<text x="${x.toFixed(1)}" y="${y}" ${attributes}>${Bun.escapeHTML(content)}</text>`;

export function drawChart(rows: readonly Row[], conditions: string): string {
  const { width, left, right, top, bar, gap, bottom } = layout;
  const others = othersIn(rows);
  const groups = rows.map((row) => ({
    name: row.load.name,
    bars: others.flatMap((other, at) => {
      const ratio = ratioTo(row, other)?.median ?? Number.NaN;
      return Number.isFinite(ratio) ? [{ ratio, color: barColors[at] }] : [];
    }),
  }));
  const largest = Math.max(1, ...groups.flatMap(({ bars }) => bars.map(({ ratio }) => ratio)));
  const xOf = (ratio: number): number => left + (ratio / largest) * (width - left - right);
  const title = "Throughput of rusty-boat, as a multiple of other systems";
  const parts = [text(8, 22, title, 'font-size="17" font-weight="600"'), text(8, 42, conditions)];
  for (const [at, other] of others.entries()) {
    const x = left + at * 110;
    parts.push(`<rect x="${x}" y="57" width="12" height="12" fill="${barColors[at]}"/>`);
    parts.push(text(x + 17, 68, `× ${other}`));
  }
  let y: number = top;
  for (const { name, bars } of groups.filter((group) => group.bars.length > 0)) {
    parts.push(text(left - 10, y + (bars.length * bar) / 2 + 4, name, 'text-anchor="end"'));
    for (const { ratio, color } of bars) {
      const end = xOf(ratio);
      const size = `width="${(end - left).toFixed(1)}" height="${bar - 3}"`;
      parts.push(`<rect x="${left}" y="${y}" ${size} fill="${color}"/>`);
      // Keep the label to the right of the 1× line, so that the line does not cross it.
      const x = Math.max(end, xOf(1)) + 6;
      parts.push(text(x, y + 13, `${formatRatio(ratio)}×`, `fill="${color}" font-weight="600"`));
      y += bar;
    }
    y += gap;
  }
  const line = `M${xOf(1).toFixed(1)} ${top - 6}V${y - 6}`;
  parts.push(`<path d="${line}" stroke="${textColor}" stroke-width="1.5" stroke-dasharray="4 3"/>`);
  parts.push(text(xOf(1), y + 10, "1×: equally fast", 'text-anchor="middle"'));
  const size = `width="${width}" height="${y + bottom}" viewBox="0 0 ${width} ${y + bottom}"`;
  const style = `font-family="system-ui, sans-serif" font-size="13" fill="${textColor}"`;
  const head = `<svg xmlns="http://www.w3.org/2000/svg" role="img" ${size} ${style}>`;
  return [head, `<title>${title}</title>`, ...parts, "</svg>\n"].join("\n");
}
