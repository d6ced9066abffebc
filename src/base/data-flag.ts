/** Without `--data`, a command looks for a cluster at the default address. So advice for an embedded node must name its folder. */

/** A command in backticks that asks a running node. */
const commandPattern =
  /`(?:rusty-boat )?((?:cluster (?:status|doctor|upgrade|key|restore|client-secret)|client \w+)\b[^`]*)`/g;

export const shellQuote = (text: string): string =>
  /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;

/** The flag, as it is typed in a shell. The command prompt of Windows knows only double quotes. */
export const dataFlag = (folder: string): string =>
  `--data ${/^([a-z]:|\\)\\/i.test(folder) ? `"${folder}"` : shellQuote(folder)}`;

/** Adds flags to the commands in a text, unless these name a cluster. */
export const withFlags = (text: string, flagsOf: (command: string) => readonly string[]): string =>
  text.replaceAll(commandPattern, (match, command: string) => {
    const flags = /--(data|nodes)\b/.test(command) ? [] : flagsOf(command);
    return flags.length === 0 ? match : `\`rusty-boat ${command} ${flags.join(" ")}\``;
  });

export const withDataFlag = (text: string, folder: string): string =>
  withFlags(text, () => [dataFlag(folder)]);
