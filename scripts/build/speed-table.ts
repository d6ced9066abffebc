/** Generates the README's headline results from the tables in docs/reference/performance.md. */
import { must } from "../../src/base/assert.ts";
import { table } from "./reference-pages.ts";

/** The `row` is identified by its first cells. If several rows or columns match, the first is used. */
type Result = { readonly section: string; readonly row: string; readonly peer: string };

const headlines: Readonly<Record<string, Result>> = {
  "puts from one client": { section: "Throughput", row: "put | 1 | 1 | 64 B", peer: "etcd" },
  "puts from 64 separate clients": {
    section: "Throughput",
    row: "put | 64 | 64 | 64 B",
    peer: "etcd",
  },
  "embedded puts from one caller, on Node.js": {
    section: "One call",
    row: "1",
    peer: "SQLite",
  },
  "embedded puts from 64 callers, on Node.js": {
    section: "One call",
    row: "64",
    peer: "SQLite",
  },
  "adding jobs one at a time": {
    section: "Queues",
    row: "one producer that adds one job at a time",
    peer: "BullMQ",
  },
  "running jobs on 8 workers": {
    section: "Queues",
    row: "8 workers with separate connections",
    peer: "BullMQ",
  },
  "a full cache of 10 kB values, 90 % reads, 64 callers": {
    section: "Caches and messages",
    row: "cache, nine hits for each put | 64",
    peer: "Valkey",
  },
  "messages of 200 B, 64 publishers": {
    section: "Caches and messages",
    row: "messages of 200 B | 64",
    peer: "Valkey",
  },
};

/** Turns a cell such as `1.71 (1.39–2.01)` into `1.39 to 2.01 × etcd`. */
function formatResult(performance: string, { section, row, peer }: Result): string {
  const text = performance.split("\n## ").find((part) => part.startsWith(`${section}\n`)) ?? "";
  const [head = "", ...rows] = text.match(/^\|.*/gm) ?? [];
  const column = head
    .split("|")
    .findIndex((title) => [`× ${peer}`, "ratio"].includes(title.trim()));
  const cell = rows.find((line) => line.startsWith(`| ${row} |`))?.split("|")[column] ?? "";
  const [, low, high] = must(
    /\(([\d.]+)–([\d.]+)\)/.exec(cell),
    `"${section}" in docs/reference/performance.md has no range for "${row}" and ${peer}`,
  );
  return `${low} to ${high} × ${peer}`;
}

export const speedTable = (performance: string): string =>
  table(
    ["workload", "throughput"],
    Object.entries(headlines).map(([name, result]) => [name, formatResult(performance, result)]),
  );
