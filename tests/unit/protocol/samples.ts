/**
 * One sample message of every kind. The fields have distinct values, so that each one is easy to
 * find in the encoded bytes.
 */

import { encodeUtf8 } from "../../../src/base/bytes.ts";
import {
  featureLevel,
  type LogIndex,
  logIndex,
  millis,
  nodeId,
  type Term,
  term,
  revision as toRevision,
} from "../../../src/base/ids.ts";
import { getOperation, putOperation, type StoreCommand } from "../../../src/operations/command.ts";
import { encodeCommand } from "../../../src/operations/encoding.ts";
import type { ClientRequest, ClientResponse } from "../../../src/operations/messages.ts";
import {
  watchCancelSchema,
  watchEndSchema,
  watchEventsSchema,
  watchFiltersSchema,
  watchPartSchema,
  watchRequestSchema,
} from "../../../src/operations/watch-messages.ts";
import {
  activityRequestSchema,
  activitySchema,
  type NodeActivity,
} from "../../../src/protocol/activity.ts";
import {
  type AdminRequest,
  adminRequestSchema,
  adminResponseSchema,
} from "../../../src/protocol/admin-messages.ts";
import {
  backupRequestSchema,
  backupResponseSchema,
} from "../../../src/protocol/backup-messages.ts";
import type { DatagramKind } from "../../../src/protocol/datagram.ts";
import {
  clientAddressSchema,
  encodeMessage,
  identityMessageSchema,
  levelMessageSchema,
  linkProbeSchema,
  type RepairRequest,
  repairRequestSchema,
  repairResponseSchema,
  storeHashSchema,
} from "../../../src/protocol/peer-messages.ts";
import {
  statusRequestSchema,
  statusResponseSchema,
  stopNoticeSchema,
} from "../../../src/protocol/status-messages.ts";
import type { Message } from "../../../src/raft/message.ts";
import type { EntryId } from "../../../src/raft/types.ts";
import { encodeRequestBatch, encodeResponseBatch } from "../../support/harness/batches.ts";
import { keyVersion } from "../../support/harness/key-versions.ts";

export const node1 = nodeId(1);
export const node2 = nodeId(2);
export const endpoints = { from: node1, to: node2 };

export const id = (index: number, entryTerm: number): EntryId => ({
  index: logIndex(index),
  term: term(entryTerm),
});

export const put: StoreCommand = {
  kind: "request",
  session: 12,
  sequence: 3,
  acknowledged: 2,
  operation: putOperation("color", encodeUtf8("blue")),
};

const appended = { time: millis(9000), ...id(41, 2) };

const snapshot = { last: id(40, 2), bytes: 1000, checksum: 0xc0ffee };

export const messages: readonly Message[] = [
  { kind: "pre-vote-request", ...endpoints, term: term(3), lastEntry: id(42, 2) },
  { kind: "pre-vote-response", ...endpoints, term: term(3), answer: "granted" },
  { kind: "vote-request", ...endpoints, term: term(3), lastEntry: id(42, 2), reason: "transfer" },
  { kind: "vote-response", ...endpoints, term: term(3), answer: "log-behind" },
  {
    kind: "append-request",
    ...endpoints,
    term: term(3),
    previous: id(40, 2),
    entries: [
      { ...appended, kind: "command", body: encodeCommand(put) },
      { ...appended, ...id(42, 3), kind: "noop", body: null },
    ],
    commitIndex: logIndex(39),
  },
  {
    kind: "append-response",
    ...endpoints,
    term: term(3),
    answer: { kind: "rejected", previous: logIndex(40), hint: id(37, 1) },
  },
  {
    kind: "heartbeat",
    clusterTime: millis(9000),
    ...endpoints,
    term: term(3),
    commitIndex: logIndex(42),
    round: 7,
  },
  { kind: "heartbeat-response", ...endpoints, term: term(3), round: 7, matchIndex: logIndex(41) },
  { kind: "timeout-now", ...endpoints, term: term(3) },
  {
    kind: "snapshot-request",
    ...endpoints,
    term: term(3),
    snapshot,
    offset: 96,
    chunk: encodeUtf8("piece"),
  },
  { kind: "snapshot-response", ...endpoints, term: term(3), snapshot, receivedBytes: 101 },
  { kind: "read-index-request", ...endpoints, term: term(3), id: 8 },
  { kind: "read-index-response", ...endpoints, term: term(3), id: 8, index: logIndex(42) },
];

export const requests: readonly ClientRequest[] = [
  { id: 1, body: { kind: "write", command: encodeCommand(put) } },
  {
    id: 2,
    body: {
      kind: "read",
      operation: getOperation("color"),
      consistency: "linearizable",
    },
  },
  {
    id: 3,
    body: {
      kind: "bounded-staleness-read",
      operation: getOperation("color"),
      ageMsMax: 2000,
    },
  },
];

const position: { readonly index: LogIndex; readonly term: Term } = id(42, 3);

export const responses: readonly ClientResponse[] = [
  {
    id: 1,
    outcome: {
      kind: "replied",
      reply: { kind: "written", revision: toRevision(41), lease: 0 },
      ...position,
    },
  },
  { id: 2, outcome: { kind: "not-leader", leader: node1, address: "127.0.0.1:4001" } },
  { id: 3, outcome: { kind: "busy" } },
  { id: 4, outcome: { kind: "stale-read", reply: { kind: "absent" }, ...position, ageMs: 35 } },
];

export const adminRequest: AdminRequest = {
  id: 5,
  command: {
    kind: "change",
    expectedVersion: logIndex(42),
    changes: [
      {
        kind: "add",
        member: { id: nodeId(4), incarnation: 7, address: { host: "127.0.0.1", port: 7104 } },
      },
      { kind: "promote", id: nodeId(4) },
      { kind: "remove", id: nodeId(3) },
    ],
  },
};

const repairRequest: RepairRequest = {
  kind: "entries",
  round: 3,
  previous: id(40, 2),
  to: logIndex(42),
  knownEntries: [
    { from: logIndex(43), to: logIndex(47), term: term(2) },
    { from: logIndex(50), to: logIndex(50), term: term(3) },
  ],
};

const durations = { counts: [1, 2], sumMs: 0.5 };
export const activity: NodeActivity = {
  ...{ id: 5, startedAt: millis(70), now: millis(9000.5), status: "(node 1)", next: 45 },
  events: [
    {
      ...{ kind: "state", at: millis(8000), role: "candidate", term: term(3) },
      ...{ votedFor: nodeId(1), leader: null, votes: [{ node: nodeId(1), granted: true }] },
    },
    {
      ...{ kind: "progress", at: millis(8500), last: logIndex(42), durable: logIndex(42) },
      ...{ commit: logIndex(41), applied: logIndex(40) },
      followers: [{ node: nodeId(2), sent: logIndex(42), acknowledged: logIndex(41) }],
    },
    {
      ...{ kind: "report", at: millis(8600), code: "conflict-truncated", text: "n1 truncates" },
      ...{ entries: { from: logIndex(41), to: logIndex(42) }, silentMs: null },
    },
  ],
  links: [
    {
      from: nodeId(2),
      silentMs: 12.5,
      roundTripMs: null,
      probes: 32,
      lostProbes: 1,
      roundTrips: durations,
    },
  ],
  entries: [{ index: logIndex(42), term: term(2), operation: "put", key: "color" }],
  durations: { sync: durations, commit: durations },
};

type Sample = { readonly kind: DatagramKind; readonly body: Uint8Array };

export const samples: readonly Sample[] = [
  ...messages.map((message) => ({ kind: message.kind, body: encodeMessage(message) })),
  { kind: "store-hash", body: storeHashSchema.encode({ index: logIndex(42), hash: 0x89abcdef }) },
  {
    kind: "client-address",
    body: clientAddressSchema.encode({ address: "example.org:7101" }),
  },
  {
    kind: "level-exchange",
    body: levelMessageSchema.encode({ kind: "request", level: featureLevel(2), askedAt: 1000 }),
  },
  {
    kind: "identity-exchange",
    body: identityMessageSchema.encode({ kind: "response", incarnation: 0x0102030405 }),
  },
  { kind: "repair-request", body: repairRequestSchema.encode(repairRequest) },
  {
    kind: "repair-response",
    body: repairResponseSchema.encode({
      ...{ round: 3, availableSnapshot: snapshot },
      answer: { kind: "entries", entries: [{ ...appended, kind: "noop", body: null }] },
    }),
  },
  { kind: "link-probe", body: linkProbeSchema.encode({ kind: "response", sequence: 42 }) },
  { kind: "request-batch", body: encodeRequestBatch(requests) },
  { kind: "response-batch", body: encodeResponseBatch(responses) },
  { kind: "status-request", body: statusRequestSchema.encode({ id: 4 }) },
  { kind: "status-response", body: statusResponseSchema.encode({ id: 4, text: "(node 1)" }) },
  { kind: "admin-request", body: adminRequestSchema.encode(adminRequest) },
  {
    kind: "admin-response",
    body: adminResponseSchema.encode({
      id: 5,
      outcome: { kind: "pending", reason: "not-caught-up" },
    }),
  },
  {
    kind: "watch-request",
    body: watchRequestSchema.encode({
      id: 5,
      next: toRevision(42),
      receiveWindow: 4096,
      prefix: "col",
    }),
  },
  {
    kind: "watch-events",
    body: watchEventsSchema.encode({
      ...{ id: 5, from: toRevision(42), to: toRevision(44), current: toRevision(50), ageMs: 35 },
      events: [keyVersion("color", 42, "blue"), keyVersion("color", 44, null)],
    }),
  },
  {
    kind: "stop-notice",
    body: stopNoticeSchema.encode({ leader: nodeId(2), address: "10.0.0.2:7101" }),
  },
  {
    kind: "watch-part",
    body: watchPartSchema.encode({
      ...{ revision: toRevision(44), position: 0, next: 1 },
      batch: {
        ...{ id: 5, from: toRevision(42), to: toRevision(44), current: toRevision(50), ageMs: 35 },
        events: [keyVersion("color", 44, null)],
      },
    }),
  },
  {
    kind: "watch-end",
    body: watchEndSchema.encode({ id: 5, reason: "compacted", firstAvailable: toRevision(40) }),
  },
  { kind: "watch-cancel", body: watchCancelSchema.encode({ id: 5 }) },
  {
    kind: "watch-filters",
    body: watchFiltersSchema.encode({
      request: { id: 5, next: toRevision(7), receiveWindow: 1000, prefix: "a" },
      filters: [
        { prefix: "a/", isExact: false },
        { prefix: "ab", isExact: true },
      ],
    }),
  },
  {
    kind: "activity-request",
    body: activityRequestSchema.encode({ id: 5, after: 42, entriesAfter: logIndex(40) }),
  },
  { kind: "activity-response", body: activitySchema.encode(activity) },
  {
    kind: "backup-request",
    body: backupRequestSchema.encode({ id: 5, query: { kind: "snapshot", index: logIndex(40) } }),
  },
  {
    kind: "backup-response",
    body: backupResponseSchema.encode({
      id: 5,
      answer: { kind: "snapshot", index: logIndex(42), bytes: 120 },
    }),
  },
];

export const bodyOf = (kind: DatagramKind): Uint8Array =>
  samples.find((sample) => sample.kind === kind)!.body;
