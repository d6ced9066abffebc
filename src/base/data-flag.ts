/**
 * Adds flags such as `--data` to the CLI commands that a message suggests. Without `--data`, a
 * command looks for a cluster at the default address. A command that is meant for an embedded node
 * must therefore name the node's data folder.
 */

import { addressVariables, shellQuote, withoutVariables } from "./command-line.ts";
import { formatReferences } from "./references.ts";

export { shellQuote };

/**
 * Formats the `--data` flag, quoted for a shell. Windows paths are put in double quotes, because
 * the Windows command prompt does not support single quotes.
 */
export const dataFlag = (folder: string): string =>
  `--data ${/^([a-z]:|\\)\\/i.test(folder) ? `"${folder}"` : shellQuote(folder)}`;

/**
 * The flags for a cluster on other hosts. They are placeholders, because the reader may be on yet
 * another host, and may need a stronger key than the application has.
 */
export const remoteFlags: readonly string[] = ["--nodes HOST:PORT", "--secret-file FILE"];

/** Matches the command lines that only display something, which is harmless on any cluster. */
const harmlessPattern =
  /^rusty-boat (?:cluster (?:status|doctor|show|key list)|client (?:get|ls|watch|history|du|status|lease ls|queue (?:ls|show|jobs|failed|groups|schedules)))(?: |$)/;

type Environment = Readonly<Record<string, string | undefined>>;

/**
 * Returns the variables to unset for a command line, so that they cannot override `flags`. The
 * reader's shell is unknown, so a command that could harm another cluster unsets all of them. Other
 * commands unset only those in `environment`. A Windows path gets none, because Windows has no
 * `env` program.
 */
export function variablesToUnset(
  line: string,
  flags: readonly string[],
  environment: Environment = {},
): readonly string[] {
  if (!flags.some((flag) => /^--data (?!"([a-z]:|\\)\\)/i.test(flag))) return [];
  if (!harmlessPattern.test(line)) return addressVariables;
  return addressVariables.filter((name) => environment[name]?.trim());
}

/** Completes a command line, so that it reaches the cluster that `flags` select. */
export const completeCommand = (line: string, flags: readonly string[]): string =>
  withoutVariables([line, ...flags].join(" "), variablesToUnset(line, flags));

export const withFlags = (
  text: string,
  flags: readonly string[],
  environment?: Environment,
): string =>
  formatReferences(text, {
    clusterFlags: () => flags,
    unsetVariables: (line) => variablesToUnset(line, flags, environment),
  });

export const withDataFlag = (text: string, folder: string, environment?: Environment): string =>
  withFlags(text, [dataFlag(folder)], environment);
