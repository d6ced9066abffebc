/** Seeded bugs of the command line: parsing, output, import and the prompt. */
import type { Mutant } from "./mutant.ts";

export const commandLineMutants: readonly Mutant[] = [
  {
    name: "flags-of-the-locked-command-are-taken",
    why: "`lock NAME make -v` prints the version and does not run make.",
    file: "cli/args/parse-args.ts",
    before: "const acceptsFlags = !isAfterSeparator && !isInCommandLine(command, positionals);",
    after: "const acceptsFlags = !isAfterSeparator;",
  },
  {
    name: "import-reads-a-pipe-twice",
    why: "The pipe is read completely to check the keys, and nothing is left to import.",
    file: "cli/commands/client/export-import.ts",
    before: "const isFile = isRegularFile(file);",
    after: 'const isFile = file !== "-";',
  },
  {
    name: "full-log-stops-the-nodes",
    why: "An event that cannot be written to stdout ends the supervisor, and with it all nodes.",
    file: "cli/commands/cluster/events.ts",
    before: "else if (!(error instanceof OperatorError)) throw error;",
    after: "else throw error;",
  },
  {
    name: "continued-line-writes-a-backslash",
    why: "A pasted command of two lines writes a backslash, and its second line is run as another command.",
    file: "cli/repl/parse-line.ts",
    before: "if (lineEnd !== undefined) {",
    after: "if (lineEnd !== undefined && at < 0) {",
  },
  {
    name: "replacement-character-in-a-key",
    why: "`ls` prints a key with U+FFFD as text that no command accepts.",
    file: "cli/output/format-values.ts",
    before: '!/^#x"|\\ufffd/.test(text)',
    after: '!/^#x"/.test(text)',
  },
  {
    name: "watch-ignores-its-timeout",
    why: "`watch --from N` ignores `--timeout` if no node answers.",
    file: "cli/commands/client/watch.ts",
    before: "remainingMs = isUnanswered && remainingMs !== null ? remainingMs - silentMs : null;",
    after: "remainingMs = isUnanswered ? remainingMs : null;",
  },
];
