/** The reference pages on commands and metrics, as blocks of Markdown, from the definitions that the program uses. */
import type { ArgDef, ArgsDef } from "citty";
import { noRevision } from "../../src/base/ids.ts";
import { placeholder, usageLine } from "../../src/cli/args/syntax-errors.ts";
import { targetArgs } from "../../src/cli/args/target.ts";
import { globalArgs, type NamedCommand, named } from "../../src/cli/command.ts";
import { rootCommand } from "../../src/cli/commands/root.ts";
import { formatBackupMetrics, metrics } from "../../src/client/metrics.ts";
import { queueGauges } from "../../src/library/monitoring/queue-metrics.ts";

type Row = readonly string[];

const table = (head: Row, rows: readonly Row[]): string =>
  [head, head.map(() => "---"), ...rows]
    .map((cells) => `| ${cells.map((cell) => cell.replaceAll("|", "\\|")).join(" | ")} |`)
    .join("\n");

const code = (text: string): string => `\`${text}\``;

function syntaxOf(name: string, definition: ArgDef): string {
  if (definition.type === "positional") return name.toUpperCase();
  if (definition.type === "enum") return `--${name} ${definition.options?.join("|")}`;
  return definition.type === "boolean" ? `--${name}` : `--${name} ${placeholder(name, definition)}`;
}

const argumentRows = (args: ArgsDef): readonly Row[] =>
  Object.entries(args).flatMap(([name, definition]) => {
    const { description = "", default: value } = definition;
    const negative = definition.type === "boolean" ? definition.negativeDescription : undefined;
    const meaning =
      value === undefined ? description : `${description} (default: ${code(`${value}`)})`;
    return [
      [code(syntaxOf(name, definition)), meaning],
      ...(negative === undefined ? [] : [[code(`--no-${name}`), negative]]),
    ];
  });

const argumentTable = (rows: readonly Row[]): readonly string[] =>
  rows.length === 0 ? [] : [table(["argument", "meaning"], rows)];

const isAmong = (rows: readonly Row[], row: Row): boolean =>
  rows.some((other) => Bun.deepEquals(other, row));

const connectionRows = argumentRows(targetArgs);

/** Many commands have the connection flags, so the page lists those once. */
function describeArguments(rows: readonly Row[]): readonly string[] {
  if (!connectionRows.every((row) => isAmong(rows, row))) return argumentTable(rows);
  const ownRows = rows.filter((row) => !isAmong(connectionRows, row));
  return ["It takes the [connection flags](#connection-flags).", ...argumentTable(ownRows)];
}

/** `shared` are the rows that a group above the command has listed. */
async function describeCommand(command: NamedCommand, shared: readonly Row[]): Promise<string[]> {
  const [, ...words] = command.name.split(" ");
  const { rest } = command;
  const rows = [
    ...argumentRows(command.args),
    ...(rest === null ? [] : [[code(`${rest.name.toUpperCase()}…`), rest.description]]),
  ].filter((row) => !isAmong(shared, row));
  const blocks = [
    `${words.length === 1 ? "##" : "###"} ${words.join(" ")}`,
    command.description,
    `    ${usageLine(command, ["[FLAGS]"])}`,
    ...describeArguments(rows),
  ];
  return [...blocks, ...(await describeSubcommands(command, [...shared, ...rows]))];
}

async function describeSubcommands(group: NamedCommand, shared: readonly Row[]): Promise<string[]> {
  const blocks: string[] = [];
  for (const [name, load] of Object.entries(group.commands ?? {}))
    blocks.push(...(await describeCommand(named(`${group.name} ${name}`, await load()), shared)));
  return blocks;
}

export const commandsPage = async (): Promise<readonly string[]> => [
  "# Commands",
  "All commands, from their definitions (`bun run build reference`). A subcommand also takes the flags of its group. [The command line](cli.md) describes variables, output and exit codes.",
  "Every command has these flags:",
  ...argumentTable(argumentRows(globalArgs)),
  "## Connection flags",
  ...argumentTable(connectionRows),
  ...(await describeSubcommands(rootCommand, [])),
];

export function metricsPage(): readonly string[] {
  const status = {
    lagMs: 0,
    revision: noRevision,
    lastFullMs: 0,
    fullCopies: 0,
    gaps: 0,
    failures: 0,
  };
  const backup = formatBackupMetrics(status).matchAll(/# HELP (\S+) (.*)\n# TYPE \S+ (\w+)/g);
  return [
    "# Metrics",
    "All metrics for Prometheus, from their definitions (`bun run build reference`).",
    "## Nodes",
    "The [HTTP server](http.md#scraping-metrics) has them at `/metrics`, and an [embedded node](embedded.md#metrics-and-health) in `boat.metrics()`. Where etcd has a metric with the same meaning, it exists under that name too, so that [most of etcd's alerts](etcd-api.md#alerts) work.",
    table(
      ["metric", "type", "meaning", "also as"],
      metrics.map(({ names: [name = "", ...others], type, help }) => [
        ...[code(name), type, help],
        others.map(code).join(", "),
      ]),
    ),
    "## Queues",
    "The same server reads these from the store, so every server of a cluster reports the same values: use `max by (queue, state)`.",
    table(
      ["metric", "type", "meaning"],
      queueGauges.map(({ name, help }) => [code(name), "gauge", help]),
    ),
    "## Backup",
    "[`cluster backup --follow --metrics HOST:PORT`](backups.md#watching-a-backup) serves these. An embedded node with `backup` has the first two.",
    table(
      ["metric", "type", "meaning"],
      [...backup].map(([, name = "", help = "", type = ""]) => [code(name), type, help]),
    ),
  ];
}
