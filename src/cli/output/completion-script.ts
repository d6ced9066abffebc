/** Generates completion scripts for bash, zsh and fish from the command definitions. */
import type { ArgsDef } from "citty";
import { type Command, flagsOf, globalArgs, positionalNames } from "../command.ts";

type Shell = (typeof globalArgs.completion.options)[number];

/** A completion candidate: a flag or a command name. */
type Word = { readonly text: string; readonly description: string };

/** A command, and the words that can follow it on the command line. */
type Position = {
  /**
   * The command's name without the program name, such as `cluster up`. Empty for the root command.
   */
  readonly path: string;
  readonly commands: readonly Word[];
  /** The command's own flags, excluding the global ones. */
  readonly flags: readonly Flag[];
  /** Whether the command's arguments can be file paths. */
  readonly takesPaths: boolean;
};

type Flag = Word & {
  readonly takesValue: boolean;
  readonly isPath: boolean;
  /** The flag's valid values, or null if they are not a fixed set. */
  readonly values: readonly string[] | null;
};

export async function completionScript(root: Command, shell: Shell): Promise<string> {
  const positions = await listPositions(root, "");
  return { bash: bashScript, zsh: zshScript, fish: fishScript }[shell](positions);
}

async function listPositions(command: Command, path: string): Promise<readonly Position[]> {
  const nested: Position[] = [];
  const commands: Word[] = [];
  for (const [name, load] of Object.entries(command.commands ?? {})) {
    const child = await load();
    commands.push({ text: name, description: firstSentence(child.description) });
    nested.push(...(await listPositions(child, `${path} ${name}`.trim())));
  }
  const { args, rest } = command;
  const takesPaths =
    (rest?.isPath ?? rest?.isCommandLine ?? false) ||
    positionalNames(args).some((name) => "isPath" in args[name]!);
  return [{ path, commands, flags: describeFlags(args), takesPaths }, ...nested];
}

function describeFlags(args: ArgsDef): readonly Flag[] {
  return flagsOf(args).map(([name, definition]) => {
    const values = definition.type === "enum" ? (definition.options ?? null) : null;
    const takesValue = definition.type !== "boolean";
    const description = firstSentence(definition.description ?? "");
    return { text: `--${name}`, description, takesValue, values, isPath: "isPath" in definition };
  });
}

const firstSentence = (text: string): string =>
  text
    .replaceAll("`", "")
    .split(/[.;:] /)[0]!
    .replace(/\.$/, "");

const globalFlags = describeFlags(globalArgs);

const quote = (text: string): string => `'${text.replaceAll("'", "'\\''")}'`;

/**
 * Returns a shell `case` pattern that matches the given commands, such as
 * `'cluster up'|'cluster down'`.
 */
const pathPattern = (positions: readonly Position[]): string =>
  positions.flatMap(({ path }) => (path === "" ? [] : quote(path))).join("|");

/** The shell code that completes each kind of flag value. */
type ValueCommands = {
  readonly paths: string;
  readonly words: (values: string) => string;
  readonly nothing: string;
};

/**
 * Returns the branches of a shell `case` statement that matches `COMMAND --FLAG`, covering every
 * flag that takes a value.
 */
function valueBranches(positions: readonly Position[], commands: ValueCommands): string {
  const patterns = [
    ...positions.flatMap(({ path, flags }) =>
      flags.map((flag) => ({ flag, pattern: quote(`${path} ${flag.text}`) })),
    ),
    ...globalFlags.map((flag) => ({ flag, pattern: `*${quote(` ${flag.text}`)}` })),
  ].filter(({ flag }) => flag.takesValue);
  const byCommand = Map.groupBy(patterns, ({ flag: { isPath, values } }) =>
    isPath ? commands.paths : values === null ? commands.nothing : commands.words(values.join(" ")),
  );
  return [...byCommand]
    .map(([command, some]) => `    ${some.map(({ pattern }) => pattern).join("|")}) ${command};;`)
    .join("\n");
}

const takingPaths = (positions: readonly Position[]): string =>
  pathPattern(positions.filter(({ takesPaths }) => takesPaths));

function bashScript(positions: readonly Position[]): string {
  const branches = positions.map(({ path, commands, flags }) => {
    const words = [...commands, ...flags, ...globalFlags].map(({ text }) => text).join(" ");
    return `      ${quote(path)}) words=${quote(words)};;`;
  });
  return `# Completes rusty-boat in bash: source <(rusty-boat --completion bash)
_rusty_boat() {
  local at next place="" words="" current="\${COMP_WORDS[COMP_CWORD]}" previous="\${COMP_WORDS[COMP_CWORD-1]}"
  # Bash splits --flag=value into three words. If COMPREPLY is empty, it completes file names.
  [[ "$previous" == = ]] && previous="\${COMP_WORDS[COMP_CWORD-2]}"
  [[ "$current" == = ]] && current=""
  COMPREPLY=()
  for ((at = 1; at < COMP_CWORD; at++)); do
    next="\${place:+$place }\${COMP_WORDS[at]}"
    case "$next" in ${pathPattern(positions)}) place="$next";; esac
  done
  case "$place $previous" in
${valueBranches(positions, {
  paths: "return",
  words: (values) => `words=${quote(values)}`,
  nothing: "compopt +o default 2>/dev/null; return",
})}
  esac
  if [[ -z "$words" ]]; then
    case "$place" in ${takingPaths(positions)}) [[ "$current" == -* ]] || return 0;; esac
    case "$place" in
${branches.join("\n")}
    esac
  fi
  COMPREPLY=($(compgen -W "$words" -- "$current"))
}
complete -o default -F _rusty_boat rusty-boat
`;
}

function zshScript(positions: readonly Position[]): string {
  const branches = positions.map(({ path, commands, flags }) => {
    const words = [...commands, ...flags, ...globalFlags].map(({ text, description }) =>
      quote(`${text}:${description}`),
    );
    return `    ${quote(path)}) items=(${words.join(" ")});;`;
  });
  return `#compdef rusty-boat
# Completes rusty-boat in zsh: source <(rusty-boat --completion zsh)
_rusty_boat() {
  local word next place="" previous="\${words[CURRENT-1]}"
  local -a items
  for word in "\${(@)words[2,CURRENT-1]}"; do
    next="\${place:+$place }$word"
    case "$next" in (${pathPattern(positions)}) place="$next";; esac
  done
  if [[ "\${words[CURRENT]}" == --*=* ]]; then
    previous="\${words[CURRENT]%%=*}"
    compset -P 1 '*='
  fi
  case "$place $previous" in
${valueBranches(positions, {
  paths: "_files; return",
  words: (values) => `compadd -- ${values}; return`,
  nothing: "return 1",
})}
  esac
  case "$place" in (${takingPaths(positions)}) [[ "\${words[CURRENT]}" == -* ]] || { _files; return; };; esac
  case "$place" in
${branches.join("\n")}
  esac
  _describe rusty-boat items || _files
}
compdef _rusty_boat rusty-boat
`;
}

function fishScript(positions: readonly Position[]): string {
  const flagLine = (condition: string, flag: Flag): string => {
    const { text, description, takesValue, isPath, values } = flag;
    const choices = values === null ? "" : ` -a ${quote(values.join(" "))}`;
    const value = isPath ? " -r -F" : takesValue ? ` -x${choices}` : "";
    return `complete -c rusty-boat${condition} -l ${text.slice(2)}${value} -d ${quote(description)}`;
  };
  const lines = positions.flatMap(({ path, commands, flags }) => {
    const condition = ` -n ${quote(`test "$(__rusty_boat_place)" = "${path}"`)}`;
    return [
      ...commands.map(
        ({ text, description }) =>
          `complete -c rusty-boat -f${condition} -a ${text} -d ${quote(description)}`,
      ),
      ...flags.map((flag) => flagLine(condition, flag)),
    ];
  });
  return `# Completes rusty-boat in fish: rusty-boat --completion fish | source
function __rusty_boat_place
  set -l place
  for word in (commandline -opc)[2..-1]
    switch "$(string join -- ' ' $place $word)"
      case ${positions.flatMap(({ path }) => (path === "" ? [] : quote(path))).join(" ")}
        set -a place $word
    end
  end
  string join -- ' ' $place
end
${[...globalFlags.map((flag) => flagLine("", flag)), ...lines].join("\n")}
`;
}
