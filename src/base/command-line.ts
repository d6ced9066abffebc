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

/** A command inside a sentence. An option whose value is `true` is a flag without a value. */
export type AdvisedCommand = {
  readonly command: string;
  readonly args: readonly string[];
  readonly options: Readonly<Record<string, string | true>>;
};

/** A sentence that consists of text and commands. */
export type Advice = readonly (string | AdvisedCommand)[];

function formatOption([name, value]: [string, string | true]): string {
  if (value === true) return `--${name}`;
  return `--${name}${value.startsWith("-") ? "=" : " "}${shellQuote(value)}`;
}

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
      const flags = [...Object.entries(options).map(formatOption), ...clusterFlags(command)];
      return `\`${formatCommand(command, { args, flags })}\``;
    })
    .join("");

/** Checks advice that was parsed from JSON. */
export const isAdvice = (value: unknown): value is Advice =>
  Array.isArray(value) && value.every((part) => typeof part === "string" || isCommand(part));

const isCommand = (part: Partial<AdvisedCommand> | null): boolean =>
  typeof part?.command === "string" &&
  Array.isArray(part.args) &&
  part.args.every((word) => typeof word === "string") &&
  Object.values(part.options ?? [null]).every((one) => one === true || typeof one === "string");
