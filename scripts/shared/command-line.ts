/**
 * Command-line parsing for the `build`, `measure` and `verify` scripts.
 *
 * A subcommand is a file that runs on import and calls `parseCommandLine` before doing anything
 * else. Invalid arguments make the process exit with code 2.
 */
import { join } from "node:path";
import { parseArgs } from "node:util";
import { root, stopAtExit } from "./programs.ts";

type Flag<Value> = {
  /** The name shown for the flag's value in the help text. Null if the flag takes no value. */
  readonly placeholder: string | null;
  /** The help text, or null to hide an internal flag that is only passed to child processes. */
  readonly help: string | null;
  /** Parses the flag's value. `given` is undefined if the flag was not passed. */
  parse(given: string | undefined, reject: (expected: string) => never): Value;
};

const withDefault = (help: string | null, value: string | number | undefined): string | null =>
  help === null || value === undefined || value === "" ? help : `${help} (default: ${value})`;

export const toggle = (help: string | null): Flag<boolean> => ({
  placeholder: null,
  help,
  parse: (given) => given !== undefined,
});

export const text = <Default extends string | undefined = undefined>(
  placeholder: string,
  help: string | null,
  defaultValue?: Default,
): Flag<string | NoInfer<Default>> => ({
  placeholder,
  help: withDefault(help, defaultValue),
  parse: (given) => given ?? (defaultValue as Default),
});

export const integer = <Default extends number | undefined = undefined>(
  help: string | null,
  { default: defaultValue, min = 1 }: { readonly default?: Default; readonly min?: number } = {},
): Flag<number | NoInfer<Default>> => ({
  placeholder: "N",
  help: withDefault(help, defaultValue),
  parse(given, reject) {
    if (given === undefined) return defaultValue as Default;
    const value = /^\d+$/.test(given) ? Number(given) : Number.NaN;
    return Number.isSafeInteger(value) && value >= min ? value : reject(`an integer from ${min}`);
  },
});

export const factor = (help: string): Flag<number> => ({
  placeholder: "FACTOR",
  help: withDefault(help, 1),
  parse: (given = "1", reject) =>
    /^\d+(\.\d+)?$/.test(given) && Number(given) > 0 ? Number(given) : reject("a number above 0"),
});

export const percent = (help: string): Flag<number | undefined> => ({
  placeholder: "PERCENT",
  help,
  parse(given, reject) {
    if (given === undefined) return undefined;
    return /^\d\d?(\.\d+)?$/.test(given) ? Number(given) : reject("a number from 0 to below 100");
  },
});

export const pattern = (help: string): Flag<RegExp> => ({
  placeholder: "REGEXP",
  help,
  parse(given, reject) {
    try {
      return new RegExp(given ?? "");
    } catch {
      return reject("a regular expression");
    }
  },
});

export const choice = <Name extends string, Default extends Name | undefined = undefined>(
  names: readonly Name[],
  help: string,
  defaultValue?: Default,
): Flag<Name | NoInfer<Default>> => ({
  placeholder: names.join("|"),
  help: withDefault(help, defaultValue),
  parse: (given, reject) =>
    given === undefined
      ? (defaultValue as Default)
      : (names.find((name) => name === given) ?? reject(`one of ${names.join(", ")}`)),
});

type Flags = Readonly<Record<string, Flag<unknown>>>;

type Command<F extends Flags> = {
  /** The command as typed after `bun run`. */
  readonly name: string;
  readonly description: string;
  readonly flags?: F;
  /** The positional arguments. If omitted, none are accepted. `choices` restricts their values. */
  readonly operands?: { readonly placeholder: string; readonly choices?: readonly string[] };
};

type CommandLine<F extends Flags> = {
  readonly flags: { readonly [Name in keyof F]: ReturnType<F[Name]["parse"]> };
  readonly operands: readonly string[];
  /** Prints the usage and exits. Use it for validation that involves several arguments. */
  readonly usageError: (reason: string) => never;
};

function columns(rows: readonly (readonly [string, string])[]): string {
  const width = Math.max(...rows.map(([left]) => left.length));
  return rows.map(([left, right]) => `  ${left.padEnd(width)}  ${right}`).join("\n");
}

function exitWithHelp(help: string): never {
  process.stdout.write(`${help}\n`);
  process.exit(0);
}

function exitWithUsage(reason: string, usage: string): never {
  process.stderr.write(`${reason}\n\n${usage}\n`);
  process.exit(2);
}

function usageOf({ name, flags = {}, operands }: Command<Flags>): string {
  const rows = Object.entries(flags).flatMap(([flag, { placeholder, help }]) =>
    help === null ? [] : [[`--${flag} ${placeholder ?? ""}`.trim(), help] as const],
  );
  const lines = [`usage: bun run ${name} [flags] ${operands?.placeholder ?? ""}`.trim()];
  if (operands?.choices !== undefined) lines.push(`  Choose from: ${operands.choices.join(" ")}`);
  return [...lines, columns([...rows, ["--help", "print the help"]])].join("\n");
}

export function parseCommandLine<F extends Flags>(command: Command<F>): CommandLine<F> {
  const usage = usageOf(command);
  const usageError = (reason: string): never => exitWithUsage(reason, usage);
  const declared = Object.entries<Flag<unknown>>(command.flags ?? {});
  const options = Object.fromEntries(
    declared.map(([name, { placeholder }]) => [
      name,
      { type: placeholder === null ? "boolean" : "string" } as const,
    ]),
  );
  const { tokens, positionals } = parseArgs({ options, strict: false, tokens: true });
  const given = new Map<string, string>();
  for (const token of tokens) {
    if (token.kind !== "option") continue;
    const { name, rawName, value, inlineValue } = token;
    if (rawName === "--help" || rawName === "-h")
      exitWithHelp(`${command.description}\n\n${usage}`);
    if (!Object.hasOwn(options, name)) usageError(`unknown flag ${rawName}`);
    if (options[name]!.type === "boolean") {
      if (value !== undefined) usageError(`${rawName} takes no value`);
    } else if (value === undefined || (!inlineValue && value.startsWith("--")))
      usageError(`${rawName} needs a value`);
    given.set(name, value ?? "");
  }
  const choices = command.operands === undefined ? [] : command.operands.choices;
  const unknown = positionals.find((operand) => choices?.includes(operand) === false);
  if (unknown !== undefined) usageError(`unknown argument "${unknown}"`);
  const values = declared.map(([name, { parse }]) => {
    const value = given.get(name);
    const reject = (expected: string) =>
      usageError(`--${name} must be ${expected}, not "${value}"`);
    return [name, parse(value, reject)];
  });
  return { flags: Object.fromEntries(values), operands: positionals, usageError };
}

type Program = {
  readonly name: string;
  /**
   * Maps each subcommand's name to its summary. The subcommand is implemented in `folder`/NAME.ts.
   */
  readonly subcommands: Readonly<Record<string, string>>;
  readonly folder: string;
  /** Maps subcommands implemented in tests/ to their paths. These are spawned, never imported. */
  readonly testPrograms?: Readonly<Record<string, string>>;
  readonly defaultSubcommand?: string;
};

/**
 * Runs the subcommand named by the first argument. Only that subcommand's file is loaded, so the
 * dependencies of the others need not be installed.
 */
export async function runSubcommand(program: Program): Promise<void> {
  const { subcommands, defaultSubcommand } = program;
  const usage = [
    `usage: bun run ${program.name} SUBCOMMAND [flags]`,
    columns(Object.entries(subcommands)),
    `\n\`bun run ${program.name} SUBCOMMAND --help\` describes a subcommand.`,
  ].join("\n");
  const [, , first = "-"] = process.argv;
  if (first === "--help" || first === "-h") exitWithHelp(usage);
  const [name] = first.startsWith("-") ? [defaultSubcommand] : process.argv.splice(2, 1);
  if (name === undefined) exitWithUsage("no subcommand given", usage);
  if (!Object.hasOwn(subcommands, name)) exitWithUsage(`unknown subcommand "${name}"`, usage);
  const testProgram = program.testPrograms?.[name];
  if (testProgram === undefined) await import(`${program.folder}/${name}.ts`);
  else process.exitCode = await runTestProgram(testProgram);
}

async function runTestProgram(path: string): Promise<number> {
  const child = Bun.spawn([process.execPath, join(root, path), ...process.argv.slice(2)], {
    stdio: ["inherit", "inherit", "inherit"],
  });
  stopAtExit(() => child.kill());
  return await child.exited;
}
