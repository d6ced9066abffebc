/** Scripts that complete commands and flags in bash, zsh and fish, generated from the definitions of the commands. */
import type { ArgsDef } from "citty";
import { type Command, flagsOf, globalArgs } from "../command.ts";

type Shell = (typeof globalArgs.completion.options)[number];

/** A flag or the name of a command. */
type Word = { readonly text: string; readonly description: string };

/** A command, and what can follow it. */
type Position = {
  /** `cluster up`; empty for the program itself. */
  readonly path: string;
  readonly commands: readonly Word[];
  /** Without those of every command. */
  readonly flags: readonly Flag[];
};

type Flag = Word & {
  readonly takesValue: boolean;
  /** The valid values; null if the flag accepts other text. */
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
  return [{ path, commands, flags: describeFlags(command.args) }, ...nested];
}

function describeFlags(args: ArgsDef): readonly Flag[] {
  return flagsOf(args).map(([name, definition]) => {
    const values = definition.type === "enum" ? (definition.options ?? null) : null;
    const takesValue = definition.type !== "boolean";
    const description = firstSentence(definition.description ?? "");
    return { text: `--${name}`, description, takesValue, values };
  });
}

const firstSentence = (text: string): string =>
  text
    .replaceAll("`", "")
    .split(/[.;:] /)[0]!
    .replace(/\.$/, "");

const globalFlags = describeFlags(globalArgs);

const quote = (text: string): string => `'${text.replaceAll("'", "'\\''")}'`;

/** `cluster up|cluster down`, for a case statement. */
const pathPattern = (positions: readonly Position[]): string =>
  positions.flatMap(({ path }) => (path === "" ? [] : quote(path))).join("|");

/** One branch of a case statement for each flag with fixed values. */
const valueBranches = (
  positions: readonly Position[],
  command: (values: string) => string,
): string =>
  positions
    .flatMap(({ path, flags }) =>
      flags.flatMap(({ text, values }) =>
        values === null
          ? []
          : [`    ${quote(`${path} ${text}`.trim())}) ${command(values.join(" "))};;`],
      ),
    )
    .join("\n");

function bashScript(positions: readonly Position[]): string {
  const branches = positions.map(({ path, commands, flags }) => {
    const words = [...commands, ...flags, ...globalFlags].map(({ text }) => text).join(" ");
    return `      ${quote(path)}) words=${quote(words)};;`;
  });
  return `# Completes rusty-boat in bash: source <(rusty-boat --completion bash)
_rusty_boat() {
  local at next place="" words=""
  for ((at = 1; at < COMP_CWORD; at++)); do
    next="\${place:+$place }\${COMP_WORDS[at]}"
    case "$next" in ${pathPattern(positions)}) place="$next";; esac
  done
  case "\${place:+$place }\${COMP_WORDS[COMP_CWORD-1]}" in
${valueBranches(positions, (values) => `words=${quote(values)}`)}
  esac
  if [[ -z "$words" ]]; then
    case "$place" in
${branches.join("\n")}
    esac
  fi
  COMPREPLY=($(compgen -W "$words" -- "\${COMP_WORDS[COMP_CWORD]}"))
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
  local word next place=""
  local -a items
  for word in "\${(@)words[2,CURRENT-1]}"; do
    next="\${place:+$place }$word"
    case "$next" in (${pathPattern(positions)}) place="$next";; esac
  done
  case "\${place:+$place }\${words[CURRENT-1]}" in
${valueBranches(positions, (values) => `compadd -- ${values}; return`)}
  esac
  case "$place" in
${branches.join("\n")}
  esac
  _describe rusty-boat items || _files
}
compdef _rusty_boat rusty-boat
`;
}

function fishScript(positions: readonly Position[]): string {
  const flagLine = (condition: string, { text, description, takesValue, values }: Flag): string => {
    const value = values === null ? (takesValue ? " -r" : "") : ` -x -a ${quote(values.join(" "))}`;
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
