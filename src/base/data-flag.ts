/** Without `--data`, a command looks for a cluster at the default address. So advice for an embedded node must name its folder. */

/** A command in backticks that asks a running node. */
const commandPattern =
  /`(?:rusty-boat )?((?:cluster (?:status|doctor|upgrade|key|restore|client-secret)|client \w+)\b[^`]*)`/g;

/** The flag, as it is typed in a shell. */
export const dataFlag = (folder: string): string =>
  `--data ${/^[\w@%+=:,./-]+$/.test(folder) ? folder : quoted(folder)}`;

/** The command prompt of Windows knows only double quotes. */
const quoted = (path: string): string =>
  /^([a-z]:|\\)\\/i.test(path) ? `"${path}"` : `'${path.replaceAll("'", "'\\''")}'`;

/** Adds flags to the commands in a text, unless these name a cluster. */
export const withFlags = (text: string, flagsOf: (command: string) => readonly string[]): string =>
  text.replaceAll(commandPattern, (match, command: string) => {
    const flags = /--(data|nodes)\b/.test(command) ? [] : flagsOf(command);
    return flags.length === 0 ? match : `\`rusty-boat ${command} ${flags.join(" ")}\``;
  });

export const withDataFlag = (text: string, folder: string): string =>
  withFlags(text, () => [dataFlag(folder)]);
