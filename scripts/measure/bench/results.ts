/** Defines the workloads for `bun run measure bench` and formats the results table. */
import { type Load, usualLoad } from "../../shared/cluster.ts";
import { median, type Summary, summary } from "../statistics.ts";
import type { Figures } from "../systems.ts";
import { bytes, counted, markdownTable, number } from "../table.ts";

export type NamedLoad = Required<Load> & { readonly name: string };

function named(parts: Partial<Load>): NamedLoad {
  const load = { ...usualLoad, connections: 1, ...parts };
  const { mix, clients, connections, valueBytes } = load;
  const sharing = clients === 1 ? "" : ` on ${counted(connections, "connection")}`;
  const name = `${mix}, ${counted(clients, "client")}${sharing}, ${bytes(valueBytes)}`;
  return { ...load, name };
}

export const putLoads: readonly NamedLoad[] = [
  named({ clients: 1 }),
  named({}),
  named({ connections: 64 }),
  named({ clients: 256, valueBytes: 1024 }),
  named({ clients: 16, connections: 16, valueBytes: 64 << 10 }),
];

export const getLoads: readonly NamedLoad[] = [
  named({ mix: "get", clients: 1 }),
  named({ mix: "get" }),
  named({ mix: "get", connections: 64 }),
];

/**
 * The results of one round. `serverUs` is each server's CPU time per request, busiest server first.
 */
export type Turn = Figures & { readonly serverUs: readonly number[] };

export type Row = {
  readonly load: NamedLoad;
  /** rusty-boat's results, one per round. */
  readonly own: readonly Turn[];
  /** The per-round results of every other system that can run this workload. */
  readonly others: Readonly<Record<string, readonly Turn[]>>;
  /** The per-round results of the library on each runtime, running against the same nodes. */
  readonly libraries?: Readonly<Record<string, readonly Turn[]>>;
};

/**
 * Summarizes our throughput relative to `other`, or returns null if `other` did not run. Ratios are
 * computed within each round, because the machine's speed varies between rounds.
 */
export function ratioTo({ own, others }: Row, other: string): Summary | null {
  const ratios = others[other]?.map((one, turn) => own[turn]!.opsPerSecond / one.opsPerSecond);
  return ratios === undefined ? null : summary(ratios);
}

export const formatRatio = (ratio: number): string =>
  Number.isFinite(ratio) ? ratio.toFixed(ratio < 10 ? 2 : 1) : "-";

export const othersIn = (rows: readonly Row[]): readonly string[] => [
  ...new Set(rows.flatMap(({ others }) => Object.keys(others))),
];

const medianOf = (turns: readonly Turn[], figure: (turn: Turn) => number | null | undefined) =>
  number(median(turns.map((turn) => figure(turn) ?? Number.NaN)));

function ratioCell(row: Row, other: string): string {
  const ratio = ratioTo(row, other);
  if (ratio === null) return "";
  return `${formatRatio(ratio.median)} (${formatRatio(ratio.min)} to ${formatRatio(ratio.max)})`;
}

const cellsOf = (turns: readonly Turn[]): readonly string[] => [
  medianOf(turns, ({ opsPerSecond }) => opsPerSecond),
  medianOf(turns, ({ p50Ms }) => p50Ms),
  medianOf(turns, ({ p99Ms }) => p99Ms),
  medianOf(turns, ({ serverUs }) => serverUs[0]),
  medianOf(turns, ({ serverUs }) => median(serverUs.slice(1))),
];

/**
 * Formats a table with one line per client and system, followed by a note for each client or system
 * that had failed requests.
 */
export function formatRows(rows: readonly Row[]): string {
  const others = othersIn(rows);
  const linesOf = (row: Row): string[][] =>
    [
      ...Object.entries({ "rusty-boat": row.own, ...row.libraries }).map(([name, own]) => [
        ...[name, ...cellsOf(own)],
        ...others.map((other) => ratioCell({ ...row, own }, other)),
      ]),
      ...Object.entries(row.others).map(([name, turns]) => [
        ...[name, ...cellsOf(turns)],
        ...others.map(() => ""),
      ]),
    ].map((cells, at) => [at === 0 ? row.load.name : "", ...cells]);
  const table = markdownTable(
    [
      ...["load:", "system:", "ops/s", "p50 ms", "p99 ms", "leader µs", "follower µs"],
      ...others.map((other) => `× ${other}:`),
    ],
    rows.flatMap(linesOf),
  );
  const failures = rows.flatMap((row) =>
    Object.entries({ "rusty-boat": row.own, ...row.libraries, ...row.others }).flatMap(
      ([name, turns]) => {
        const errors = turns.reduce((sum, turn) => sum + turn.errors, 0);
        return errors === 0
          ? []
          : [`${row.load.name}: ${counted(errors, "request")} of ${name} failed.`];
      },
    ),
  );
  return [table, ...failures].join("\n\n");
}
