/**
 * Adds flags such as `--data` to the CLI commands that a message suggests. Without `--data`, a
 * command looks for a cluster at the default address. A command that is meant for an embedded node
 * must therefore name the node's data folder.
 */

import { shellQuote } from "./command-line.ts";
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

/** Completes a command line, so that it reaches the cluster that `flags` select. */
export const completeCommand = (line: string, flags: readonly string[]): string =>
  [line, ...flags].join(" ");

export const withFlags = (text: string, flags: readonly string[]): string =>
  formatReferences(text, { clusterFlags: () => flags });

export const withDataFlag = (text: string, folder: string): string =>
  withFlags(text, [dataFlag(folder)]);
