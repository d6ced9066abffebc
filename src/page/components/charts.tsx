/**
 * Charts of write throughput and latency over time. Vertical lines mark leader elections. Clicking
 * a chart jumps to that time.
 */
import { useEffect, useRef } from "preact/hooks";
import uPlot from "uplot";
import { type Durations, durationBucketsMs } from "../../protocol/activity.ts";
import { formatCount, formatMs, formatTime } from "../format.ts";
import { lastAt, type Recording } from "../model/recording.ts";
import { timeRange, timeStepsMs } from "../model/time-axis.ts";
import { allLeaderships, chosenTime, currentSource, shownStart } from "../state.ts";

const height = 130;
const refreshMs = 1000;

type Line = { readonly label: string; readonly color: string; readonly dash?: number[] };

export function Charts() {
  const end = currentSource().now();
  // Drawing the charts is the most expensive part of rendering the web UI. The end time is rounded
  // down so that the charts are redrawn only once per `refreshMs`.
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
          ...lines.map(({ color, dash = [] }) => ({
            stroke: () => colorOf(parent, color),
            width: 1.5,
            dash,
            points: { show: false },
            spanGaps: true,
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
    chosenTime.value = Math.min(plot.posToVal(left, "x"), plot.data[0].at(-1) ?? 0);
  });

type Rates = {
  readonly times: readonly number[];
  readonly writesPerSecond: readonly number[];
  /** Median latency in each interval, or null for an interval without measurements. */
  readonly medianMs: readonly (number | null)[];
  readonly slowMs: readonly (number | null)[];
};

const intervalsMax = 120;
/** Shortest interval between two points on a chart. Nodes only report latencies twice a second. */
const intervalMsMin = 1000;

/** Computes write throughput and latency over time from the samples in the recording. */
function ratesOf(
  recording: Recording,
  { start, end }: { readonly start: number; readonly end: number },
): Rates {
  const recordedMs = Math.max(0, end - start);
  const intervalMs = Math.max(intervalMsMin, recordedMs / intervalsMax);
  const count = Math.floor(recordedMs / intervalMs);
  const times = Array.from({ length: count + 1 }, (_, at) => end - (count - at) * intervalMs);
  const commits = times.map((time) =>
    Math.max(0, ...recording.nodes.map(({ progress }) => lastAt(progress, time)?.commit ?? 0)),
  );
  const latencies = times.map((time, at) =>
    at === 0 ? [] : commitsBetween(recording, times[at - 1]!, time),
  );
  return {
    times,
    writesPerSecond: commits.map((commit, at) =>
      at === 0 ? 0 : (1000 * Math.max(0, commit - commits[at - 1]!)) / intervalMs,
    ),
    medianMs: latencies.map((counts) => percentile(counts, 0.5)),
    slowMs: latencies.map((counts) => percentile(counts, 0.99)),
  };
}

/**
 * Returns a histogram of the commit latencies measured between `from` and `to`, summed over all
 * nodes.
 */
function commitsBetween(recording: Recording, from: number, to: number): readonly number[] {
  const sum = new Array<number>(durationBucketsMs.length + 1).fill(0);
  for (const { messages } of recording.tracks.values()) {
    const [before, after] = [from, to].map(
      (time) => lastAt(messages, time)?.activity?.durations.commit,
    );
    if (after === undefined || after === before) continue;
    const isRestarted = before !== undefined && total(before) > total(after);
    for (const [bucket, count] of after.counts.entries())
      sum[bucket]! += count - (isRestarted ? 0 : (before?.counts[bucket] ?? 0));
  }
  return sum;
}

const total = ({ counts }: Durations): number => counts.reduce((sum, count) => sum + count, 0);

/**
 * Returns the upper bound of the histogram bucket that contains the percentile, or null if the
 * histogram is empty.
 */
function percentile(counts: readonly number[], share: number): number | null {
  const all = counts.reduce((sum, count) => sum + count, 0);
  if (all === 0) return null;
  let seen = 0;
  const bucket = counts.findIndex((count) => {
    seen += count;
    return seen >= share * all;
  });
  return durationBucketsMs[bucket] ?? durationBucketsMs.at(-1)!;
}
