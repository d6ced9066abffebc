/**
 * Adds flags such as `--data` to the CLI commands that a message suggests. Without `--data`, a
 * command looks for a cluster at the default address, so advice about an embedded node must name
 * its data folder.
 */

/** Matches a CLI command in backticks, if it is a command that connects to a running node. */
const commandPattern =
  /`(?:rusty-boat )?((?:cluster (?:status|doctor|upgrade|key|restore|client-secret)|client \w+)\b[^`]*)`/g;

export const shellQuote = (text: string): string =>
  /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;

/**
 * Formats the `--data` flag, quoted for a shell. Windows paths are put in double quotes, because
 * the Windows command prompt does not support single quotes.
 */
export const dataFlag = (folder: string): string =>
  `--data ${/^([a-z]:|\\)\\/i.test(folder) ? `"${folder}"` : shellQuote(folder)}`;

/**
 * Appends flags to each CLI command in the message, except commands that already select a cluster
 * with `--data` or `--nodes`.
 */
export const withFlags = (text: string, flagsOf: (command: string) => readonly string[]): string =>
  text.replaceAll(commandPattern, (match, command: string) => {
    const flags = /--(data|nodes)\b/.test(command) ? [] : flagsOf(command);
    return flags.length === 0 ? match : `\`rusty-boat ${command} ${flags.join(" ")}\``;
  });

export const withDataFlag = (text: string, folder: string): string =>
  withFlags(text, () => [dataFlag(folder)]);
