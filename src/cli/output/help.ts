/** Formats the help of a command from the same definitions that the parser uses. */
import type { ArgDef, ArgsDef } from "citty";
import { aliases, environmentVariable, hasEnvironmentVariable } from "../args/parse-args.ts";
import { fullCommandName, usageLine } from "../args/usage-errors.ts";
import { type Command, globalArgs } from "../command.ts";
import type { Colors } from "./output.ts";

type Row = readonly [left: string, right: string];

export async function formatHelp(path: readonly Command[], colors: Colors): Promise<string> {
  const leaf = path[path.length - 1]!;
  const sections = [
    leaf.description,
    section(colors, "Usage", [[usageLine(path, ["[FLAGS]"]), ""]]),
    section(colors, "Commands", await commandRows(leaf)),
    section(colors, "Arguments", argumentRows(leaf)),
    section(colors, "Flags", flagRows(leaf.args)),
    section(colors, "Flags of every command", flagRows(globalArgs)),
    section(colors, "Examples", Object.entries(leaf.examples)),
    footer(path),
  ];
  return sections.filter((text) => text !== "").join("\n\n");
}

function section(colors: Colors, title: string, rows: readonly Row[]): string {
  if (rows.length === 0) return "";
  const width = Math.max(...rows.map(([left]) => left.length));
  const lines = rows.map(([left, right]) =>
    right === "" ? `  ${left}` : `  ${colors.cyan(left.padEnd(width))}  ${right}`,
  );
  return [colors.bold(title), ...lines].join("\n");
}

async function commandRows(leaf: Command): Promise<Row[]> {
  const rows: Row[] = [];
  for (const [name, load] of Object.entries(leaf.commands ?? {})) {
    rows.push([name, (await load()).description]);
  }
  return rows;
}

function argumentRows(leaf: Command): Row[] {
  const rows: Row[] = [];
  for (const [name, definition] of Object.entries(leaf.args)) {
    if (definition.type !== "positional") continue;
    rows.push([name.toUpperCase(), describeArgument(definition, [])]);
  }
  if (leaf.rest !== null) rows.push([`${leaf.rest.name.toUpperCase()}…`, leaf.rest.description]);
  return rows;
}

function flagRows(args: ArgsDef): Row[] {
  const rows: Row[] = [];
  for (const [name, definition] of Object.entries(args)) {
    if (definition.type === "positional") continue;
    const short = aliases(definition).map((alias) => `-${alias}, `);
    const notes = hasEnvironmentVariable(name, definition) ? [environmentVariable(name)] : [];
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
  return ` ${(definition.valueHint ?? name).toUpperCase()}`;
}

function describeArgument(definition: ArgDef, notes: readonly string[]): string {
  const extra = [...notes];
  if (definition.default !== undefined) extra.unshift(`default: ${definition.default}`);
  const description = definition.description ?? "";
  return extra.length === 0 ? description : `${description} [${extra.join(", ")}]`;
}

function footer(path: readonly Command[]): string {
  const leaf = path[path.length - 1]!;
  return leaf.commands === null
    ? ""
    : `For help on a command, run: ${fullCommandName(path)} COMMAND --help`;
}
