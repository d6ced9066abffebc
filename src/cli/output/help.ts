/** Formats the help of a command from the same definitions that the parser uses. */
import type { ArgDef, ArgsDef } from "citty";
import { aliases, environmentVariable, hasEnvironmentVariable } from "../args/parse-args.ts";
import { placeholder, usageLine } from "../args/syntax-errors.ts";
import { type Command, flagsOf, globalArgs, type NamedCommand } from "../command.ts";
import type { Colors } from "./output.ts";

type Row = readonly [left: string, right: string];

export async function formatHelp(command: NamedCommand, colors: Colors): Promise<string> {
  const sections = [
    command.description,
    section(colors, "Usage", [[usageLine(command, ["[FLAGS]"]), ""]]),
    section(colors, "Commands", await commandRows(command)),
    section(colors, "Arguments", argumentRows(command)),
    section(colors, "Flags", flagRows(command.args)),
    section(colors, "Flags of every command", flagRows(globalArgs)),
    section(colors, "Examples", Object.entries(command.examples)),
    command.commands === null ? "" : `For help on a command, run: ${command.name} COMMAND --help`,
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

async function commandRows(command: Command): Promise<Row[]> {
  const rows: Row[] = [];
  for (const [name, load] of Object.entries(command.commands ?? {})) {
    rows.push([name, (await load()).description]);
  }
  return rows;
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

function flagRows(args: ArgsDef): Row[] {
  const rows: Row[] = [];
  for (const [name, definition] of flagsOf(args)) {
    const short = aliases(definition).map((alias) => `-${alias}, `);
    const notes = hasEnvironmentVariable(name) ? [environmentVariable(name)] : [];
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
