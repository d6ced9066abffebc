/** The loads of `bun run measure bench`, and the table of their results. */
import { type Load, usualLoad } from "../../shared/cluster.ts";
import { median, type Summary, summary } from "../statistics.ts";
import type { Figures } from "../systems.ts";
import { bytes, counted, markdownTable, number } from "../table.ts";

export type NamedLoad = Required<Load> & {
  readonly name: string;
  /** The ratios to reach at an MTU of 1500, by the name of the other system. */
  readonly targets: Readonly<Record<string, number>>;
};

function named(parts: Partial<Load>, targets: NamedLoad["targets"] = {}): NamedLoad {
  const load = { ...usualLoad, connections: 1, ...parts };
  const { mix, clients, connections, valueBytes } = load;
  const sharing = clients === 1 ? "" : ` on ${counted(connections, "connection")}`;
  const name = `${mix}, ${counted(clients, "client")}${sharing}, ${bytes(valueBytes)}`;
  return { ...load, name, targets };
}

export const putLoads: readonly NamedLoad[] = [
  named({ clients: 1 }, { etcd: 1.6 }),
  named({}, { etcd: 7, Valkey: 2.5 }),
  named({ connections: 64 }, { etcd: 4, Valkey: 1 }),
  named({ clients: 256, valueBytes: 1024 }, { etcd: 6, Valkey: 1.5 }),
  named({ clients: 16, connections: 16, valueBytes: 64 << 10 }, { etcd: 2, Valkey: 1 }),
];

export const getLoads: readonly NamedLoad[] = [
  named({ mix: "get" }),
  named({ mix: "get", connections: 64 }),
];

export type Row = {
  readonly load: NamedLoad;
  /** The figures of each turn. */
  readonly own: readonly Figures[];
  /** The same for each other system that can run the load. */
  readonly others: Readonly<Record<string, readonly Figures[]>>;
};

/** Each ratio is that of one turn, because the speed of a machine changes between turns. */
export function ratioTo({ own, others }: Row, other: string): Summary | null {
  const ratios = others[other]?.map((one, turn) => own[turn]!.opsPerSecond / one.opsPerSecond);
  return ratios === undefined ? null : summary(ratios);
}

export const formatRatio = (ratio: number): string =>
  Number.isFinite(ratio) ? ratio.toFixed(ratio < 10 ? 2 : 1) : "-";

export const othersIn = (rows: readonly Row[]): readonly string[] => [
  ...new Set(rows.flatMap(({ others }) => Object.keys(others))),
];

const rateOf = (turns: readonly Figures[]): string =>
  number(median(turns.map(({ opsPerSecond }) => opsPerSecond)));

function comparisonCells(row: Row, other: string, hasTargets: boolean): readonly string[] {
  const ratio = ratioTo(row, other);
  if (ratio === null) return hasTargets ? ["", "", ""] : ["", ""];
  const range = `${formatRatio(ratio.min)} to ${formatRatio(ratio.max)}`;
  const cells = [rateOf(row.others[other]!), `${formatRatio(ratio.median)} (${range})`];
  if (!hasTargets) return cells;
  const target = row.load.targets[other];
  if (target === undefined) return [...cells, ""];
  return [...cells, `${target}${ratio.median >= target ? "" : ", missed"}`];
}

/** The table, and a line for each system whose requests have failed. */
export function formatRows(rows: readonly Row[], { showsTargets = false } = {}): string {
  const others = othersIn(rows);
  const hasTargets = (other: string): boolean =>
    showsTargets && rows.some(({ load }) => other in load.targets);
  const heads = others.flatMap((other) => [
    ...[`${other}, ops/s`, `× ${other}:`],
    ...(hasTargets(other) ? ["target:"] : []),
  ]);
  const table = markdownTable(
    ["load:", "ops/s", "p50 ms", ...heads],
    rows.map((row) => [
      row.load.name,
      rateOf(row.own),
      number(median(row.own.map(({ p50Ms }) => p50Ms ?? Number.NaN))),
      ...others.flatMap((other) => comparisonCells(row, other, hasTargets(other))),
    ]),
  );
  const failures = rows.flatMap((row) =>
    Object.entries({ "rusty-boat": row.own, ...row.others }).flatMap(([name, turns]) => {
      const errors = turns.reduce((sum, turn) => sum + turn.errors, 0);
      return errors === 0
        ? []
        : [`${row.load.name}: ${counted(errors, "request")} of ${name} failed.`];
    }),
  );
  return [table, ...failures].join("\n\n");
}
