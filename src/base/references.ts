/**
 * Rewrites the flags and commands mentioned in a message to suit the audience, such as CLI users or
 * library users.
 *
 * In a message, a setting is written as its flag (`--memory-max SIZE`), and a command is written in
 * backticks. This module rewrites only those two kinds of reference, so the rest of the message can
 * be reworded freely. If a whole sentence differs between audiences, use `AdviceByAudience`
 * (error.ts) instead.
 */

export type Audience = {
  /**
   * Translates a CLI flag into the name that this audience uses for the same setting. The arguments
   * are the flag as written (such as `--memory-max SIZE`) and its bare name (`memory-max`).
   */
  readonly formatFlag?: (flag: string, name: string) => string;
  /**
   * Returns the flags to append to a suggested command so that it connects to the user's cluster.
   */
  readonly clusterFlags?: (command: string) => readonly string[];
};

/**
 * Matches a span in backticks. The quoted words of a complete command may contain further
 * backticks.
 */
export const codeSpanPattern = /`rusty-boat (?:'[^']*'|\\.|[^`'\\])*`|`[^`]*`/;

/** Matches a name in double quotes. It is the user's text, so it contains no references. */
export const quotedNamePattern = /"(?:\\.|[^"\\\n])*"/;

/** Matches a quoted name, a span in backticks, or a flag with an optional placeholder. */
const referencePattern = new RegExp(
  `${quotedNamePattern.source}|(${codeSpanPattern.source})|(?<=^|[ (])--([a-z-]+)(?: [A-Z][A-Z:]*\\b)?`,
  "g",
);

/** Matches the commands that connect to a running node. */
const clusterCommandPattern =
  /^(?:rusty-boat )?((?:cluster (?:status|doctor|upgrade|key|restore|transfer|client-secret)|client \w+)\b.*)$/s;

export const formatReferences = (text: string, { formatFlag, clusterFlags }: Audience): string =>
  text.replaceAll(referencePattern, (reference, code?: string, flagName?: string) => {
    if (flagName !== undefined) return formatFlag?.(reference, flagName) ?? reference;
    const command = clusterCommandPattern.exec(code?.slice(1, -1) ?? "")?.[1];
    if (command === undefined) return reference;
    const flags = /--(data|nodes)\b/.test(command) ? [] : (clusterFlags?.(command) ?? []);
    const line = ["rusty-boat", command, ...flags].join(" ");
    return line === `rusty-boat ${command}` ? reference : `\`${line}\``;
  });

/** Splits a message into its text and its spans in backticks, which are at the odd indexes. */
export function splitAtCode(text: string): string[] {
  const parts: string[] = [];
  let from = 0;
  for (const { index, 1: code } of text.matchAll(referencePattern)) {
    if (code === undefined) continue;
    parts.push(text.slice(from, index), code.slice(1, -1));
    from = index + code.length;
  }
  return [...parts, text.slice(from)];
}
