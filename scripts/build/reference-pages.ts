/**
 * Generates the command and metric reference pages, as blocks of Markdown, from the same
 * definitions that the executable uses.
 */
import type { ArgDef, ArgsDef } from "citty";
import { noRevision } from "../../src/base/ids.ts";
import { placeholder, usageLine } from "../../src/cli/args/syntax-errors.ts";
import { globalArgs, type NamedCommand, named } from "../../src/cli/command.ts";
import { rootCommand } from "../../src/cli/commands/root.ts";
import { formatBackupMetrics, metrics } from "../../src/client/status/metrics.ts";
import { queueMetricTable } from "../../src/library/monitoring/queue-metrics.ts";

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

/** Returns a row for each argument, with its syntax and its description, including any default. */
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

const argumentList = (rows: readonly Row[]): readonly string[] =>
  rows.length === 0 ? [] : [rows.map((row) => `- ${row.join(": ")}`).join("\n")];

/** One command's section of the page. `rows` omits the arguments inherited from parent commands. */
type Section = { readonly command: NamedCommand; readonly rows: readonly Row[] };

const hasRow = (rows: readonly Row[], row: Row): boolean =>
  rows.some((other) => Bun.deepEquals(other, row));

async function sectionsBelow(group: NamedCommand, inherited: readonly Row[]): Promise<Section[]> {
  const sections: Section[] = [];
  for (const [name, load] of Object.entries(group.commands ?? {})) {
    const command = named(`${group.name} ${name}`, await load());
    const { rest } = command;
    const rows = [
      ...argumentRows(command.args),
      ...(rest === null ? [] : [[code(`${rest.name.toUpperCase()}…`), rest.description]]),
    ].filter((row) => !hasRow(inherited, row));
    sections.push({ command, rows }, ...(await sectionsBelow(command, [...inherited, ...rows])));
  }
  return sections;
}

const headingOf = ({ name }: NamedCommand): string => name.replace(/^\S+ /, "");

/**
 * Renders a command's section. A flag is described under the first command that accepts it, and
 * later commands link to that description.
 */
function describeSection(section: Section, all: readonly Section[]): readonly string[] {
  const { command, rows } = section;
  const byOwner = Map.groupBy(rows, (row) =>
    row[0]!.startsWith("`--") ? all.find((other) => hasRow(other.rows, row))! : section,
  );
  const links = [...byOwner].flatMap(([owner, shared]) => {
    if (owner === section) return [];
    const heading = headingOf(owner.command);
    const flags = shared.map(([syntax]) => syntax!.replace(/ .*/, "`")).join(", ");
    return `- ${flags}: as for [${heading}](#${heading.replaceAll(" ", "-")})`;
  });
  const own = argumentList(byOwner.get(section) ?? []);
  return [
    `${headingOf(command).includes(" ") ? "###" : "##"} ${headingOf(command)}`,
    command.description,
    `    ${usageLine(command, [])}`,
    ...(rows.length === 0 ? [] : [[...own, ...links].join("\n")]),
  ];
}

export async function commandsPage(): Promise<readonly string[]> {
  const sections = await sectionsBelow(rootCommand, []);
  return [
    "# Commands",
    "All commands, from their definitions (`bun run build reference`). A subcommand also takes the flags of its group. [The command line](cli.md) describes variables, output and exit codes.",
    "Every command has these flags:",
    ...argumentList(argumentRows(globalArgs)),
    ...sections.flatMap((section) => describeSection(section, sections)),
  ];
}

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
      queueMetricTable.map(({ name, type = "gauge", help }) => [code(name), type, help]),
    ),
    "## Backup",
    "[`cluster backup --follow --metrics HOST:PORT`](backups.md#watching-a-backup) serves these. An embedded node with `backup` has the first two.",
    table(
      ["metric", "type", "meaning"],
      [...backup].map(([, name = "", help = "", type = ""]) => [code(name), type, help]),
    ),
  ];
}
