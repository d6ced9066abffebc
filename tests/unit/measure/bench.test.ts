/** Tests the table and the chart that `bun run measure bench` produces. */
import { expect, test } from "bun:test";
import { drawChart } from "../../../scripts/measure/bench/chart.ts";
import { formatRows, putLoads, type Row, ratioTo } from "../../../scripts/measure/bench/results.ts";
import { usedInLast } from "../../../scripts/measure/bench/server-times.ts";

const turns = (rates: readonly number[], errors = 0) =>
  rates.map((opsPerSecond) => ({
    ops: opsPerSecond,
    opsPerSecond,
    p50Ms: 2,
    p99Ms: 5,
    maxMs: 9,
    errors,
    serverUs: [90, 40, 20],
  }));

const rows: readonly Row[] = [
  { load: putLoads[0]!, own: turns([100, 400, 900]), others: { etcd: turns([50, 400, 100]) } },
  {
    load: putLoads[1]!,
    own: turns([800]),
    libraries: { library: turns([400]) },
    others: { etcd: turns([200]), Valkey: turns([1600], 3) },
  },
];

test("a ratio is the median of the per-round ratios, not the ratio of the medians", () => {
  expect(ratioTo(rows[0]!, "etcd")).toEqual({ median: 2, min: 1, max: 9 });
  expect(ratioTo(rows[0]!, "Valkey")).toBeNull();
});

test("the table compares each client with the other systems, and shows failed requests", () => {
  expect(formatRows(rows).split("\n").slice(2)).toEqual([
    "| put, 1 client, 64 B | rusty-boat | 400 | 2.00 | 5.00 | 90.0 | 30.0 | 2.00 (1.00 to 9.00) |  |",
    "|  | etcd | 100 | 2.00 | 5.00 | 90.0 | 30.0 |  |  |",
    "| put, 64 clients on 1 connection, 64 B | rusty-boat | 800 | 2.00 | 5.00 | 90.0 | 30.0 | 4.00 (4.00 to 4.00) | 0.50 (0.50 to 0.50) |",
    "|  | library | 400 | 2.00 | 5.00 | 90.0 | 30.0 | 2.00 (2.00 to 2.00) | 0.25 (0.25 to 0.25) |",
    "|  | etcd | 200 | 2.00 | 5.00 | 90.0 | 30.0 |  |  |",
    "|  | Valkey | 1,600 | 2.00 | 5.00 | 90.0 | 30.0 |  |  |",
    "",
    "put, 64 clients on 1 connection, 64 B: 3 requests of Valkey failed.",
  ]);
});

test("bar lengths are proportional to the ratios", () => {
  const bars = drawChart(rows, "").matchAll(/<rect [^>]*width="(\d+\.\d)"/g);
  const widths = [...bars].map(([, width]) => Number(width));
  expect(widths.map((width) => ((2 * width) / widths[0]!).toFixed(1))).toEqual([
    "2.0",
    "4.0",
    "0.5",
  ]);
});

test("server CPU time excludes the load generator's warm-up", () => {
  const samples = [
    { at: 0, usedMs: [0, 0] },
    { at: 100, usedMs: [10, 20] },
    { at: 200, usedMs: [30, 100] },
    { at: 300, usedMs: [40, 180] },
  ];
  expect(usedInLast(samples, 150)).toEqual([120, 20]);
  expect(usedInLast(samples, 400)).toEqual([180, 40]);
});
