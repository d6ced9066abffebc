/**
 * The options of `open`. The application's thread validates only the options that it uses itself.
 * The node's thread validates the rest (see config.ts), so that the application's thread does not
 * have to load the node's code.
 */

import { resolve } from "node:path";
import { isTargetLocation } from "../backup/location.ts";
import { describeValue } from "../base/describe-value.ts";
import { BoatError } from "../index.ts";
import { checkFields } from "../internal.ts";
import { exportSecretFile } from "../platform/secret-file.ts";

/** A log message from an embedded node, as passed to the `log` option of `open`. */
export type LogEntry = { readonly level: "info" | "warn" | "error"; readonly message: string };

/**
 * Options for `open`, which runs a node inside the application's process.
 *
 * If none of `peers`, `join`, `listen` and `advertise` is set, the node runs as a single-node
 * cluster and opens no network port.
 */
export type OpenOptions = {
  /**
   * Path of the data folder, where the node stores its files. The folder must be on persistent
   * storage. `open` creates the folder if necessary.
   */
  readonly data: string;
  /**
   * Allows the data folder to be opened more than once, from this process or from other processes.
   * If the folder is already open, the new client uses the running node. When the process that runs
   * the node exits or closes its client, one of the remaining clients takes over the node.
   *
   * Defaults to false, in which case `open` fails with `folder-locked` if the folder is in use.
   */
  readonly shared?: boolean;
  /**
   * The node's ID, from 1 to 65535, which must be unique in the cluster. Required with `peers` or
   * `join`. Defaults to the ID of the node already in the data folder, or 1 for a new folder.
   */
  readonly id?: number;
  /**
   * The IDs and addresses of all initial cluster members, including this node, for example
   * `1=a:7101,2=b:7101,3=c:7101`. Pass the same list to every member.
   */
  readonly peers?: string;
  /**
   * The `host:port` addresses of one or more members of a running cluster for this node to join.
   * Requires `id`, and either `listen` or `advertise`. Cannot be combined with `peers`.
   */
  readonly join?: string | readonly string[];
  /**
   * Joins as a learner, which replicates the log but does not vote. Requires `join`. Defaults to
   * false.
   */
  readonly learner?: boolean;
  /**
   * The ID of the member that this node replaces. That member is removed from the cluster when this
   * node becomes a voter. Requires `join`.
   */
  readonly replaces?: number;
  /**
   * Whether the node may create a new cluster if its data folder is empty. Defaults to true. A node
   * that started alone must set it to false before other nodes can join. If that node loses its data,
   * `open` then fails instead of creating a second store, even with `restoreIfEmpty`.
   */
  readonly bootstrap?: boolean;
  /**
   * The UDP address to bind to, as `host:port`. Defaults to the node's own address from `advertise`
   * or `peers`, or to all interfaces if that address is a host name other than `localhost`.
   */
  readonly listen?: string;
  /**
   * The address at which other nodes reach this node, as `host:port`. Defaults to the node's
   * address in `peers`, or else to `listen`.
   */
  readonly advertise?: string;
  /**
   * Path of the file that contains the cluster secret. A node that opens a port needs one, unless
   * `insecure` is set. Defaults to the file `secret` in the data folder.
   */
  readonly secretFile?: string;
  /**
   * Allows a node with a port to run without a secret, on a loopback address only. Any process on
   * the machine can then control the node. Defaults to false.
   */
  readonly insecure?: boolean;
  /**
   * The cluster ID, as 12 hexadecimal digits. Defaults to a hash of `peers`, so pass the existing
   * ID if you change the addresses in `peers`.
   */
  readonly clusterId?: string;
  /**
   * Repairs a corrupt journal (the write-ahead log) by fetching the lost entries from the other
   * nodes. Defaults to false, in which case `open` fails if the journal is corrupt.
   */
  readonly repair?: boolean;
  /**
   * The amount of memory, in bytes, that the node may use in addition to the application's own
   * memory. This option also determines the store's quota. Defaults to a quarter of the container's
   * memory limit or the machine's memory. The minimum is 128 MiB.
   */
  readonly memoryBytes?: number;
  /**
   * Enables continuous backup to a folder or to `s3://BUCKET/PREFIX`. A full copy is written first,
   * and after that each change is saved within about a second. Use the same location for all
   * instances.
   */
  readonly backup?: string;
  /**
   * The backup retention period in milliseconds, at least 1000. The store can be restored to any
   * time within this period. Older backup files are deleted once they are no longer needed for such
   * a restore. By default, all files are kept. Requires `backup`.
   */
  readonly backupKeepMs?: number;
  /**
   * How often changes are saved, in milliseconds, from 1000 (the default) to an hour. A longer
   * interval needs fewer S3 requests, but a lost disk loses more writes. Requires `backup`.
   */
  readonly backupIntervalMs?: number;
  /**
   * Encrypts the backup with the first key in this file, which `rusty-boat cluster backup-key` or
   * `age-keygen` creates. Further keys in the file decrypt older backup files. Keep a copy of the
   * file on another machine, because the backup cannot be restored without it. Requires `backup`.
   */
  readonly backupKeyFile?: string;
  /**
   * The text of a key file, as an alternative to `backupKeyFile`, which takes precedence. Defaults
   * to the environment variable RUSTY_BOAT_BACKUP_KEY. Requires `backup`.
   */
  readonly backupKey?: string;
  /**
   * Additional public keys (`age1…`) to encrypt the backup for, such as an offline recovery key.
   * Requires a key.
   */
  readonly backupRecipients?: readonly string[];
  /**
   * Restores from `backup` on startup if the store is empty. If a backup exists, the store contains
   * the backup's data by the time `open` resolves. Requires `backup`. Defaults to false.
   *
   * The backup may come from a different store than the one in the data folder. In that case, the
   * folder's store is replaced if it has no keys. If it has keys, `open` fails.
   */
  readonly restoreIfEmpty?: boolean;
  /** Interval between the leader's heartbeats, in milliseconds. Defaults to 60. */
  readonly heartbeatMs?: number;
  /**
   * Minimum election timeout in milliseconds, which must be at least ten times `heartbeatMs`.
   * Defaults to 600.
   */
  readonly electionMs?: number;
  /**
   * The deadline in milliseconds for calls that do not set their own `timeoutMs`. It includes any
   * wait behind the client's other calls. By default, a call gets 5000 ms from when it is sent.
   */
  readonly timeoutMs?: number;
  /**
   * The memory, in bytes, in which the client keeps the cache entries that it has read. With 0,
   * every hit is a request. Default: 16 MiB.
   */
  readonly cacheMemoryBytes?: number;
  /**
   * A signal that aborts `open` while the call is waiting, for example for a join, a repair or a
   * restore. The signal has no effect once `open` has resolved.
   */
  readonly signal?: AbortSignal;
  /**
   * Receives the log messages of the node and its backup. By default, warnings and errors are
   * passed to `process.emitWarning`, and other messages are dropped.
   */
  readonly log?: (entry: LogEntry) => void;
  /**
   * Called once if the node fails after `open` has resolved, for example because the disk of a
   * single-node cluster is full. From then on, every call on the client fails with the same error
   * that this callback received.
   */
  readonly onFailure?: (error: BoatError) => void;
};

/**
 * @internal The options that are passed to the node's thread. Their values have not been validated
 * yet.
 */
export type Settings = Omit<OpenOptions, keyof typeof ownRules>;

const isFunction = (value: unknown): boolean => typeof value === "function";
const isPath = (value: unknown): boolean =>
  typeof value === "string" && value.trim() !== "" && !value.includes("\0");

const ownRules = {
  timeoutMs: ["a number", (value: unknown) => typeof value === "number" && !Number.isNaN(value)],
  cacheMemoryBytes: [
    "a number of at least 0",
    (value: unknown) => Number.isFinite(value) && (value as number) >= 0,
  ],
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
  backupIntervalMs: [
    "a number from 1000 to 3600000",
    (value: unknown) => typeof value === "number" && value >= 1000 && value <= 3_600_000,
  ],
  backupKeyFile: ["a path", isPath],
  backupKey: ["a string", (value: unknown) => typeof value === "string"],
  backupRecipients: [
    "an array of public keys",
    (value: unknown) => Array.isArray(value) && value.every((item) => typeof item === "string"),
  ],
  shared: ["true or false", (value: unknown) => typeof value === "boolean"],
  restoreIfEmpty: ["true or false", (value: unknown) => typeof value === "boolean"],
} as const;

const pathRules = { data: ["a path", isPath], secretFile: ["a path", isPath] } as const;

const settingNames: readonly (keyof Settings)[] = [
  ...(["data", "id", "peers", "join", "learner", "replaces", "listen", "advertise"] as const),
  ...(["secretFile", "insecure", "clusterId", "repair", "memoryBytes"] as const),
  ...(["heartbeatMs", "electionMs", "bootstrap"] as const),
];

/**
 * @internal Validates the options that the application's thread uses, and returns the rest for the
 * node's thread. Throws a BoatError if an option is invalid.
 */
export function toSettings(options: OpenOptions, call: string): Settings {
  checkFields(options, [...settingNames, ...Object.keys(ownRules)], call, "the options");
  const invalid = (problem: string): BoatError =>
    new BoatError(`${call}: ${problem}`, { code: "invalid-argument", applied: "no" });
  for (const [name, [expected, isValid]] of Object.entries({ ...pathRules, ...ownRules })) {
    const value = options[name as keyof OpenOptions];
    if ((value === undefined && name !== "data") || isValid(value)) continue;
    throw invalid(`\`${name}\` must be ${expected}, not ${describeValue(value)}`);
  }
  for (const name of [
    "restoreIfEmpty",
    "backupKeepMs",
    "backupIntervalMs",
    "backupKeyFile",
    "backupKey",
  ] as const)
    if (options[name] && options.backup === undefined)
      throw invalid(`\`${name}\` needs \`backup\``);
  if (options.backupRecipients?.length && options.backup === undefined)
    throw invalid("`backupRecipients` needs `backup`");
  const { data, secretFile } = options;
  return {
    ...Object.fromEntries(settingNames.map((name) => [name, toCopyable(options[name])])),
    data: resolve(data),
    ...(secretFile === undefined ? {} : { secretFile: prepareSecretFile(resolve(secretFile)) }),
  };
}

/**
 * Prepares the secret file for use by the node's threads. The file may be a pipe, which can only be
 * read once. In that case, the calling thread reads the pipe and passes the content on to the
 * node's threads.
 */
function prepareSecretFile(path: string): string {
  try {
    return exportSecretFile(path);
  } catch {
    // Let the node's thread report what is wrong with the file.
    return path;
  }
}

/**
 * @internal Makes a backup folder's path absolute, because the application may change its working
 * directory later.
 */
export const resolveLocation = (backup: string): string =>
  backup.startsWith("s3://") ? backup : resolve(backup);

/**
 * @internal A placeholder for an option value that cannot be sent to the node's thread. No option
 * accepts the placeholder, so validation always fails.
 */
export type Uncopyable = { readonly description: string };

/**
 * Makes an option value safe to send to a thread. Functions and many objects cannot be copied, so
 * they are replaced with a description.
 */
function toCopyable(value: unknown): unknown {
  if (Array.isArray(value)) return value.map((item) => (typeof item === "string" ? item : null));
  return ["undefined", "string", "number", "boolean"].includes(typeof value)
    ? value
    : ({ description: describeValue(value) } satisfies Uncopyable);
}
