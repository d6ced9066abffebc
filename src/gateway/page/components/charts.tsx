/** Writes per second and latency over time. Vertical lines are new leaders. A click shows that moment. */
import { useEffect, useRef } from "preact/hooks";
import uPlot from "uplot";
import { formatCount, formatMs, formatTime } from "../format.ts";
import { ratesOf } from "../model/rates.ts";
import { allLeaderships, chosenTime, currentSource, shownStart } from "../state.ts";

const height = 130;
const refreshMs = 1000;

type Line = { readonly label: string; readonly color: string; readonly dash?: number[] };

export function Charts() {
  const end = currentSource().now();
  // Drawing takes more time than everything else on the page.
  const rates = ratesOf(currentSource().recording, {
    start: shownStart.value,
    end: Math.floor(end / refreshMs) * refreshMs,
  });
  const last = <Value,>(values: readonly Value[]): Value | undefined => values.at(-1);
  const perSecond = Math.round(last(rates.writesPerSecond) ?? 0);
  const [median, slow] = perSecond === 0 ? [] : [last(rates.medianMs), last(rates.slowMs)];
  return (
    <section class="panel charts" aria-labelledby="charts-title">
      <header>
        <h2 id="charts-title">Throughput and latency</h2>
      </header>
      <p>
        {formatCount(perSecond, "entry", "entries")} per second
        {median == null ? "" : `, half of them committed within ${formatMs(median)}`}
        {slow == null ? "" : `, 99 % within ${formatMs(slow)}`}
      </p>
      <Chart
        label="Entries per second"
        times={rates.times}
        series={[rates.writesPerSecond]}
        lines={[{ label: "entries per second", color: "--leader" }]}
      />
      <Chart
        label="Latency in ms"
        times={rates.times}
        series={[rates.medianMs, rates.slowMs]}
        lines={[
          { label: "median, ms", color: "--stored" },
          { label: "99 %, ms", color: "--asks", dash: [4, 3] },
        ]}
      />
    </section>
  );
}

/** Of the present theme. */
const colors = new Map<string, string>();

/** The canvas needs the colour itself, not the name of a property that depends on the theme. */
function colorOf(element: HTMLElement, property: string): string {
  const known = colors.get(property);
  if (known !== undefined) return known;
  element.style.color = `var(${property})`;
  const { color } = getComputedStyle(element);
  element.style.color = "";
  colors.set(property, color);
  return color;
}

function Chart(props: {
  readonly label: string;
  readonly times: readonly number[];
  readonly series: readonly (readonly (number | null)[])[];
  readonly lines: readonly Line[];
}) {
  const { times, series, lines, label } = props;
  const element = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot | null>(null);
  useEffect(() => {
    const parent = element.current!;
    const axis = (): uPlot.Axis => ({
      stroke: () => colorOf(parent, "--quiet"),
      grid: { stroke: () => colorOf(parent, "--line"), width: 1 },
      ticks: { show: false },
      font: "11px system-ui",
    });
    const created = new uPlot(
      {
        width: parent.clientWidth,
        height,
        legend: { show: false },
        scales: { x: { time: false }, y: { range: (_, __, max) => [0, Math.max(1, max * 1.1)] } },
        axes: [
          {
            ...axis(),
            size: 24,
            space: 80,
            values: (_, values) => values.map((value) => formatTime(value, 0)),
          },
          { ...axis(), size: 44 },
        ],
        cursor: { points: { show: false }, drag: { x: false, y: false } },
        series: [
          {},
          ...lines.map(({ color, dash = [] }) => ({
            stroke: () => colorOf(parent, color),
            width: 1.5,
            dash,
            points: { show: false },
            spanGaps: true,
          })),
        ],
        hooks: { drawClear: [drawLeaders], ready: [showOnClick] },
      },
      [[], ...lines.map(() => [])],
      parent,
    );
    plot.current = created;
    const observer = new ResizeObserver(() =>
      created.setSize({ width: parent.clientWidth, height }),
    );
    observer.observe(parent);
    const theme = matchMedia("(prefers-color-scheme: dark)");
    const redraw = (): void => {
      colors.clear();
      created.redraw();
    };
    theme.addEventListener("change", redraw);
    return () => {
      theme.removeEventListener("change", redraw);
      observer.disconnect();
      created.destroy();
    };
  }, [lines.length]);
  const key = times.at(-1);
  useEffect(() => {
    plot.current?.setData([times, ...series] as unknown as uPlot.AlignedData);
  }, [key, times.length]);
  return (
    <figure aria-label={label}>
      <figcaption>
        {lines.map((line) => (
          <span key={line.label} style={{ color: `var(${line.color})` }}>
            {line.dash === undefined ? "—" : "- -"} {line.label}
          </span>
        ))}
      </figcaption>
      <div ref={element} style={{ height }} />
    </figure>
  );
}

function drawLeaders(plot: uPlot): void {
  const { ctx, bbox } = plot;
  ctx.save();
  ctx.strokeStyle = colorOf(plot.root, "--quiet");
  ctx.setLineDash([2, 3]);
  for (const time of [...allLeaderships.peek().map(({ from }) => from)]) {
    const x = Math.round(plot.valToPos(time, "x", true));
    if (x < bbox.left || x > bbox.left + bbox.width) continue;
    ctx.beginPath();
    ctx.moveTo(x, bbox.top);
    ctx.lineTo(x, bbox.top + bbox.height);
    ctx.stroke();
  }
  ctx.restore();
}

const showOnClick = (plot: uPlot): void =>
  plot.over.addEventListener("click", () => {
    const { left } = plot.cursor;
    if (left !== undefined && left >= 0) chosenTime.value = plot.posToVal(left, "x");
  });
