/** The table and the chart of `bun run measure bench`. */
import { expect, test } from "bun:test";
import { drawChart } from "../../../scripts/measure/bench/chart.ts";
import { formatRows, putLoads, type Row, ratioTo } from "../../../scripts/measure/bench/results.ts";

const turns = (rates: readonly number[], errors = 0) =>
  rates.map((opsPerSecond) => ({ ops: opsPerSecond, opsPerSecond, p50Ms: 2, maxMs: 9, errors }));

const rows: readonly Row[] = [
  { load: putLoads[0]!, own: turns([100, 400, 900]), others: { etcd: turns([50, 400, 100]) } },
  {
    load: putLoads[1]!,
    own: turns([800]),
    others: { etcd: turns([200]), Valkey: turns([1600], 3) },
  },
];

test("a ratio is the median of the ratios of the turns, not the ratio of the medians", () => {
  expect(ratioTo(rows[0]!, "etcd")).toEqual({ median: 2, min: 1, max: 9 });
  expect(ratioTo(rows[0]!, "Valkey")).toBeNull();
});

test("the table shows missed targets and failed requests", () => {
  expect(formatRows(rows, { showsTargets: true }).split("\n").slice(2)).toEqual([
    "| put, 1 client, 64 B | 400 | 2.00 | 100 | 2.00 (1.00 to 9.00) | 1.6 |  |  |  |",
    "| put, 64 clients on 1 connection, 64 B | 800 | 2.00 | 200 | 4.00 (4.00 to 4.00) | 7, missed | 1,600 | 0.50 (0.50 to 0.50) | 2.5, missed |",
    "",
    "put, 64 clients on 1 connection, 64 B: 3 requests of Valkey failed.",
  ]);
});

test("the lengths of the bars are proportional to the ratios", () => {
  const bars = drawChart(rows, "").matchAll(/<rect [^>]*width="(\d+\.\d)"/g);
  const widths = [...bars].map(([, width]) => Number(width));
  expect(widths.map((width) => ((2 * width) / widths[0]!).toFixed(1))).toEqual([
    "2.0",
    "4.0",
    "0.5",
  ]);
});
