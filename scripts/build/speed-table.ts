/** Generates the README's headline results from the tables in docs/reference/performance.md. */
import { must } from "../../src/base/assert.ts";
import { table } from "./reference-pages.ts";

/** The `row` is identified by its first cells. If several rows or columns match, the first is used. */
type Result = { readonly section: string; readonly row: string; readonly peers: readonly string[] };

const besideValkey = (row: string): Result => ({
  section: "Caches and messages",
  row,
  peers: ["durable Valkey", "volatile Valkey"],
});

const headlines: Readonly<Record<string, Result>> = {
  "puts from one client": { section: "Throughput", row: "put | 1 | 1 | 64 B", peers: ["etcd"] },
  "puts from 64 separate clients": {
    section: "Throughput",
    row: "put | 64 | 64 | 64 B",
    peers: ["etcd"],
  },
  "embedded puts from one caller, on Node.js": {
    section: "One call",
    row: "1",
    peers: ["SQLite"],
  },
  "embedded puts from 64 callers, on Node.js": {
    section: "One call",
    row: "64",
    peers: ["SQLite"],
  },
  "adding jobs one at a time": {
    section: "Queues",
    row: "one producer that adds one job at a time",
    peers: ["BullMQ"],
  },
  "running jobs on 8 workers": {
    section: "Queues",
    row: "8 workers with separate connections",
    peers: ["BullMQ"],
  },
  "cache hits of 10 kB, 64 callers": besideValkey("cache, hits | 64"),
  "a full cache of 10 kB values, 90 % reads, 64 callers": besideValkey(
    "cache, nine hits for each put | 64",
  ),
  "messages of 200 B, 64 publishers": besideValkey("messages of 200 B | 64"),
};

/** Turns a cell such as `1.71 (1.39–2.01)` into `1.39 to 2.01 × etcd`. */
function formatResult(performance: string, { section, row }: Result, peer: string): string {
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
    Object.entries(headlines).map(([name, result]) => [
      name,
      result.peers.map((peer) => formatResult(performance, result, peer)).join(", "),
    ]),
  );
