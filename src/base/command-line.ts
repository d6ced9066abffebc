/**
 * Formats the commands that messages suggest. A command can contain names that an application's
 * customers have chosen. It is therefore carried as data, and becomes text only here, with all of
 * its flags.
 */
import { encodeUtf8 } from "./bytes.ts";
import { replaceInvisible } from "./printable.ts";

/**
 * Quotes a word for a POSIX shell. A word with invisible characters is written as a call of
 * `printf`, which can be printed safely and still stands for the same bytes.
 */
export function shellQuote(text: string): string {
  if (/^[\w@%+=:,./-]+$/.test(text)) return text;
  if (replaceInvisible(text, () => "") === text) return `'${text.replaceAll("'", "'\\''")}'`;
  // The shell removes newlines at the end of a command's output, so they need another form.
  let end = text.length;
  while (text[end - 1] === "\n") end -= 1;
  if (end < text.length)
    return `${shellQuote(text.slice(0, end))}$'${"\\n".repeat(text.length - end)}'`;
  const format = replaceInvisible(text.replace(/^-|['\\%!]/g, toOctal), toOctal);
  return `"$(printf '${format}')"`;
}

const toOctal = (text: string): string =>
  Array.from(encodeUtf8(text), (byte) => `\\${byte.toString(8).padStart(3, "0")}`).join("");

/**
 * Formats a command. `flags` must already be quoted. If an argument looks like a flag, the
 * arguments are placed after `--`.
 */
export function formatCommand(
  command: string,
  { args, flags }: Readonly<Record<"args" | "flags", readonly string[]>>,
): string {
  const quoted = args.map(shellQuote);
  const ordered = args.some((word) => word.startsWith("-"))
    ? [...flags, "--", ...quoted]
    : [...quoted, ...flags];
  return ["rusty-boat", command, ...ordered].join(" ");
}

/** Matches the commands that connect to a running cluster. */
export const connectingCommandPattern =
  /^(?:client|cluster (?:status|doctor|show|key|upgrade|rotate-secret|remove|promote|transfer|gateway|etcd|backup|restore))(?: |$)/;

/**
 * The options of a command, by name. The values are not quoted, and `true` stands for a flag without
 * a value. The empty name stands for the `--` before a program to run, and must come last.
 */
export type CommandOptions = Readonly<Record<string, string | true>>;

/**
 * A rusty-boat command that may fix a problem. The code that prints it adds the flags that select
 * the cluster on which the problem occurred.
 */
export type SuggestedCommand = {
  /**
   * The purpose of the command, such as "compare the two logs". Omitted if the command's name makes
   * it obvious.
   */
  readonly purpose?: string;
  /** The command without the program name, such as `cluster restart 2`. */
  readonly command: string;
  /** Arguments that may need shell quoting, such as paths and keys. */
  readonly args?: readonly string[];
  /**
   * Names of files in the data folder to pass as arguments. They come before `args` on the command
   * line.
   */
  readonly dataFiles?: readonly string[];
  readonly options?: CommandOptions;
};

/**
 * A sentence that consists of text and commands. It travels as JSON in a node's status, where
 * `isAdvice`, also that of the previous release, requires all three fields of a command.
 */
export type Advice = readonly (
  | string
  | Required<Pick<SuggestedCommand, "command" | "args" | "options">>
)[];

/**
 * Returns the `node` options for starting a new member, with placeholders for the user to fill in.
 */
export const joinOptions = (replaces: number | null): CommandOptions => ({
  id: "NEW_ID",
  data: "EMPTY_FOLDER",
  listen: "HOST:PORT",
  "secret-file": "FILE",
  join: "MEMBER:PORT",
  ...(replaces !== null && { replaces: `${replaces}` }),
});

/** Formats options as quoted flags. */
export const formatOptions = (options: CommandOptions): readonly string[] =>
  Object.entries(options).map(([name, value]) =>
    value === true
      ? `--${name}`
      : `--${name}${value.startsWith("-") ? "=" : " "}${shellQuote(value)}`,
  );

/**
 * Formats advice, with its commands in backticks. `clusterFlags` returns the quoted flags that make
 * a command connect to the user's cluster.
 */
export const formatAdvice = (
  advice: Advice,
  clusterFlags: (command: string) => readonly string[] = () => [],
): string =>
  advice
    .map((part) => {
      if (typeof part === "string") return part;
      const { command, args, options } = part;
      const flags = [...formatOptions(options), ...clusterFlags(command)];
      return `\`${formatCommand(command, { args, flags })}\``;
    })
    .join("");

/** Checks advice that was parsed from JSON. */
export const isAdvice = (value: unknown): value is Advice =>
  Array.isArray(value) && value.every((part) => typeof part === "string" || isCommand(part));

const isCommand = (part: Partial<SuggestedCommand> | null): boolean =>
  typeof part?.command === "string" &&
  Array.isArray(part.args) &&
  part.args.every((word) => typeof word === "string") &&
  Object.values(part.options ?? [null]).every((one) => one === true || typeof one === "string");
