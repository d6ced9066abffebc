/** Formats a command's help text from the same definitions that the parser uses. */
import type { ArgDef } from "citty";
import { aliases, environmentVariable, hasEnvironmentVariable } from "../args/parse-args.ts";
import { placeholder, usageLine } from "../args/syntax-errors.ts";
import { targetArgs } from "../args/target.ts";
import { type Command, flagsOf, globalArgs, type NamedCommand } from "../command.ts";
import { wrapWords } from "./layout.ts";
import type { Colors } from "./output.ts";

type Row = readonly [left: string, right: string];

/**
 * The colors and line width for help text. If neither stdout nor stderr is a terminal and `COLUMNS`
 * is not set, `columns` is infinite. Each flag then stays on the same line as its description, so
 * `grep` prints both.
 */
type Layout = { readonly colors: Colors; readonly columns: number };

const indent = "  ";
/** The indentation of a description that is printed below its name. */
const hangingIndent = "      ";
/** The maximum width of the name column, as a fraction of the line width. */
const nameShareMax = 0.4;
/**
 * The maximum width of the name column, in characters. This cap applies even if the line width is
 * unlimited.
 */
const nameColumnsMax = 60;

export async function formatHelp(command: NamedCommand, layout: Layout): Promise<string> {
  const paragraph = (text: string): string => wrapWords(text.split(" "), layout.columns).join("\n");
  const tasks = await commandSections(command);
  const commandRows = tasks.flatMap(({ rows }) => rows);
  const flags = flagsOf(command.args);
  const sections = [
    paragraph(command.description),
    section(layout, "Usage", [[usageLine(command, ["[FLAGS]"]), ""]]),
    ...tasks.map(({ title, rows }) => section(layout, title, rows, commandRows)),
    section(layout, "Arguments", argumentRows(command)),
    section(
      layout,
      "Flags",
      flagRows(
        command,
        flags.filter((flag) => !selectsCluster(flag)),
      ),
    ),
    section(layout, "Examples", Object.entries(command.examples)),
    section(
      layout,
      "Flags that select the cluster",
      flagRows(command, flags.filter(selectsCluster)),
    ),
    command.name.includes(" ")
      ? paragraph("Global flags: --json --sexpr --data --color (see rusty-boat --help)")
      : section(layout, "Global flags", flagRows(command, flagsOf(globalArgs))),
    command.commands === null
      ? ""
      : paragraph(`For help on a command, run: ${command.name} COMMAND --help`),
  ];
  return sections.filter((text) => text !== "").join("\n\n");
}

type Flag = readonly [name: string, definition: ArgDef];

const selectsCluster = ([, definition]: Flag): boolean =>
  Object.values<ArgDef>(targetArgs).includes(definition);

/**
 * Formats a titled section with a column of names and a column of descriptions. The width of the
 * name column is computed from `aligned`, so that several sections can line up. If a name is too
 * long, its description starts on the next line.
 */
function section(
  { colors, columns }: Layout,
  title: string,
  rows: readonly Row[],
  aligned = rows,
): string {
  if (rows.length === 0) return "";
  const widthMax = Math.min(nameColumnsMax, columns * nameShareMax);
  const fitting = aligned.filter(([left]) => left.length <= widthMax);
  const isStacked = 2 * fitting.length <= aligned.length;
  const width = isStacked ? 0 : Math.max(...fitting.map(([left]) => left.length));
  const margin = isStacked ? hangingIndent : " ".repeat(width + 2 * indent.length);
  const lines = rows.flatMap(([left, right]) => {
    const names = wrapCommand(left, columns).map((line) =>
      title === "Usage" ? line : colors.cyan(line),
    );
    const description = right === "" ? [] : wrapWords(right.split(" "), columns - margin.length);
    if (left.length <= width && right !== "")
      names[0] += `${" ".repeat(width - left.length)}${indent}${description.shift()}`;
    return [...names.map((line) => indent + line), ...description.map((line) => margin + line)];
  });
  return [colors.bold(title), ...lines].join("\n");
}

/**
 * Wraps an example command with backslash continuations, so that the command is still valid in a
 * shell. A line never ends inside quotes or between a flag and its value.
 */
function wrapCommand(text: string, columns: number): string[] {
  if (indent.length + text.length <= columns || !text.includes("rusty-boat ")) return [text];
  const words = text.match(/(?:--[\w-]+ (?!-))?(?:'[^']*'|"[^"]*"|\S)+/g) ?? [];
  const continuation = " \\";
  return wrapWords(words, columns - 2 * indent.length - continuation.length).map(
    (line, at, all) =>
      `${at === 0 ? "" : indent}${line}${at === all.length - 1 ? "" : continuation}`,
  );
}

async function commandSections({ tasks, commands }: Command) {
  const titled =
    tasks === undefined
      ? [["Commands", commands ?? {}] as const]
      : Object.entries(tasks).map(([task, some]) => [`Commands to ${task}`, some] as const);
  const sections: { readonly title: string; readonly rows: readonly Row[] }[] = [];
  for (const [title, loaders] of titled) {
    const rows: Row[] = [];
    for (const [name, load] of Object.entries(loaders))
      rows.push([name, (await load()).description]);
    sections.push({ title, rows });
  }
  return sections;
}

function argumentRows(command: Command): Row[] {
  const rows: Row[] = [];
  for (const [name, definition] of Object.entries(command.args)) {
    if (definition.type !== "positional") continue;
    rows.push([name.toUpperCase(), describeArgument(definition, [])]);
  }
  if (command.rest !== null)
    rows.push([`${command.rest.name.toUpperCase()}…`, command.rest.description]);
  return rows;
}

function flagRows(command: Command, flags: readonly Flag[]): Row[] {
  const rows: Row[] = [];
  for (const [name, definition] of flags) {
    const short = aliases(definition).map((alias) => `-${alias}, `);
    const notes = hasEnvironmentVariable(command, name) ? [environmentVariable(name)] : [];
    rows.push([
      `${short.join("")}--${name}${valueHint(name, definition)}`,
      describeArgument(definition, notes),
    ]);
    if (definition.type === "boolean" && definition.negativeDescription !== undefined) {
      rows.push([`--no-${name}`, definition.negativeDescription]);
    }
  }
  return rows;
}

function valueHint(name: string, definition: ArgDef): string {
  if (definition.type === "boolean") return "";
  if (definition.type === "enum") return ` ${definition.options?.join("|") ?? name.toUpperCase()}`;
  return ` ${placeholder(name, definition)}`;
}

function describeArgument(definition: ArgDef, notes: readonly string[]): string {
  const extra = [...notes];
  if (definition.default !== undefined) extra.unshift(`default: ${definition.default}`);
  const description = definition.description ?? "";
  return extra.length === 0 ? description : `${description} [${extra.join(", ")}]`;
}
