/** Random generators for every kind of message, for use in property tests. */

import { toBinaryString } from "../../../src/base/bytes.ts";
import {
  idLimits,
  logIndex,
  millis,
  type NodeId,
  nodeId,
  term,
  revision as toRevision,
} from "../../../src/base/ids.ts";
import {
  type ListedLease,
  type Operation,
  type Reply,
  type StoreCommand,
  storeLimits,
  type TxnOperationReply,
  txnRefusals,
} from "../../../src/operations/command.ts";
import { isReadOperation } from "../../../src/operations/declarations.ts";
import { incrementErrors } from "../../../src/operations/increment.ts";
import type {
  ClientRequest,
  ClientResponse,
  RequestOutcome,
} from "../../../src/operations/messages.ts";
import type { AdminCommand, AdminOutcome } from "../../../src/protocol/admin-messages.ts";
import type { Message } from "../../../src/raft/message.ts";
import type { Configuration, Entry, EntryId } from "../../../src/raft/types.ts";
import { fc } from "../../support/harness/properties.ts";
import { operationsWith } from "../store/arbitrary.ts";

export const count = fc.oneof(
  fc.nat(300),
  fc.nat(),
  fc.integer({ min: 0, max: idLimits.uint48Max }),
  fc.constantFrom(127, 128, 255, 256, 65535, 65536, 2 ** 32 - 1, 2 ** 32, idLimits.uint48Max),
);
const positive = count.filter((n) => n > 0);
const index = count.map(logIndex);
const node = fc.integer({ min: 1, max: idLimits.nodeIdMax }).map(nodeId);
export const anyEndpoints = fc.record({ from: node, to: node });

/** Random bytes, copied into a plain Uint8Array so that they compare equal to decoded values. */
const value = fc
  .oneof(fc.uint8Array({ maxLength: 40 }), fc.uint8Array({ minLength: 250, maxLength: 300 }))
  .map((bytes) => new Uint8Array(bytes));
const key = fc.uint8Array({ minLength: 1, maxLength: 40 }).map(toBinaryString);

const kind = <Kind extends string>(name: Kind) => fc.constant(name);

export const anyOperation: fc.Arbitrary<Operation> = operationsWith({
  ...{ key, value, revision: count, lease: positive },
  ttlMs: fc.integer({ min: storeLimits.leaseMsMin, max: storeLimits.leaseMsMax }),
  by: fc.integer({ min: -storeLimits.incrementMax, max: storeLimits.incrementMax }),
});

/** Unique lease IDs in ascending order, as an expire command lists them. */
const leaseIds = fc
  .uniqueArray(positive, { maxLength: 12 })
  .map((ids) => ids.sort((a, b) => a - b));

export const anyCommand: fc.Arbitrary<StoreCommand> = fc.oneof(
  fc.record({ kind: kind("register"), nonce: count }),
  fc.record({
    kind: kind("request"),
    session: positive,
    sequence: positive,
    acknowledged: count,
    operation: anyOperation,
  }),
  fc.record({ kind: kind("expire"), leases: leaseIds }),
);

const revision = count.map(toRevision);
const metadata = {
  ...{ revision, created: revision, lease: count },
  version: fc.nat(2 ** 32 - 1),
};
const versions = fc.array(fc.record({ key, ...metadata, value: fc.option(value) }), {
  maxLength: 8,
});
const incrementError = fc.constantFrom(...incrementErrors);
const { txnReply } = fc.letrec<{ txnReply: TxnOperationReply }>((tie) => ({
  txnReply: fc.oneof(
    { maxDepth: 3 },
    fc.record({ kind: kind("written"), revision, lease: fc.oneof(fc.constant(0), count) }),
    fc.record({ kind: kind("deleted"), revision }),
    fc.record({ kind: kind("range-deleted"), revision, keys: count }),
    fc.constant<TxnOperationReply>({ kind: "absent" }),
    fc.record({ kind: kind("found"), ...metadata, value }),
    fc.record({
      kind: kind("listed"),
      revision,
      items: versions,
      continueAfter: fc.option(key, { nil: null }),
    }),
    fc.record({ kind: kind("incremented"), revision, value: fc.maxSafeInteger() }),
    fc.record({
      ...{ kind: kind("transacted"), revision },
      branch: fc.constantFrom("then" as const, "else" as const),
      replies: fc.array(tie("txnReply"), { maxLength: 4 }),
    }),
  ),
}));
const leaseItem: fc.Arbitrary<ListedLease> = fc.record({
  lease: count,
  origin: fc.constantFrom("grant" as const, "put" as const),
  ttlMs: count,
  deadline: count.map(millis),
  keys: count,
});

export const anyReply: fc.Arbitrary<Reply> = fc.oneof(
  { weight: 5, arbitrary: txnReply },
  fc.record({
    ...{ kind: kind("history"), compacted: revision, revision },
    ...{ items: versions, hasMore: fc.boolean() },
  }),
  fc.record({
    kind: fc.constantFrom("revision-unavailable", "compacted", "condition-failed"),
    revision,
  }),
  fc.record({ kind: kind("not-incremented"), reason: incrementError, revision }),
  fc.record({
    kind: kind("txn-refused"),
    reason: fc.constantFrom(...txnRefusals),
    operationIndex: fc.nat(storeLimits.txnOperationsMax),
  }),
  fc.record({
    kind: kind("counted"),
    revision,
    keys: count,
    continueAfter: fc.constantFrom(null, "k"),
  }),
  fc.record({ kind: kind("registered"), session: count }),
  fc.record({
    kind: fc.constantFrom("lease-exists", "lease-unknown"),
    lease: count,
  }),
  fc.record({ kind: kind("lease-granted"), revision, lease: count }),
  fc.record({ kind: kind("lease-renewed"), lease: count, ttlMs: count }),
  fc.record({
    kind: kind("leases-renewed"),
    unknown: fc.array(count, { maxLength: 4 }),
    ttlsMs: fc.array(count, { maxLength: 4 }),
  }),
  fc.record({
    kind: kind("lease-keys-listed"),
    keys: fc.array(key, { maxLength: 4 }),
    hasMore: fc.boolean(),
  }),
  fc.record({ kind: kind("lease-revoked"), revision, lease: count, keys: count }),
  fc.record({ kind: kind("jumped"), revision }),
  fc.record({ kind: kind("lease-limit"), of: fc.constantFrom("leases" as const, "keys" as const) }),
  fc.record({
    kind: kind("leases-listed"),
    now: count.map(millis),
    items: fc.array(leaseItem, { maxLength: 6 }),
    hasMore: fc.boolean(),
  }),
  fc.record({ kind: kind("expired"), leases: leaseIds, keys: count }),
  fc.constantFrom<Reply>(
    { kind: "done" },
    { kind: "range-too-large" },
    { kind: "session-unknown" },
    { kind: "already-acknowledged" },
    { kind: "window-exceeded" },
  ),
);

export const anyRequest: fc.Arbitrary<ClientRequest> = fc.record({
  id: count,
  body: fc.oneof(
    fc.record({ kind: kind("write"), command: value }),
    fc.record({
      kind: kind("read"),
      operation: anyOperation.filter(isReadOperation),
      consistency: fc.constantFrom("linearizable" as const, "stale" as const),
    }),
    fc.record({
      kind: kind("bounded-staleness-read"),
      operation: anyOperation.filter(
        (operation) => isReadOperation(operation) && operation.kind !== "leases",
      ),
      ageMsMax: count,
    }),
  ),
});

const anyOutcome: fc.Arbitrary<RequestOutcome> = fc.oneof(
  fc.record({ kind: kind("replied"), reply: anyReply, index, term: count.map(term) }),
  fc.record({
    ...{ kind: kind("stale-read"), index, term: count.map(term) },
    // A read never returns "lease-limit". On the wire, that combination encodes "store-full".
    reply: anyReply.filter((reply) => reply.kind !== "lease-limit"),
    ageMs: fc.option(count, { nil: null }),
  }),
  fc.record({
    kind: kind("not-leader"),
    leader: fc.option(node, { nil: null }),
    address: fc.constantFrom(null, "127.0.0.1:4001", "[::1]:4001", "node-3.example:65535"),
  }),
  fc.constantFrom<RequestOutcome>(
    { kind: "busy" },
    { kind: "refused", reason: "malformed" },
    { kind: "refused", reason: "not-permitted" },
    { kind: "replaced" },
  ),
);

export const anyResponse: fc.Arbitrary<ClientResponse> = fc.record({
  // ID 0 is reserved for the store's tag, so requests never use it.
  id: count.filter((id) => id > 0),
  outcome: anyOutcome,
});

const ids = (pool: readonly NodeId[]) =>
  fc.subarray([...pool]).map((selected) => selected.sort((a, b) => a - b));
const low = [1, 2, 3, 300].map(nodeId);
const high = [4, 5, 65535].map(nodeId);

const groups = fc.record({
  voters: ids(low).filter((voters) => voters.length > 0),
  outgoing: ids([...low, ...high]),
  learners: ids(high),
});

const host = fc.oneof(
  fc.constantFrom("127.0.0.1", "::1", "a.example", "x".repeat(255)),
  fc.ipV4(),
  fc.ipV6(),
);

/**
 * A random configuration in which a subset of the members has an address and incarnation record.
 */
export const configuration: fc.Arbitrary<Configuration> = groups.chain((members) =>
  fc
    .tuple(
      fc.subarray([...new Set([...members.voters, ...members.outgoing, ...members.learners])]),
      fc.iterator(
        fc.record({
          address: fc.option(fc.record({ host, port: fc.integer({ min: 1, max: 65535 }) })),
          incarnation: fc.option(fc.integer({ min: 1, max: idLimits.uint48Max })),
        }),
        { minLength: Number.POSITIVE_INFINITY },
      ),
    )
    .map(([known, stream]) => {
      const memberInfo = [...known].sort((a, b) => a - b).map((id) => ({ id, ...take(stream) }));
      return memberInfo.length === 0 ? members : { ...members, memberInfo };
    }),
);

const take = <T>(stream: Iterator<T>): T => stream.next().value as T;

/** An entry without its index and term, which depend on the entry's position in the log. */
type Content = { readonly time: number; readonly newTerm: number } & (
  | { readonly kind: "noop"; readonly body: null }
  | { readonly kind: "command"; readonly body: Uint8Array }
  | { readonly kind: "configuration"; readonly body: Configuration }
);

const content: fc.Arbitrary<Content> = fc
  .tuple(
    fc.record({ time: count, newTerm: fc.nat(2) }),
    fc.oneof(
      fc.constant({ kind: "noop", body: null } as const),
      fc.record({ kind: kind("command"), body: value }),
      fc.record({ kind: kind("configuration"), body: configuration }),
    ),
  )
  .map(([common, body]) => ({ ...common, ...body }));

/** Returns consecutive entries that follow `previous`. The term increases at some of them. */
function entriesAfter(previous: EntryId, contents: readonly Content[]): readonly Entry[] {
  let lastTerm = previous.term;
  return contents.map(({ time, newTerm, ...body }, at) => {
    lastTerm = term(Math.max(1, lastTerm + newTerm));
    return {
      index: logIndex(previous.index + 1 + at),
      term: lastTerm,
      time: millis(time),
      ...body,
    };
  });
}

/** A random entry ID whose index and term are either both 0 or both positive. */
const entryId: fc.Arbitrary<EntryId> = fc.oneof(
  fc.constant({ index: logIndex(0), term: term(0) }),
  fc
    .record({
      index: fc.integer({ min: 1, max: 2 ** 47 }),
      term: fc.integer({ min: 1, max: 2 ** 47 }),
    })
    .map((id) => ({ index: logIndex(id.index), term: term(id.term) })),
);

const answer = fc.constantFrom(
  "granted" as const,
  "stale-term" as const,
  "already-voted" as const,
  "log-behind" as const,
  "leader-alive" as const,
);

/** Returns a valid current term for a server whose log contains an entry from term `termMin`. */
const termFrom = (termMin: number, increase: number) => term(Math.max(1, termMin + increase));
const anyIncrease = fc.nat(1000);

const append: fc.Arbitrary<Message> = fc
  .tuple(anyEndpoints, entryId, fc.array(content, { maxLength: 6 }), anyIncrease, index)
  .map(([endpoints, previous, contents, termIncrease, commitIndex]) => {
    const entries = entriesAfter(previous, contents);
    const newest = entries.at(-1)?.term ?? previous.term;
    return {
      kind: "append-request" as const,
      ...endpoints,
      term: termFrom(newest, termIncrease),
      previous,
      entries,
      commitIndex,
    };
  });

type VoteResponseKind = "pre-vote-response" | "vote-response";

const voteResponse = (responseKind: VoteResponseKind, terms: fc.Arbitrary<number>) =>
  fc.tuple(anyEndpoints, terms, answer).map(
    ([endpoints, n, voteAnswer]): Message => ({
      kind: responseKind,
      ...endpoints,
      term: term(n),
      answer: voteAnswer,
    }),
  );

const lastOfSnapshot = entryId.filter((last) => last.index > 0);

export const anyMessage: fc.Arbitrary<Message> = fc.oneof(
  append,
  fc
    .tuple(
      anyEndpoints,
      entryId,
      anyIncrease,
      fc.constantFrom("timeout" as const, "transfer" as const),
    )
    .chain(([endpoints, lastEntry, termIncrease, reason]) => {
      const common = { ...endpoints, term: termFrom(lastEntry.term, termIncrease), lastEntry };
      return fc.constantFrom<Message>(
        { kind: "pre-vote-request", ...common },
        { kind: "vote-request", ...common, reason },
      );
    }),
  voteResponse("pre-vote-response", count),
  voteResponse("vote-response", positive),
  fc
    .tuple(anyEndpoints, entryId, anyIncrease, index)
    .chain(([endpoints, hint, termIncrease, at]) => {
      const common = {
        kind: "append-response" as const,
        ...endpoints,
        term: termFrom(hint.term, termIncrease),
      };
      return fc.constantFrom<Message>(
        { ...common, answer: { kind: "accepted", index: at } },
        { ...common, answer: { kind: "rejected", previous: at, hint } },
      );
    }),
  fc.tuple(anyEndpoints, positive, index, count).chain(([endpoints, n, commitIndex, round]) =>
    fc.constantFrom<Message>(
      {
        kind: "heartbeat",
        clusterTime: millis(n),
        ...endpoints,
        term: term(n),
        commitIndex,
        round,
      },
      { kind: "heartbeat-response", ...endpoints, term: term(n), round, matchIndex: commitIndex },
      { kind: "timeout-now", ...endpoints, term: term(n) },
      { kind: "read-index-request", ...endpoints, term: term(n), id: n },
      { kind: "read-index-response", ...endpoints, term: term(n), id: n, index: logIndex(n) },
    ),
  ),
  fc
    .tuple(
      anyEndpoints,
      lastOfSnapshot,
      anyIncrease,
      fc.uint8Array({ minLength: 1 }),
      fc.nat(2 ** 32 - 1),
    )
    .chain(([endpoints, last, termIncrease, chunk, offset]) => {
      const snapshot = { last, bytes: offset + chunk.length, checksum: offset };
      const common = { ...endpoints, term: termFrom(last.term, termIncrease), snapshot };
      return fc.constantFrom<Message>(
        { kind: "snapshot-request", ...common, offset, chunk },
        { kind: "snapshot-response", ...common, receivedBytes: offset },
      );
    }),
);

const member = fc.record({
  id: node,
  address: fc.record({ host, port: fc.integer({ min: 1, max: 65535 }) }),
  incarnation: fc.integer({ min: 1, max: idLimits.uint48Max }),
});

export const anyAdminCommand: fc.Arbitrary<AdminCommand> = fc.oneof(
  fc.record({
    kind: fc.constant("transfer" as const),
    target: fc.option(node),
    expectedVersion: fc.option(count.map(term)),
  }),
  fc.record({
    kind: fc.constant("change" as const),
    expectedVersion: fc.option(count.map(logIndex)),
    changes: fc.array(
      fc.oneof(
        fc.record({ kind: fc.constantFrom("add" as const, "move" as const), member }),
        fc.record({ kind: fc.constant("add" as const), member, replaces: node }),
        fc.record({ kind: fc.constantFrom("promote" as const, "remove" as const), id: node }),
      ),
      { minLength: 1, maxLength: 64 },
    ),
  }),
);

export const anyAdminOutcome: fc.Arbitrary<AdminOutcome> = fc.oneof(
  fc.constant({ kind: "done" as const }),
  fc.record({
    kind: fc.constant("version-conflict" as const),
    configurationIndex: count.map(logIndex),
    term: count.map(term),
  }),
  fc.record({
    kind: fc.constant("pending" as const),
    reason: fc.constantFrom(
      "started" as const,
      "not-caught-up" as const,
      "would-lose-quorum" as const,
    ),
  }),
  fc.record({
    kind: fc.constant("not-leader" as const),
    leader: fc.option(node),
    address: fc.option(fc.constantFrom("127.0.0.1:7101", "[::1]:9", "a.example:80")),
  }),
  fc.record({
    kind: fc.constant("refused" as const),
    reason: fc.constantFrom("unknown-member" as const, "no-successor" as const),
  }),
);
