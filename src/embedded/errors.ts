/**
 * Converts a node's errors for the application, so that they refer to the options of `open` instead
 * of command-line flags.
 */

import { formatCommand, formatOptions } from "../base/command-line.ts";
import { dataFlag, withDataFlag } from "../base/data-flag.ts";
import type { Suggestion } from "../base/error.ts";
import { forwardCode } from "../base/error-codes.ts";
import { formatReferences } from "../base/references.ts";
import { BoatError } from "../index.ts";
import type { Failure } from "./messages.ts";

const optionsByFlag: Readonly<Record<string, string>> = {
  data: "data",
  id: "id",
  peers: "peers",
  join: "join",
  replaces: "replaces",
  listen: "listen",
  advertise: "advertise",
  repair: "repair",
  bootstrap: "bootstrap",
  "no-bootstrap": "bootstrap: false",
  "cluster-id": "clusterId",
  "secret-file": "secretFile",
  "memory-max": "memoryBytes",
  election: "electionMs",
  heartbeat: "heartbeatMs",
  keep: "backupKeepMs",
  "backup-key-file": "backupKeyFile",
  "backup-recipient": "backupRecipients",
};

/**
 * Maps flags that have no equivalent option in `open` to the CLI commands that accept them. When an
 * error message mentions such a flag, it shows the command too.
 */
const commandsByFlag: Readonly<Record<string, string>> = {
  at: "cluster restore",
  prefix: "cluster restore",
  overwrite: "cluster restore",
  store: "cluster restore",
  follow: "cluster backup",
};

function replaceFlag(flag: string, name: string): string {
  if (Object.hasOwn(optionsByFlag, name)) return `\`${optionsByFlag[name]}\``;
  return Object.hasOwn(commandsByFlag, name)
    ? `\`rusty-boat ${commandsByFlag[name]} ${flag}\``
    : flag;
}

/** Replaces the flags in a message with the corresponding options of `open`. */
export const withOptionNames = (text: string): string =>
  formatReferences(text, { formatFlag: replaceFlag });

function formatSuggestion(suggestion: Suggestion, folder: string): readonly string[] {
  if (typeof suggestion === "string") return [withOptionNames(suggestion)];
  if ("embedded" in suggestion) return [suggestion.embedded];
  const { purpose, command, dataFiles = [], args = [], options = {} } = suggestion;
  // `cluster down`, `cluster replace` and `cluster restart` need the supervisor of a local cluster.
  // An embedded node has no supervisor, so these suggestions are dropped or reworded.
  if (command === "cluster down") return [];
  if (command.startsWith("cluster replace ")) {
    const how = "open an empty folder with a new `id`, `join`, and this node's id as `replaces`";
    return [purpose === undefined ? how : `${purpose}: ${how}`];
  }
  if (command.startsWith("cluster restart ")) return [`${purpose}: call \`open\` again`];
  const needsFolder = command.startsWith("cluster ") && !("data" in options);
  const line = formatCommand(command, {
    args: [...dataFiles.map((file) => `${folder}/${file}`), ...args],
    flags: [...formatOptions(options), ...(needsFolder ? [dataFlag(folder)] : [])],
  });
  return [purpose === undefined ? line : `${withOptionNames(purpose)}: ${line}`];
}

/** Converts a node failure to a `BoatError` with the same error code that the CLI would report. */
export function toBoatError(failure: Failure, folder: string): BoatError {
  if (failure.kind === "bug") {
    const cause = Object.assign(new Error(failure.message), { stack: failure.stack });
    return new BoatError(failure.message, { code: "node-failed", applied: "no", cause });
  }
  const { code, message, reason, suggestions } = failure.details;
  const advice = suggestions.flatMap((suggestion) => formatSuggestion(suggestion, folder));
  const lines = [withOptionNames(`${message}: ${reason}`), ...advice.map((line) => `  - ${line}`)];
  return new BoatError(withDataFlag(lines.join("\n"), folder), {
    code: forwardCode(code),
    applied: "no",
  });
}
