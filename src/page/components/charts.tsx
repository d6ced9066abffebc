/**
 * Charts of write throughput and latency over time. Vertical lines mark leader elections. Clicking
 * a chart jumps to that time.
 */
import { useEffect, useRef } from "preact/hooks";
import uPlot from "uplot";
import { formatCount, formatMs, formatTime } from "../format.ts";
import { ratesOf } from "../model/rates.ts";
import { timeRange, timeStepsMs } from "../model/time-axis.ts";
import { jumpTo } from "../playback.ts";
import { allLeaderships, currentSource, shownStart, viewTime } from "../state.ts";

const height = 130;
const refreshMs = 1000;

type Line = {
  readonly label: string;
  readonly color: string;
  readonly dash?: number[];
  /** Draws a dot for each value, so that a value between two gaps is visible. */
  readonly hasDots?: boolean;
};

export function Charts() {
  const end = currentSource().now();
  // Drawing the charts is the most expensive part of rendering the web UI. The end time is rounded
  // down so that the charts are redrawn only once per `refreshMs`.
  const rates = ratesOf(currentSource().recording, {
    start: shownStart.value,
    end: Math.floor(end / refreshMs) * refreshMs,
  });
  const shown = rates.times.findLastIndex((time) => time <= viewTime.value);
  const perSecond = rates.writesPerSecond[shown] ?? null;
  const [median, slow] = perSecond ? [rates.medianMs[shown], rates.slowMs[shown]] : [];
  return (
    <section class="panel charts" aria-labelledby="charts-title">
      <header>
        <h2 id="charts-title">Throughput and latency</h2>
      </header>
      <p>
        {perSecond === null
          ? "Not measured at this time"
          : `${formatCount(Math.round(perSecond), "entry", "entries")} per second`}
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
          { label: "median, ms", color: "--stored", hasDots: true },
          { label: "99 %, ms", color: "--asks", dash: [4, 3], hasDots: true },
        ]}
      />
    </section>
  );
}

/** Cache of the current theme's colors, by CSS custom property name. */
const colors = new Map<string, string>();

/**
 * Resolves a CSS custom property to its color in the current theme. A canvas cannot use CSS
 * variables directly.
 */
function colorOf(element: HTMLElement, property: string): string {
  const known = colors.get(property);
  if (known !== undefined) return known;
  element.style.color = `var(${property})`;
  const { color } = getComputedStyle(element);
  element.style.color = "";
  colors.set(property, color);
  return color;
}

/**
 * Returns an axis width in pixels that fits the longest label. `labels` is null before the chart is
 * first drawn.
 */
const axisWidth = (labels: readonly string[] | null): number =>
  Math.max(44, ...(labels ?? []).map((label) => 12 + 7 * `${label ?? ""}`.length));

export function Chart(props: {
  readonly label: string;
  readonly times: readonly number[];
  readonly series: readonly (readonly (number | null)[])[];
  readonly lines: readonly Line[];
  /**
   * uPlot hooks. The default hooks draw a line at each leader election and jump to the time that
   * the user clicks.
   */
  readonly hooks?: uPlot.Hooks.Arrays;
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
        scales: {
          x: { time: false, range: ({ data }) => timeRange(data[0]) },
          y: { range: (_, __, max) => [0, Math.max(1, max * 1.1)] },
        },
        axes: [
          {
            ...axis(),
            size: 24,
            space: 80,
            incrs: timeStepsMs,
            values: (_, values) => values.map((value) => formatTime(value, 0)),
          },
          { ...axis(), size: (_, labels) => axisWidth(labels) },
        ],
        cursor: { points: { show: false }, drag: { x: false, y: false } },
        series: [
          {},
          ...lines.map(({ color, dash = [], hasDots = false }) => ({
            stroke: () => colorOf(parent, color),
            width: 1.5,
            dash,
            points: { show: hasDots, size: 4, fill: () => colorOf(parent, color) },
          })),
        ],
        hooks: props.hooks ?? { drawClear: [drawLeaders], ready: [showOnClick] },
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
    if (left === undefined || left < 0) return;
    // While the recording is still very short, the time axis extends into the future. Clamp the
    // clicked time to the last sample.
    jumpTo(Math.min(plot.posToVal(left, "x"), plot.data[0].at(-1) ?? 0));
  });
