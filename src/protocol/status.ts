/**
 * A node's status, as one table that both formats and parses it. The rows are in the order of the
 * text. replica/status-reporter.ts collects the values, and client/status/node-status.ts derives
 * what clients use.
 *
 *    (node 1 (role leader) (term 3) … (applied 42) … (journal …) (waiting …) (counters …))
 *
 * The text is read by other releases, and by users' scripts. Never rename or change a field. A new
 * field must not be `required`, even inside another field, because older nodes do not send it.
 */
import {
  formatClusterId,
  isNodeId,
  type NodeId,
  noRevision,
  noStore,
  type Revision,
} from "../base/ids.ts";
import { formatSexp, parseSexp, SexpError } from "../base/sexpr.ts";
import {
  atom,
  convert,
  flag,
  formatItems,
  integer,
  listField,
  many,
  nullable,
  oneOf,
  optional,
  orNone,
  parenthesized,
  required,
  type Syntax,
  struct,
  text,
  type ValueOf,
  withDefault,
  word,
} from "../base/sexpr-syntax.ts";
import { firstLevel } from "../machine/feature-level.ts";
import { limitUseOfSexp, limitUseToSexp } from "../machine/shared-limits.ts";

const nodeId = convert(
  integer,
  (id: NodeId) => id,
  (id) => (isNodeId(id) ? id : undefined),
);
const revision = integer as Syntax<Revision>;

/** The ID of a cluster, a store or an incarnation, as 12 hex digits. */
const hexId = convert(text, formatClusterId, (digits) => {
  const id = Number.parseInt(digits, 16);
  return Number.isInteger(id) ? id : undefined;
});

/** Reads a malformed level as null, because a missing level means the first level. */
const level: Syntax<number | null> = {
  format: integer.format,
  parse(items) {
    const value = items.length === 1 ? integer.parse(items, 0) : undefined;
    return value !== undefined && value >= firstLevel ? value : null;
  },
};

/** `1` or `0`. Anything else, including a missing item, reads as false. */
const bit: Syntax<boolean> = {
  format: (isSet, items) => integer.format(Number(isSet), items),
  parse: (items, at) => integer.parse(items, at) === 1,
};

/** A number that reads as 0 if the node does not report it. */
const count = (name: string): Syntax<number> => withDefault(name, integer, 0);

const memberAddress = parenthesized(struct({ id: nodeId, address: text }));

const snapshot = {
  last: optional("last", struct({ index: integer, term: integer })),
  bytes: count("bytes"),
};

const capacity = struct({
  memoryBytes: required("memory", integer),
  diskBytes: required("disk", integer),
  surchargeBytes: optional("surcharge", integer),
});

/** A membership configuration, such as `(voters 1 2 3) (learners 4)`. */
export const configurationSyntax = struct({
  voters: withDefault("voters", many(integer), []),
  outgoing: listField("outgoing", integer),
  learners: listField("learners", integer),
  /** Set once the membership has changed. */
  memberInfo: optional(
    "member-info",
    many(parenthesized(struct({ id: integer, address: orNone(text), incarnation: orNone(hexId) }))),
  ),
  /** The IDs of members that were removed. */
  former: listField("former", integer),
});

/** For example `(id "5f0c…") (parent "1b7e…") (unnamed-until 0) (restore "…")`. */
export const identitySyntax = struct({
  id: required("id", hexId),
  parent: withDefault("parent", hexId, noStore, (id) => id === noStore),
  unnamedUntil: withDefault("unnamed-until", revision, noRevision),
  restoreMark: nullable("restore", text),
});

const space = struct({
  /** The size of the store as counted toward the quota. */
  usedBytes: required("used", integer),
  /** The cluster's quota, or null if it has none yet. */
  quota: nullable("quota", capacity),
  /** The largest store that this node's memory and disk can hold. */
  capacity: required("capacity", capacity),
  /** The number of completed jobs whose data the node has dropped. Omitted if it is zero. */
  droppedJobs: optional("dropped-job-data", integer),
  /**
   * The parts of the store's size. Unlike `usedBytes`, they include all data that can be dropped.
   * Absent below feature level 6, and if the size is a simple sum.
   */
  breakdown: optional(
    "breakdown",
    struct({
      /** The size of the keys and leases. */
      storedBytes: required("stored", integer),
      /** The size of the queues' index, including the part that is free of charge. */
      indexBytes: count("index"),
      /** The parts of these two sizes that dropping the data of all completed jobs would free. */
      droppableBytes: count("droppable"),
      droppableIndexBytes: count("droppable-index"),
      /** The amount from which the quota's surcharge is calculated. Only present if there is one. */
      savedBytes: optional("savings", integer),
    }),
  ),
  /** The largest store that the node's memory holds below feature level 6, if that is less. */
  earlierCapacityBytes: optional("earlier-capacity", integer),
});

export type SpaceBreakdown = NonNullable<ValueOf<typeof space>["breakdown"]>;

const rows = {
  id: nodeId,

  // Raft
  /** The node's Raft role, or "repairing" or "replaying". */
  role: optional("role", word),
  term: optional("term", integer),
  votedFor: optional("voted-for", orNone(integer)),
  leader: withDefault("leader", orNone(integer), null),
  commit: optional("commit", integer),
  durable: optional("durable", integer),
  log: optional(
    "log",
    struct({ first: optional("first", integer), last: required("last", integer) }),
  ),
  configuration: optional("members", configurationSyntax),
  /** Set during a membership change. `index` is the log index of the current configuration. */
  changing: optional("changing", struct({ index: count("index") })),
  /** Only reported by a leader. */
  followers: optional(
    "followers",
    many(
      parenthesized(
        struct({
          id: integer,
          match: required("match", integer),
          next: optional("next", integer),
          mode: optional("mode", word),
          inFlight: optional("in-flight", integer),
        }),
      ),
    ),
  ),
  /** The followers that have not responded to this leader for a full election timeout. */
  silentFollowers: listField("silent-followers", integer),

  // Addresses, flags and software
  /** The member addresses that the node knows. */
  addresses: withDefault("addresses", many(memberAddress), []),
  /** The members from which the node has not received anything for a while. */
  unheard: listField("unheard", integer),
  /** The IDs of the secrets that the node accepts. There are two during a rotation. */
  secrets: withDefault("secrets", many(text), []),
  /** The node's cluster ID, and the address that it gives to its peers. */
  cluster: optional("cluster-id", hexId),
  advertised: optional("advertises", text),
  /** The IDs in the node's `--peers` flag, if that flag lists several nodes. */
  initialMembers: listField("initial-members", integer),
  /** Whether the node's flags would create a cluster on an empty data folder. */
  bootstrapsAlone: flag("bootstraps-alone"),
  /** The release that the node is running. Null for a simulated node. */
  release: nullable("release", text),
  /** The highest feature level that the node's release supports. */
  supportedLevel: optional("supported-level", level),
  /** The cluster's feature level, as of the last entry that the node has applied. */
  level: optional("level", level),
  /**
   * Set by a leader that supports the next level, but would refuse its commands. Other nodes may not
   * have applied the cluster's level yet, and a new cluster may still be choosing it. Only the short
   * status has this field.
   */
  isLevelSettled: flag("level-is-settled"),

  // The store and the files
  applied: optional("applied", integer),
  /** The number of entries that a repair has yet to fetch. */
  missing: optional("missing", integer),
  /** Absent while the node is repairing its journal, replaying its log or loading a snapshot. */
  store: optional(
    "store",
    struct({
      revision: optional("revision", integer),
      keys: count("keys"),
      sessions: count("sessions"),
      hash: optional("hash", text),
      leases: count("leases"),
    }),
  ),
  /** Null if the store has no ID, or if the node currently has no store. */
  identity: nullable("identity", identitySyntax),
  /** Set while the node's store is empty and `restoreIfEmpty` makes its clients wait. */
  awaitsRestore: flag("awaits-restore"),
  journal: optional("journal", struct({ position: count("position"), durable: count("durable") })),
  currentSnapshot: optional("snapshot", struct(snapshot)),
  takingSnapshot: optional("taking-snapshot", struct({ last: count("last") })),
  receivingSnapshot: optional(
    "receiving-snapshot",
    struct({ ...snapshot, receivedBytes: count("received") }),
  ),
  loadingSnapshot: optional(
    "loading-snapshot",
    struct({ ...snapshot, loadedBytes: count("loaded") }),
  ),
  /** The field is repeated for each follower. */
  sendingSnapshots: many(
    required("sending-snapshot", struct({ to: count("to"), last: count("last") })),
  ),
  waiting: optional(
    "waiting",
    struct({
      writes: count("writes"),
      reads: count("reads"),
      messages: count("messages"),
      /** Nested here, because `cluster show` of any release prints all unknown top-level fields. */
      logWindow: optional(
        "log-window",
        struct({ sizeUs: count("size-us"), usedUs: count("used-us") }),
      ),
    }),
  ),
  /** How the store began, and where its members have run. Recorded from feature level 7. */
  origin: nullable(
    "origin",
    struct({ kind: oneOf("founded", "restored", "recovered"), unixMs: integer }),
  ),
  /** Whether an operator has restored the store, rather than `restoreIfEmpty`. From level 10. */
  isRestoredByOperator: flag("restored-by-operator"),
  memberHistory: listField("member-history", memberAddress),
  /** Absent below feature level 9, and while the node has no store. */
  caches: optional(
    "caches",
    struct({
      /** What the entries count toward the store's quota. */
      bytes: required("bytes", integer),
      entries: required("entries", integer),
      /** The entries that this node has evicted since it loaded the store. It is not replicated. */
      evictions: required("evictions", integer),
    }),
  ),
  /** Like `caches`, for the counters of the limiters' windows. Absent below feature level 10. */
  windowCounters: optional(
    "window-counters",
    struct({
      bytes: required("bytes", integer),
      counters: required("counters", integer),
      evictions: required("evictions", integer),
    }),
  ),
  /** The number of keys under the caches' prefix, if a store below feature level 9 has any. */
  reservedKeys: optional("reserved-keys", integer),
  /** Whether the node is embedded in an application with the `backup` option. */
  offersBackup: flag("offers-backup"),
  watches: optional(
    "watches",
    struct({
      watchers: count("watchers"),
      firstRevision: count("first"),
      filters: count("filters"),
      keptBytes: count("kept-bytes"),
    }),
  ),

  // Member facts (replica/fact-keeper.ts)
  space: nullable("space", space),
  /** The larger capacity that the node reports during a restore. */
  fallbackCapacity: optional("fallback-capacity", capacity),
  /** The URLs at which each member serves etcd clients, as far as this node knows. */
  clientUrls: listField("client-urls", parenthesized(struct({ id: integer, urls: many(text) }))),
  /** How far each node's clock is ahead of the store's time. Only reported by a leader. */
  clocks: withDefault(
    "clocks",
    many(parenthesized(struct({ node: integer, skewMs: integer }))),
    [],
  ),
  /** The last jump of the wall-clock time that the node observed while it was the leader. */
  clockJump: nullable("clock-jump", struct({ stepMs: integer, agoMs: integer, isCorrection: bit })),

  // Monitors and problems
  /** The latest progress that a backup has reported to this node since the node started. */
  backup: nullable(
    "backup",
    struct({ revision: required("revision", integer), ageMs: required("age-ms", integer) }),
  ),
  /** The usage of the shared limits. */
  limits: listField(
    "limits",
    atom(limitUseToSexp, (item) => limitUseOfSexp(item) ?? undefined),
  ),
  /** The clients that have recently had to wait for their turn for several seconds. */
  heldBackClients: listField("held-back", required("client", required("name", text))),
  /**
   * Reports of committed entries that are missing from the leader's log. A follower reports only on
   * itself, and a leader reports on its followers.
   */
  lostCommits: listField(
    "lost-commits",
    parenthesized(
      struct({
        node: integer,
        leader: required("leader", integer),
        commit: required("commit", integer),
      }),
    ),
  ),
  slowFollowers: listField(
    "slow-followers",
    parenthesized(
      struct({ node: integer, receivedBytesPerSecond: integer, writtenBytesPerSecond: integer }),
    ),
  ),
  /**
   * The time at which the election timer fires, and the longest possible timeout. `dueMs` counts from
   * the node's start, because a client has its own clock. Only activity reports include this field,
   * since it changes with every heartbeat.
   */
  electionTimer: optional(
    "election-timer",
    struct({ dueMs: required("due-ms", integer), maxMs: required("max-ms", integer) }),
  ),
  counters: withDefault(
    "counters",
    many(parenthesized(struct({ name: word, count: integer }))),
    [],
  ),
  /** "stalled" means that a journal write has been running for longer than an election timeout. */
  disk: nullable("disk", oneOf("stalled", "full")),
  isRemoved: flag("removed"),
  /** Whether the node is still missing entries that were committed before it started. */
  isCatchingUp: flag("catching-up"),
  /** Why writes are being throttled. Null unless the node is a leader that is throttling them. */
  slowdown: nullable("slows-writes", struct({ cause: oneOf("snapshot"), node: integer })),
  /**
   * The size of the undelivered replies that the node holds for all its clients before it drops some.
   * The full status omits it.
   */
  replyBytesMax: optional("reply-bytes", integer),
  /**
   * The initial members that have not confirmed this node's identity yet. The node does not vote
   * until all of them have.
   */
  unconfirmedBy: listField("unconfirmed-by", integer),
  /** The members that have recorded a different data folder for this node's ID. */
  rejectedBy: listField("rejected-by", integer),
  /** Problems that prevent clients from using the node's HTTP gateway or etcd gateway. */
  gatewayProblems: listField("gateway-problems", text),
};

/** The role that a node reports while it loads its snapshot and replays its log. */
export const replayingRole = "replaying";

/**
 * The rows that every client reads once a second. A serving node answers that poll with the short
 * status, which has these rows except for `role`. The full status would not fit in one datagram.
 */
const shortRows = [
  "id",
  "role",
  "addresses",
  "unheard",
  "release",
  "supportedLevel",
  "level",
  "isLevelSettled",
  "store",
  "identity",
  "awaitsRestore",
  "slowdown",
  "replyBytesMax",
] as const;

const fullSyntax = struct(rows);

/** A parsed status. A field that the node did not report has its row's default, or is absent. */
export type StatusFields = ValueOf<typeof fullSyntax>;
export type ShortStatusFields = Pick<StatusFields, (typeof shortRows)[number]>;

/** The values for some rows, as a component of a node reports them. Undefined omits the field. */
export type StatusValues<Name extends keyof StatusFields> = {
  readonly [Row in Name]: StatusFields[Row] | undefined;
};

/** The rows that a state machine adds to the full status. It must give each of them a value. */
export type MachineDetails = StatusValues<
  | "origin"
  | "isRestoredByOperator"
  | "memberHistory"
  | "caches"
  | "windowCounters"
  | "reservedKeys"
  | "offersBackup"
>;

/** The rows that a state machine, its service and its facts can fill. The replica fills the others. */
export type MachineStatus = Partial<
  StatusValues<
    | "store"
    | "identity"
    | "awaitsRestore"
    | keyof MachineDetails
    | "watches"
    | "space"
    | "fallbackCapacity"
    | "clientUrls"
    | "clocks"
    | "clockJump"
  >
>;

/** Formats and parses a status that has the given rows. */
type StatusText<Fields> = {
  format(values: { readonly [Row in keyof Fields]?: Fields[Row] | undefined }): string;
  /** Returns null if the text is not a status. */
  parse(text: string): Fields | null;
};

function statusText<Fields>(syntax: Syntax<Fields>): StatusText<Fields> {
  const node = required("node", syntax);
  return {
    format: (values) => formatSexp(formatItems(node, values as Fields)[0]!),
    parse(text) {
      try {
        return node.parse([parseSexp(text)], 0) ?? null;
      } catch (error) {
        if (error instanceof SexpError) return null;
        throw error;
      }
    },
  };
}

/** The names of all rows, as they appear in `StatusFields`. */
export const rowNames: readonly string[] = Object.keys(rows);

export const fullStatus: StatusText<StatusFields> = statusText(fullSyntax);

/** Also parses a full status, of which it skips the other rows. */
export const shortStatus: StatusText<ShortStatusFields> = statusText(
  struct(
    Object.fromEntries(shortRows.map((name) => [name, rows[name]])),
  ) as Syntax<ShortStatusFields>,
);
