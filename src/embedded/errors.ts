/** The errors of a node, as the application gets them: they name the options of `open` instead of flags. */
import type { Suggestion } from "../base/error.ts";
import { BoatError } from "../index.ts";
import type { Failure } from "./messages.ts";

const optionsByFlag: Readonly<Record<string, string>> = {
  ...{ data: "data", id: "id", peers: "peers", join: "join", replaces: "replaces" },
  ...{ listen: "listen", advertise: "advertise", repair: "repair", "cluster-id": "clusterId" },
  ...{ "secret-file": "secretFile", "memory-max": "memoryBytes" },
  ...{ election: "electionMs", heartbeat: "heartbeatMs", keep: "backupKeepMs" },
};

export const withOptionNames = (text: string): string =>
  text
    .replace("run the same command once with --accept-copied-data", "call acceptCopiedData() once")
    .replace(", or --base-port for a whole cluster", "")
    .replaceAll(/(?<=^|[ (])--([a-z-]+)(?: [A-Z][A-Z:]*\b)?/g, (flag, name: string) =>
      Object.hasOwn(optionsByFlag, name) ? `\`${optionsByFlag[name]}\`` : flag,
    );

function formatSuggestion(suggestion: Suggestion, folder: string): readonly string[] {
  if (typeof suggestion === "string") return [withOptionNames(suggestion)];
  const { purpose, command, dataFiles = [], args = [], flags = [] } = suggestion;
  // These need the supervisor of a local cluster.
  if (command === "cluster down") return [];
  if (command.startsWith("cluster replace "))
    return ["open an empty folder with a new `id`, `join`, and this node's id as `replaces`"];
  const words = [command, ...dataFiles.map((file) => `${folder}/${file}`), ...args, ...flags];
  return [`${purpose === undefined ? "" : `${purpose}: `}rusty-boat ${words.join(" ")}`];
}

/** The error has the code that the command line reports. */
export function toBoatError(failure: Failure, folder: string): BoatError {
  if (failure.kind === "bug") {
    const cause = Object.assign(new Error(failure.message), { stack: failure.stack });
    return new BoatError(failure.message, { code: "node-failed", applied: "no", cause });
  }
  const { code, message, reason, suggestions } = failure.details;
  const advice = suggestions.flatMap((suggestion) => formatSuggestion(suggestion, folder));
  const lines = [withOptionNames(`${message}: ${reason}`), ...advice.map((line) => `  - ${line}`)];
  return new BoatError(lines.join("\n"), { code, applied: "no" });
}
