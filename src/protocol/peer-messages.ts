/**
 * Messages between servers: Raft messages, and messages for journal repair, identity exchange,
 * feature levels and divergence detection.
 *
 * The frequent Raft messages are arrays of numbers and use a faster, dedicated encoder:
 *
 *    append-request      term, previous index, previous term, commit index, entries
 *    append-response     term, 0, match index  |  term, 1, previous index, hint index, hint term
 *    heartbeat           term, commit index, round, cluster time in ms
 *    heartbeat-response  term, round, match index
 *
 * `entries` is a single binary value that contains the encoded entries (entry.ts) back to back.
 */
import { assert } from "../base/assert.ts";
import { idLimits, type LogIndex, millis, type NodeId, type Term } from "../base/ids.ts";
import { type TermRange, termRangesMax } from "../raft/log.ts";
import { configurationProblem } from "../raft/membership.ts";
import type { AppendRequest, Message, MessageKind } from "../raft/message.ts";
import type { Entry, EntryId, SnapshotId } from "../raft/types.ts";
import { areClientUrls, clientUrlLimits } from "./client-urls.ts";
import type { DatagramKind } from "./datagram.ts";
import { entryBytes, entryEnd, readEntry, writeEntry } from "./entry.ts";
import { headerBytesMax, packer, unpacker } from "./messagepack.ts";
import {
  addressText,
  array,
  boolean,
  bytes,
  index,
  integer,
  level,
  nullable,
  oneOf,
  optional,
  positive,
  type Schema,
  struct,
  term,
  text,
  uint,
  uint32,
  union,
  type ValueOf,
} from "./schema.ts";

/**
 * Returns true if the entry ID is valid: its index and term must be either both nonzero or both 0.
 * The ID (0, 0) denotes the position before the first entry.
 */
const isEntryId = (id: EntryId): boolean => (id.index === 0) === (id.term === 0);
const isEntry = (id: EntryId): boolean => id.index > 0 && id.term > 0;

const entryId = struct({ index, term }).where(isEntryId);
const snapshot: Schema<SnapshotId> = struct({
  last: entryId.where(isEntry),
  bytes: uint,
  checksum: uint32,
});
const chunk = bytes(Number.POSITIVE_INFINITY).where(({ length }) => length > 0);

/**
 * The kinds of Raft messages that are encoded with a schema, which are all kinds except the most
 * frequent. A message body omits the kind, because the datagram header contains it. The sender and
 * receiver are omitted as well, since the channel identifies them.
 */
type DeclaredKind = Exclude<
  MessageKind,
  "append-request" | "append-response" | "heartbeat" | "heartbeat-response"
>;
type BodyOf<Kind> = Omit<Extract<Message, { readonly kind: Kind }>, "kind" | "from" | "to">;

const answer = oneOf({
  granted: 0,
  "stale-term": 1,
  "already-voted": 2,
  "log-behind": 3,
  "leader-alive": 4,
});
const reason = oneOf({ timeout: 0, transfer: 1 });

/**
 * The schema for a term number of at least 1. Term 0 is excluded because the first election starts
 * term 1.
 */
const startedTerm = integer<Term>(1, idLimits.uint48Max);

const declared: { readonly [Kind in DeclaredKind]: Schema<BodyOf<Kind>> } = {
  "pre-vote-request": struct({ term: startedTerm, lastEntry: entryId }).where(
    (message) => message.lastEntry.term <= message.term,
  ),
  "pre-vote-response": struct({ term, answer }),
  "vote-request": struct({ term: startedTerm, lastEntry: entryId, reason }).where(
    (message) => message.lastEntry.term <= message.term,
  ),
  "vote-response": struct({ term: startedTerm, answer }),
  "timeout-now": struct({ term: startedTerm }),
  "read-index-request": struct({ term: startedTerm, id: uint }),
  "read-index-response": struct({ term: startedTerm, id: uint, index }),
  "snapshot-request": struct({ term: startedTerm, snapshot, offset: uint, chunk }).where(
    (message) =>
      message.snapshot.last.term <= message.term &&
      message.offset + message.chunk.length <= message.snapshot.bytes,
  ),
  "snapshot-response": struct({ term: startedTerm, snapshot, receivedBytes: uint }).where(
    (message) =>
      message.snapshot.last.term <= message.term && message.receivedBytes <= message.snapshot.bytes,
  ),
};

const isDeclared = (kind: DatagramKind): kind is DeclaredKind => kind in declared;

/** Encodes the body of a Raft message. The caller owns the result. */
export function encodeMessage(message: Message, cache?: AppendCache): Uint8Array {
  packer.begin();
  switch (message.kind) {
    case "append-request":
      return cache?.encode(message) ?? encodeAppend(message);
    case "append-response": {
      const { term, answer } = message;
      if (answer.kind === "accepted") packer.array(3, [term, 0, answer.index]);
      else packer.array(5, [term, 1, answer.previous, answer.hint.index, answer.hint.term]);
      break;
    }
    case "snapshot-request":
      return encodeSnapshotRequest(message);
    case "heartbeat":
      packer.array(4, [message.term, message.commitIndex, message.round, message.clusterTime]);
      break;
    case "heartbeat-response":
      packer.array(3, [message.term, message.round, message.matchIndex]);
      break;
    default:
      // The cast is needed because the compiler cannot tell that the schema matches the message's
      // kind.
      return declared[message.kind].encode(message as never);
  }
  return packer.toBytes();
}

/**
 * Decodes the body of a Raft message, or returns null if it is malformed. Never throws. The result
 * does not share memory with `body`.
 */
export function decodeMessage(
  kind: DatagramKind,
  body: Uint8Array,
  endpoints: { readonly from: NodeId; readonly to: NodeId },
): Message | null {
  if (isDeclared(kind)) {
    const fields = declared[kind].decode(body);
    return fields === null ? null : ({ kind, ...endpoints, ...fields } as Message);
  }
  // Avoid spreading `endpoints` below. These messages are frequent, and a spread is several times
  // slower.
  const { from, to } = endpoints;
  const fieldCount = unpacker.begin(body);
  const term = unpacker.termOrIndex();
  if (!term) return null;
  switch (kind) {
    case "append-request": {
      const previous = readEntryId(term);
      const commitIndex = unpacker.termOrIndex();
      const entriesAt = unpacker.skipBinary();
      if (fieldCount !== 5 || previous === null || commitIndex === null) return null;
      if (entriesAt === null || !unpacker.isAtEnd()) return null;
      const entries = decodeEntries(unpacker.bytes(), entriesAt, previous);
      if (entries === null || (entries.at(-1)?.term ?? 0) > term) return null;
      return { kind, from, to, term, previous, entries, commitIndex };
    }
    case "append-response": {
      const isRejected = unpacker.uint48();
      const at = unpacker.termOrIndex();
      if (at === null) return null;
      if (isRejected === 0) {
        if (fieldCount !== 3 || !unpacker.isAtEnd()) return null;
        return { kind, from, to, term, answer: { kind: "accepted", index: at } };
      }
      const hint = readEntryId(term);
      if (isRejected !== 1 || fieldCount !== 5 || hint === null || !unpacker.isAtEnd()) return null;
      return { kind, from, to, term, answer: { kind: "rejected", previous: at, hint } };
    }
    case "heartbeat": {
      const commitIndex = unpacker.termOrIndex();
      const round = unpacker.uint48();
      const clusterTime = unpacker.uint48();
      if (fieldCount !== 4 || commitIndex === null || round === null) return null;
      if (clusterTime === null || !unpacker.isAtEnd()) return null;
      return { kind, from, to, term, commitIndex, round, clusterTime: millis(clusterTime) };
    }
    case "heartbeat-response": {
      const round = unpacker.uint48();
      const matchIndex = unpacker.termOrIndex();
      if (fieldCount !== 3 || round === null || matchIndex === null) return null;
      return unpacker.isAtEnd() ? { kind, from, to, term, round, matchIndex } : null;
    }
    default:
      return null;
  }
}

/**
 * Encodes a snapshot request. This function produces the same bytes as the schema, but copies the
 * chunk once instead of twice.
 */
function encodeSnapshotRequest(request: BodyOf<"snapshot-request">): Uint8Array {
  packer.array(4, [request.term]);
  packer.value(snapshot.toField(request.snapshot));
  packer.number(request.offset);
  const body = packer.toBytesWithBinary(request.chunk.length);
  body.set(request.chunk, body.length - request.chunk.length);
  return body;
}

/**
 * Reads an entry's index and term. Returns null if a server in term `termMax` could not have such
 * an entry.
 */
function readEntryId(termMax: Term): EntryId | null {
  const entryIndex = unpacker.termOrIndex();
  const entryTerm = unpacker.termOrIndex();
  if (entryIndex === null || entryTerm === null || entryTerm > termMax) return null;
  const id = { index: entryIndex, term: entryTerm };
  return isEntryId(id) ? id : null;
}

// Entries.

/** Maximum size of an append-request, not counting its entries. */
const appendHeaderBytesMax =
  headerBytesMax.array + 4 * headerBytesMax.number + headerBytesMax.binary;

/**
 * Returns how many bytes of entries (as measured by `entryBytes`) fit in an append-request whose
 * body is limited to `bodyBytes`.
 */
export const entriesBytesMax = (bodyBytes: number): number => bodyBytes - appendHeaderBytesMax;

/**
 * Caches the most recently encoded append request, because the leader usually sends the same
 * request to every follower. Within one term, a leader never changes existing log entries, so equal
 * indexes imply equal entries. Each follower gets its own copy, which its stream frees.
 */
export class AppendCache {
  #last: { readonly append: AppendRequest; readonly bytes: Uint8Array } | null = null;

  encode(append: AppendRequest): Uint8Array {
    const last = this.#last;
    if (last !== null && isSameAppend(last.append, append)) return last.bytes.slice();
    this.#last = { append, bytes: encodeAppend(append) };
    return this.#last.bytes;
  }

  /** Call this before the encoded requests are sent, because their streams then own them. */
  clear(): void {
    this.#last = null;
  }
}

const isSameAppend = (a: AppendRequest, b: AppendRequest): boolean =>
  a.term === b.term &&
  a.previous.index === b.previous.index &&
  a.entries.length === b.entries.length &&
  a.commitIndex === b.commitIndex;

function encodeAppend({ term, previous, commitIndex, entries }: AppendRequest): Uint8Array {
  packer.begin();
  packer.array(5, [term, previous.index, previous.term, commitIndex]);
  return encodeEntries(entries, (length) => packer.toBytesWithBinary(length));
}

/**
 * Encodes the entries back to back. They are written to the last `length` bytes of the buffer that
 * `allocate(length)` returns.
 */
function encodeEntries(
  entries: readonly Entry[],
  allocate = (length: number): Uint8Array => new Uint8Array(length),
): Uint8Array {
  let length = 0;
  for (const entry of entries) length += entryBytes(entry);
  const encoded = allocate(length);
  let at = encoded.length - length;
  for (const entry of entries) at = writeEntry(entry, encoded, at);
  assert(at === encoded.length, "entryBytes counts exactly the bytes that are written");
  return encoded;
}

/**
 * Decodes all entries from `begin` to the end of `encoded`. Returns null if their indexes are not
 * consecutive or their terms decrease. `previous` identifies the entry before the first decoded
 * entry, or is null if that entry is unknown.
 */
function decodeEntries(
  encoded: Uint8Array,
  begin: number,
  previous: EntryId | null,
): readonly Entry[] | null {
  const entries: Entry[] = [];
  let last = previous;
  for (let at = begin; at < encoded.length;) {
    const entry = readEntry(encoded, at, encoded.length);
    if (entry === null) return null;
    if (last !== null && (entry.index !== last.index + 1 || entry.term < last.term)) return null;
    if (entry.kind === "configuration" && configurationProblem(entry.body) !== null) return null;
    entries.push(entry);
    last = entry;
    at = entryEnd(encoded, at);
  }
  return entries;
}

// Identity exchange and divergence detection.

/**
 * Messages of the identity handshake. Each server has an incarnation, which is the random ID of its
 * data folder. A server asks each peer which incarnation the peer has on record for the server. If
 * an answer differs from the current incarnation, the server's data folder was wiped or replaced
 * (see replica/identity-handshake.ts).
 */
export const identityMessageSchema = union({
  request: [0, {}],
  /** Contains the incarnation that the responding peer has on disk for the requesting server. */
  response: [1, { incarnation: positive }],
  /** Asks a leader whether it rejects the sender (replica/rejection-monitor.ts). */
  check: [2, {}],
  /** The response to `check` if the leader rejects the sender. Contains the rejected incarnation. */
  rejection: [3, { incarnation: positive }],
});
export type IdentityMessage = ValueOf<typeof identityMessageSchema>;

export const capacitySchema = struct({
  memoryBytes: uint,
  diskBytes: uint,
  historyBytes: uint,
  surchargeBytes: optional(positive),
});

export const clientUrlsSchema = array(text, clientUrlLimits.urlsMax).where(areClientUrls);

/**
 * The body of a level-exchange message. The `request` and `response` variants exchange feature
 * levels, and the other variants carry miscellaneous announcements between members.
 *
 * In `request` and `response`, `level` is the highest feature level that the sender supports (see
 * replica/level-keeper.ts). `askedAt` is a time on the requester's clock, which the response
 * echoes.
 */
export const levelMessageSchema = union({
  request: [0, { level, askedAt: uint }],
  response: [1, { level, askedAt: uint }],
  // A member's memory and disk capacity. Sent from feature level 2 on (store/facts/capacity.ts).
  capacity: [2, { capacity: capacitySchema }],
  // The URLs of a member's etcd API. Sent at every feature level (store/facts/client-urls.ts).
  "client-urls": [3, { urls: clientUrlsSchema, wantsAnswer: boolean }],
  // A member's wall-clock time. Sent from feature level 3 on (store/facts/time-of-day.ts).
  clock: [6, { unixMs: uint, askedAt: uint, wantsAnswer: boolean }],
  // Asks the leader to slow down writes (see replica/snapshots/backlog.ts). Sent only at feature
  // level 3 and above.
  "slow-writes": [9, { step: uint }],
  // Tells the sender of a link probe that it is not a member of the cluster. This message is used
  // at every feature level (replica/failover/removal-monitor.ts).
  "not-a-member": [12, { index: integer<LogIndex>(0, idLimits.uint48Max) }],
  // Identifies the first entry of the leader's term. Sent before a snapshot, at every feature level
  // (replica/lost-commit-check.ts).
  "term-start": [15, { index: integer<LogIndex>(1, idLimits.uint48Max), term: startedTerm }],
});
export type LevelMessage = ValueOf<typeof levelMessageSchema>;
/**
 * The messages in which a member announces information about itself, such as its capacity or its
 * wall-clock time. See replica/fact-keeper.ts.
 */
export type Announcement = Exclude<
  LevelMessage,
  { kind: "request" | "response" | "slow-writes" | "not-a-member" | "term-start" }
>;

/**
 * The hash of the leader's store after the leader applied the entry at `index`. Each follower
 * compares this hash with the hash of its own store to detect divergence.
 */
export const storeHashSchema = struct({
  index: integer<LogIndex>(1, idLimits.uint48Max),
  hash: uint32,
});
export type StoreHash = ValueOf<typeof storeHashSchema>;

/**
 * A probe that measures the network link between two nodes (replica/link-monitor.ts). The receiver
 * echoes the sequence number in its response.
 */
export const linkProbeSchema = union({
  request: [0, { sequence: positive }],
  response: [1, { sequence: positive }],
});
export type LinkProbe = ValueOf<typeof linkProbeSchema>;
/**
 * The address at which clients reach the sender, if it differs from the address that other servers
 * use.
 */
export const clientAddressSchema = struct({ address: addressText });

// Repair. A server that has lost part of its log requests the missing entries from its peers (see
// "Repair" in docs/internals/file-format.md).

const termRange: Schema<TermRange> = struct({ from: index, to: index, term: startedTerm }).where(
  (range) => range.from > 0 && range.from <= range.to,
);

/**
 * A repair request. Requests for missing entries go to every peer, and requests for a snapshot
 * chunk only to the peer that supplies the snapshot. Responses echo `round`.
 */
export const repairRequestSchema = union({
  /** Requests the entries after `previous`, up to `to`. */
  entries: [
    0,
    {
      round: uint,
      /** The entry just before the requested ones. `term` is null if it is unknown. */
      previous: struct({ index, term: nullable(term) }),
      to: index,
      /**
       * The entries that the damaged log still has after the gap. Each range covers consecutive
       * entries from one term. The ranges are in ascending order and start at index `to` or later.
       */
      knownEntries: array(termRange, termRangesMax + 1),
    },
  ],
  "snapshot-chunk": [1, { round: uint, snapshot, offset: uint }],
}).where((request) => {
  if (request.kind === "snapshot-chunk") return request.offset < request.snapshot.bytes;
  const { previous, to, knownEntries } = request;
  const areAscending = knownEntries.every(
    ({ from }, at) => from >= to && (at === 0 || from > knownEntries[at - 1]!.to),
  );
  return previous.index <= to && knownEntries.length > 0 && areAscending;
});
export type RepairRequest = ValueOf<typeof repairRequestSchema>;
type WithoutRound<Request> = Request extends unknown ? Omit<Request, "round"> : never;
export type RepairQuery = WithoutRound<RepairRequest>;

const entries = bytes(Number.POSITIVE_INFINITY).convert<readonly Entry[]>(
  (toEncode) => encodeEntries(toEncode),
  (encoded) => decodeEntries(encoded, 0, null) ?? undefined,
);

export const repairAnswer = union({
  /**
   * The responder cannot supply the data. "lagging" means that the responder's log has not reached
   * the entries named in the request, or has a different, uncommitted entry in their place.
   * "damaged" means that the responder cannot read its own copy of the data.
   */
  unavailable: [
    0,
    { reason: oneOf({ lagging: 0, damaged: 1, compacted: 2, "other-snapshot": 3 }) },
  ],
  entries: [1, { entries: entries.where(({ length }) => length > 0) }],
  /**
   * The responder has committed `committedEntry`, but the damaged log has a different entry at that
   * index.
   */
  conflict: [2, { committedEntry: entryId.where(isEntry) }],
  /**
   * The responder's log and the requester's damaged log have diverged. Both logs contain one of the
   * request's `knownEntries`, yet they differ at an earlier index, `previous.index`.
   */
  diverged: [3, {}],
  "snapshot-chunk": [4, { offset: uint, chunk }],
});
export type RepairAnswer = ValueOf<typeof repairAnswer>;
export type RepairUnavailableReason = Extract<RepairAnswer, { kind: "unavailable" }>["reason"];

export const repairResponseSchema = struct({
  round: uint,
  /**
   * The sender's newest snapshot. If the answer is a chunk, this is the snapshot that the chunk
   * belongs to.
   */
  availableSnapshot: nullable(snapshot),
  answer: repairAnswer,
}).where(({ answer, availableSnapshot }) => {
  if (answer.kind !== "snapshot-chunk") return true;
  return answer.offset + answer.chunk.length <= (availableSnapshot?.bytes ?? 0);
});
export type RepairResponse = ValueOf<typeof repairResponseSchema>;
