/**
 * Decides for every public option what `undefined` means. A missing value never widens a call: if
 * omitting the option would make the call read, change or trust more, or count another amount,
 * `undefined` is an error, because it usually comes from a variable that is not set. Any other option
 * counts as omitted, so that wrappers can pass it through.
 *
 * tests/unit/library/missing-values.test.ts fails for a public option that is not listed here.
 */

/** @internal */
export type Refusal = {
  /** What to do instead. It follows "`NAME` is undefined; " in the error message. */
  readonly advice: string;
  /** An option that takes this one's place. If it has a value, the call is not widened. */
  readonly unless?: string;
};

/**
 * @internal The options of an encrypted backup are "refused-without-key": `undefined` is an error if
 * the backup would then not be encrypted, which only embedded/backup/node-backup.ts can tell.
 */
export type Decision = Refusal | "accepted" | "refused-without-key";

type Decisions = Readonly<Record<string, Decision>>;

const orOmit = (purpose: string): Refusal => ({ advice: `pass a value, or omit it ${purpose}` });

const each = (names: string, decision: Decision): Decisions =>
  Object.fromEntries(names.split(/\s+/).map((name) => [name, decision]));

const bound: Refusal = { advice: "pass a string, so that the call is not wider than you intend" };
const flag: Refusal = { advice: "pass true or false, or omit it" };
const singleNode = orOmit("for a single node");
const defaultCredentials = orOmit("to use the default credentials");
const queueLimits = "running runningPerGroup waitingPerGroup bytesPerGroup rate";

const byName: Decisions = {
  // Selectors
  prefix: { ...bound, unless: "key" },
  // `to` is also the cursor of a reverse list.
  to: { ...bound, unless: "prefix" },
  key: { ...bound, unless: "prefix" },
  group: orOmit("to select the whole queue"),
  state: { advice: "pass the state of the jobs" },
  olderThanMs: orOmit("to select jobs of any age"),
  all: { advice: "pass true, or omit it" },
  forMs: orOmit("to pause until `resume`"),

  // Conditions
  if: { advice: "pass an array of conditions, or omit it" },
  ifRevision: {
    advice:
      "write `entry?.revision ?? 0` to require that a missing key is still missing, or omit it",
  },
  ...each("ifAbsent keepLease dryRun bootstrap learner", flag),
  tags: orOmit("for an entry that no tag invalidates"),
  schema: orOmit("to skip the validation"),

  // Amounts
  ...each("by cost", { advice: "pass a number; the default is 1" }),
  mode: orOmit("to count the call"),

  // Leases
  lease: orOmit("for a key without a lease"),

  // Peers
  peers: { ...singleNode, unless: "join" },
  join: { ...singleNode, unless: "peers" },
  nodes: orOmit("to use the default cluster"),
  listen: orOmit("to use the default address"),
  clusterId: orOmit("to use the default ID"),
  boat: orOmit("to open another connection"),

  // Credentials
  secret: { ...defaultCredentials, unless: "secretFile" },
  secretFile: { ...defaultCredentials, unless: "secret" },
  quotaBytes: orOmit("for a named key without a quota"),
  ...each("backupKey backupKeyFile backupRecipients", "refused-without-key"),

  ...each(
    // Timeouts, expiry and callbacks
    `signal timeoutMs waitMs ttlMs ttl keepMs expiresAt log
    onError onMissed onProgress onCompleted onDuplicate onFailure`,
    "accepted",
  ),
  ...each(
    // Cursors, and the form of a result
    "from fromOldest after at limit linearizable reverse keysOnly live previous atLeader check",
    "accepted",
  ),
  ...each(
    // Steps
    "else clock unique",
    "accepted",
  ),
  ...each(
    // Jobs, schedules and workers
    `id name delayMs runAt priority attempts coalesce restartDelay keepIdMs keepFailedMs
    failedWith stack defaults cron everyMs timeZone overlap merge ${queueLimits}
    concurrency backoffMs backoffFor maxCrashes isolateAfterCrashes runTimeoutMs abortGraceMs
    keepFailedCount keepCompletedCount prefetch`,
    "accepted",
  ),
  ...each(
    // Without these, a call may do less.
    `read write widePrefixes inParts shared insecure repair replaces restoreIfEmpty
    repeatables stalled wrapData`,
    "accepted",
  ),
  ...each(
    // Settings of clients and nodes
    `advertise memoryBytes cacheMemoryBytes heartbeatMs electionMs seed
    backup backupKeepMs backupIntervalMs`,
    "accepted",
  ),
  ...each(
    // Settings of adapters
    "cache parser requestsTimeout publishOnSpecificResponseChannel",
    "accepted",
  ),
};

const newJob: Decisions = { group: "accepted" };

/** The exceptions, by the name of the call, or of the kind of argument. */
const byScope: Readonly<Record<string, Decisions>> = {
  ...Object.fromEntries(
    ["add", "addMany", "tx.add", "repeat", "queue"].map((call) => [call, newJob]),
  ),
  // The steps that add jobs have an internal `group`.
  txn: newJob,
  // In a range that is deleted or compared, the bounds are not cursors.
  "explicit range": { from: bound, to: bound },
  createKey: { ttlMs: orOmit("for a key that never expires") },
  "replaced limits": each(queueLimits, { advice: "pass null to remove the limit, or omit it" }),
  // Outside a cache, an adapter's default prefix is as narrow as any other.
  adapter: each("prefix key", "accepted"),
  // This `nodes` is a count.
  testCluster: { nodes: "accepted" },
};

/** @internal Returns undefined for an option that is not public. */
export function decisionOf(name: string, scope = ""): Decision | undefined {
  const exceptions = Object.hasOwn(byScope, scope) ? byScope[scope]! : byName;
  const decisions = Object.hasOwn(exceptions, name) ? exceptions : byName;
  return Object.hasOwn(decisions, name) ? decisions[name] : undefined;
}
