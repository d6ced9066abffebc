/** Generates the table of the source's parts, with their sizes, for docs/internals/architecture.md. */
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { must } from "../../src/base/assert.ts";
import { root } from "../shared/programs.ts";
import { table } from "./reference-pages.ts";

type Part = {
  readonly name: string;
  /** Paths below src/. A file belongs to the part with the longest path that matches. */
  readonly paths: readonly string[];
  readonly entryPoint: string;
};

const parts: readonly Part[] = [
  { name: "[Raft](consensus.md)", paths: ["raft/"], entryPoint: "raft/state.ts" },
  {
    name: "[Server](server.md)",
    paths: ["machine/", "protocol/", "storage/", "replica/", "node/"],
    entryPoint: "replica/replica.ts",
  },
  {
    name: "[Store](store.md)",
    paths: ["operations/", "store/", "upgrade/"],
    entryPoint: "store/store.ts",
  },
  {
    name: "[Client](client.md)",
    paths: ["client/", "diagnostics/", "connection/"],
    entryPoint: "client/client-core.ts",
  },
  {
    name: "[Library](library.md)",
    paths: [
      "library/",
      "adapters/",
      "embedded",
      "simulator/",
      "index.ts",
      "internal.ts",
      "testing.ts",
    ],
    entryPoint: "library/boat.ts",
  },
  {
    name: "[Queues](queues.md)",
    paths: ["library/queue/", "operations/queues/", "store/queues/"],
    entryPoint: "library/queue/queue.ts",
  },
  { name: "[Backups](backups.md)", paths: ["backup/"], entryPoint: "backup/backup.ts" },
  { name: "Gateways", paths: ["gateway/"], entryPoint: "gateway/server.ts" },
  { name: "Web UI", paths: ["page/"], entryPoint: "page/live.tsx" },
  {
    name: "Command line",
    paths: ["cli/", "devcluster/", "main.ts", "launcher.ts"],
    entryPoint: "cli/commands/root.ts",
  },
  { name: "Shared tools", paths: ["base/", "platform/"], entryPoint: "base/ids.ts" },
];

const owners = parts
  .flatMap((part) => part.paths.map((path) => ({ part, path })))
  .sort((a, b) => b.path.length - a.path.length);

function countLines(): ReadonlyMap<Part, number> {
  const lines = new Map<Part, number>();
  for (const found of globSync("**/*.{ts,tsx,js,css}", { cwd: join(root, "src") })) {
    const file = found.replaceAll("\\", "/");
    const owner = owners.find(({ path }) => file.startsWith(path));
    const { part } = must(owner, `src/${file} belongs to a part`);
    const count = readFileSync(join(root, "src", file), "utf8").split("\n").length - 1;
    lines.set(part, (lines.get(part) ?? 0) + count);
  }
  return lines;
}

const lines = countLines();

/** The sizes are rounded to thousands, so that an ordinary change leaves the table as it is. */
export const partTable: string = table(
  ["part", "lines", "folders", "entry point"],
  parts.map((part) => [
    part.name,
    `${Math.round(lines.get(part)! / 1000)},000`,
    part.paths
      .filter((path) => !path.endsWith(".ts"))
      .map((path) => `\`${path.replace(/\/?$/, "/")}\``)
      .join(", "),
    `[\`${part.entryPoint}\`](../../src/${part.entryPoint})`,
  ]),
);
