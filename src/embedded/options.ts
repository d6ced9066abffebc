/**
 * The options of `open`. The application's thread checks the options that it uses. The node's thread checks the rest (config.ts), so
 * that the application does not load the code of a node.
 */
import { resolve } from "node:path";
import { isTargetLocation } from "../backup/location.ts";
import { describeValue } from "../base/describe-value.ts";
import { Boat, BoatError } from "../index.ts";
import { exportSecretFile } from "../platform/secret-file.ts";

/** A line of the log of an embedded node. */
export type LogEntry = { readonly level: "info" | "warn" | "error"; readonly message: string };

/** Options of `open`. Without `peers`, `join`, `listen` and `advertise`, the node is alone and opens no port. */
export type OpenOptions = {
  /** The folder of the node's files, on a disk that persists. It is created if it does not exist. */
  readonly data: string;
  /**
   * The folder may be open already, in this process or in another one. Then the client uses that node, and runs it when its
   * process ends or closes it. Default: `open` fails with `folder-locked`.
   */
  readonly shared?: boolean;
  /** From 1 to 65535, and different for each member. Required with `peers` or `join`. Default: the id of the node in the folder, or 1. */
  readonly id?: number;
  /** All initial members, including this node. Each member gets the same list: `1=a:7101,2=b:7101,3=c:7101`. */
  readonly peers?: string;
  /** Instead of `peers`: the addresses of some members of a running cluster, which this node joins. */
  readonly join?: string | readonly string[];
  /** With `join`: the node gets the log, but does not vote. */
  readonly learner?: boolean;
  /** With `join`: the id of a member that is removed when this node becomes a voter. */
  readonly replaces?: number;
  /** The UDP address to bind to. Default: the node's own address, or all interfaces if that is a name. */
  readonly listen?: string;
  /** Where the other nodes reach this node. Default: its address in `peers`, or `listen`. */
  readonly advertise?: string;
  /** File with the secret of the cluster. A node with a port needs it. Default: the file `secret` in the folder. */
  readonly secretFile?: string;
  /** Runs without a secret, on loopback only. Every process of the machine can then control the node. */
  readonly insecure?: boolean;
  /** Twelve hex digits. Default: a hash of `peers`. Pass the old id if the addresses in `peers` change. */
  readonly clusterId?: string;
  /** If the journal is damaged, the node fetches the lost entries from the other nodes. Default: `open` fails. */
  readonly repair?: boolean;
  /** What the node may add to the memory of the process. The quota of the store follows from it. Default: a quarter of the container's limit, or of the machine. */
  readonly memoryBytes?: number;
  /** A folder or `s3://BUCKET/PREFIX`, the same for all instances. It gets a full copy, and then each change within about a second. */
  readonly backup?: string;
  /** Removes the files of the backup that no restore to a time within this period needs. Default: all stay. */
  readonly backupKeepMs?: number;
  /**
   * The store has the data of `backup` when `open` returns, or `open` fails. Another store in the
   * folder is replaced only if it has no keys.
   */
  readonly restoreIfEmpty?: boolean;
  /** Interval between the heartbeats of a leader. Default: 60. */
  readonly heartbeatMs?: number;
  /** Shortest election timeout, at least ten heartbeats. Default: 600. */
  readonly electionMs?: number;
  /** Timeout of calls without the option `timeoutMs`. Default: 5000. */
  readonly timeoutMs?: number;
  /** Ends `open` while it waits, for a join, a repair or a restore. It has no effect afterwards. */
  readonly signal?: AbortSignal;
  /** Gets the log of the node and its backup. Default: warnings and errors go to `process.emitWarning`. */
  readonly log?: (entry: LogEntry) => void;
  /** Called once if the node fails after `open`, for example because its disk is full. All calls fail with this error from then on. */
  readonly onFailure?: (error: BoatError) => void;
};

/** @internal The options that the node's thread gets. Their values are not checked yet. */
export type Settings = Omit<OpenOptions, keyof typeof ownRules>;

const isFunction = (value: unknown): boolean => typeof value === "function";
const isPath = (value: unknown): boolean =>
  typeof value === "string" && value.trim() !== "" && !value.includes("\0");

const ownRules = {
  timeoutMs: ["a number", (value: unknown) => typeof value === "number" && !Number.isNaN(value)],
  signal: ["an AbortSignal", (value: unknown) => isFunction(Object(value).addEventListener)],
  log: ["a function", isFunction],
  onFailure: ["a function", isFunction],
  backup: [
    "a folder or s3://BUCKET/PREFIX",
    (value: unknown) => isPath(value) && isTargetLocation(value as string),
  ],
  backupKeepMs: [
    "a number of at least 1000",
    (value: unknown) => typeof value === "number" && value >= 1000,
  ],
  shared: ["true or false", (value: unknown) => typeof value === "boolean"],
  restoreIfEmpty: ["true or false", (value: unknown) => typeof value === "boolean"],
} as const;

const pathRules = { data: ["a path", isPath], secretFile: ["a path", isPath] } as const;

const settingNames: readonly (keyof Settings)[] = [
  ...(["data", "id", "peers", "join", "learner", "replaces", "listen", "advertise"] as const),
  ...(["secretFile", "insecure", "clusterId", "repair", "memoryBytes"] as const),
  ...(["heartbeatMs", "electionMs"] as const),
];

/** @internal Throws a BoatError. */
export function toSettings(options: OpenOptions, call: string): Settings {
  Boat.checkFields(options, [...settingNames, ...Object.keys(ownRules)], call, "the options");
  const invalid = (problem: string): BoatError =>
    new BoatError(`${call}: ${problem}`, { code: "invalid-argument", applied: "no" });
  for (const [name, [expected, isValid]] of Object.entries({ ...pathRules, ...ownRules })) {
    const value = options[name as keyof OpenOptions];
    if ((value === undefined && name !== "data") || isValid(value)) continue;
    throw invalid(`\`${name}\` must be ${expected}, not ${describeValue(value)}`);
  }
  for (const name of ["restoreIfEmpty", "backupKeepMs"] as const)
    if (options[name] && options.backup === undefined)
      throw invalid(`\`${name}\` needs \`backup\``);
  const { data, secretFile } = options;
  return {
    ...Object.fromEntries(settingNames.map((name) => [name, toCopyable(options[name])])),
    data: resolve(data),
    ...(secretFile === undefined ? {} : { secretFile: prepareSecretFile(resolve(secretFile)) }),
  };
}

/** A pipe can be read only once. This thread reads it, and each thread of the node gets its content. */
function prepareSecretFile(path: string): string {
  try {
    return exportSecretFile(path);
  } catch {
    // The node's thread reports what is wrong with the file.
    return path;
  }
}

/** @internal The application may change its working directory. */
export const resolveLocation = (backup: string): string =>
  backup.startsWith("s3://") ? backup : resolve(backup);

/** @internal Replaces an option value that cannot be sent to the node's thread. No option accepts it. */
export type Uncopyable = { readonly description: string };

/** Functions and many objects cannot be sent to a thread, so only their description is sent. */
function toCopyable(value: unknown): unknown {
  if (Array.isArray(value)) return value.map((item) => (typeof item === "string" ? item : null));
  return ["undefined", "string", "number", "boolean"].includes(typeof value)
    ? value
    : ({ description: describeValue(value) } satisfies Uncopyable);
}
