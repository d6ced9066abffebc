/** Tests that the decoder validates Raft messages before they reach Raft. */
import { expect, test } from "bun:test";
import { fromHex } from "../../../src/base/bytes.ts";
import { logIndex, millis, nodeId, term } from "../../../src/base/ids.ts";
import { datagramKinds, groupOfKind } from "../../../src/protocol/datagram.ts";
import { entryBytes, writeEntry } from "../../../src/protocol/entry.ts";
import { packValue } from "../../../src/protocol/messagepack.ts";
import { AppendCache, decodeMessage, encodeMessage } from "../../../src/protocol/peer-messages.ts";
import type { Message, MessageKind } from "../../../src/raft/message.ts";
import type { Entry } from "../../../src/raft/types.ts";
import { bodyOf, endpoints, messages } from "./samples.ts";

const entry = (index: number, entryTerm: number): Entry => ({
  index: logIndex(index),
  term: term(entryTerm),
  time: millis(1),
  kind: "noop",
  body: null,
});

const withConfiguration = (voters: number[], learners: number[]): Entry => ({
  ...entry(2, 1),
  kind: "configuration",
  body: { voters: voters.map(nodeId), outgoing: [], learners: learners.map(nodeId) },
});

function encodeEntries(...entries: Entry[]): Uint8Array {
  const bytes = new Uint8Array(entries.reduce((sum, each) => sum + entryBytes(each), 0));
  let at = 0;
  for (const each of entries) at = writeEntry(each, bytes, at);
  return bytes;
}

const noBytes = new Uint8Array(0);
const tooLarge = 2 ** 48;
const chunk = new Uint8Array(2);

const malformed: readonly (readonly [string, MessageKind, readonly unknown[]])[] = [
  ["no fields", "heartbeat", []],
  ["a missing field", "heartbeat", [3, 42, 7]],
  ["an extra field", "heartbeat", [3, 42, 7, 9, 0]],
  ["a fractional term", "heartbeat", [1.5, 42, 7, 9]],
  ["a negative term", "heartbeat", [-1, 42, 7, 9]],
  ["a term of 2^48", "heartbeat", [tooLarge, 42, 7, 9]],
  ["a string as the term", "heartbeat", ["3", 42, 7, 9]],
  ["nil as the commit index", "heartbeat", [3, null, 7, 9]],
  ["NaN as the round", "heartbeat", [3, 42, Number.NaN, 9]],
  ["a fractional cluster time", "heartbeat", [3, 42, 7, 9.5]],
  ["infinity as the round", "heartbeat", [3, 42, Number.POSITIVE_INFINITY, 9]],
  ["an array as the round", "heartbeat-response", [3, [7], 41]],
  ["term 0", "heartbeat", [0, 42, 7, 9]],
  ["term 0", "vote-request", [0, [0, 0], 0]],
  ["an extra field", "pre-vote-request", [3, [42, 2], 0]],
  ["an index without a term in the last log ID", "vote-request", [3, [42, 0], 0]],
  ["a term without an index in the last log ID", "vote-request", [3, [0, 2], 0]],
  ["a last log ID from a later term", "vote-request", [3, [42, 4], 0]],
  ["an unknown reason", "vote-request", [3, [42, 2], 2]],
  ["an unknown answer", "vote-response", [3, 5]],
  ["a fractional answer", "vote-response", [3, 0.5]],
  ["an extra answer", "pre-vote-response", [3, 0, 0]],
  ["an unknown answer", "append-response", [3, 2, 40]],
  ["a hint although the entries were accepted", "append-response", [3, 0, 40, 37, 1]],
  ["no hint although the entries were rejected", "append-response", [3, 1, 40]],
  ["a hint from a later term", "append-response", [3, 1, 40, 37, 4]],
  ["a commit index", "timeout-now", [3, 42]],
  ["an index", "read-index-request", [3, 8, 42]],
  ["no request ID", "read-index-response", [3, 42]],
  ["a snapshot that ends at index 0", "snapshot-request", [3, [[0, 0], 9, 1], 0, chunk]],
  ["a snapshot from a later term", "snapshot-request", [3, [[5, 4], 9, 1], 0, chunk]],
  ["a 33-bit checksum", "snapshot-request", [3, [[5, 2], 9, 2 ** 32], 0, chunk]],
  ["an empty chunk", "snapshot-request", [3, [[5, 2], 9, 1], 0, noBytes]],
  ["a chunk beyond the end", "snapshot-request", [3, [[5, 2], 9, 1], 8, chunk]],
  ["a string as the chunk", "snapshot-request", [3, [[5, 2], 9, 1], 0, "ab"]],
  ["more received bytes than the snapshot has", "snapshot-response", [3, [[5, 2], 9, 1], 10]],
  ["an extra field", "snapshot-response", [3, [[5, 2], 9, 1], 9, 0]],
  ["no entries field", "append-request", [3, 1, 1, 0]],
  ["a string as the entries", "append-request", [3, 1, 1, 0, ""]],
  ["a gap before its entries", "append-request", [3, 1, 1, 0, encodeEntries(entry(3, 1))]],
  ["entries that begin too early", "append-request", [3, 1, 1, 0, encodeEntries(entry(1, 1))]],
  ["a repeated entry", "append-request", [3, 1, 1, 0, encodeEntries(entry(2, 1), entry(2, 1))]],
  ["decreasing terms", "append-request", [3, 1, 1, 0, encodeEntries(entry(2, 2), entry(3, 1))]],
  [
    "an entry with a lower term than the previous entry",
    "append-request",
    [3, 1, 2, 0, encodeEntries(entry(2, 1))],
  ],
  [
    "an entry with a higher term than the message",
    "append-request",
    [3, 1, 1, 0, encodeEntries(entry(2, 4))],
  ],
  ["truncated entries", "append-request", [3, 1, 1, 0, encodeEntries(entry(2, 1)).slice(0, -1)]],
  [
    "bytes after the entries",
    "append-request",
    [3, 1, 1, 0, new Uint8Array([...encodeEntries(entry(2, 1)), 0])],
  ],
  [
    "a configuration without voters",
    "append-request",
    [3, 1, 1, 0, encodeEntries(withConfiguration([], [1]))],
  ],
  [
    "a voter that is also a learner",
    "append-request",
    [3, 1, 1, 0, encodeEntries(withConfiguration([1, 2], [2]))],
  ],
];

for (const [description, kind, fields] of malformed) {
  test(`the decoder rejects ${kind} messages with ${description}`, () => {
    expect(decodeMessage(kind, packValue(fields), endpoints)).toBeNull();
  });
}

test("a field that contains negative zero is rejected", () => {
  const zero = "94 03 cb 00 00 00 00 00 00 00 00 07 09";
  const minusZero = "94 03 cb 80 00 00 00 00 00 00 00 07 09";
  const decode = (hex: string) =>
    decodeMessage("heartbeat", fromHex(hex.replaceAll(" ", ""))!, endpoints);
  expect(decode(zero)).not.toBeNull();
  expect(decode(minusZero)).toBeNull();
});

test("valid messages that closely resemble the malformed ones are accepted", () => {
  const valid: readonly (readonly [MessageKind, readonly unknown[]])[] = [
    ["heartbeat", [3, 42, 7, 9]],
    ["heartbeat", [2 ** 48 - 1, 0, 2 ** 48 - 1, 9]],
    ["vote-request", [3, [42, 2], 0]],
    ["vote-request", [1, [0, 0], 1]],
    ["snapshot-request", [3, [[5, 2], 9, 1], 7, chunk]],
    ["snapshot-response", [3, [[5, 2], 9, 1], 9]],
    ["pre-vote-response", [0, 0]],
    ["append-request", [3, 1, 1, 0, noBytes]],
    ["append-request", [3, 1, 1, 0, encodeEntries(entry(2, 1), entry(3, 3))]],
    ["append-request", [3, 1, 1, 0, encodeEntries(withConfiguration([1, 2], [3]))]],
    ["append-response", [3, 0, 0]],
    ["append-response", [3, 1, 40, 0, 0]],
  ];
  for (const [kind, fields] of valid) {
    expect(decodeMessage(kind, packValue(fields), endpoints)?.kind).toBe(kind);
  }
});

test("a decoded message takes its sender and receiver from the datagram header", () => {
  for (const message of messages) {
    const decoded = decodeMessage(message.kind, bodyOf(message.kind), endpoints);
    expect(decoded).toEqual(message);
  }
});

test("datagram kinds that are not Raft messages are rejected", () => {
  const known: readonly string[] = messages.map(({ kind }) => kind);
  for (const kind of datagramKinds) {
    if (known.includes(kind)) continue;
    for (const { kind: other } of messages) {
      expect(decodeMessage(kind, bodyOf(other), endpoints)).toBeNull();
    }
  }
  expect(known.every((kind) => groupOfKind(kind as MessageKind) === "peer")).toBe(true);
});

test("an append that is shorter than the previous one contains only its own entries", () => {
  // The encoder caches the most recent entries so that it can reuse them for the next follower.
  const entries = [1, 2, 3].map(
    (index): Entry => ({
      ...{ index: logIndex(index), term: term(1), time: millis(0) },
      ...{ kind: "command", body: new Uint8Array([index]) },
    }),
  );
  const endpoints = { from: nodeId(1), to: nodeId(2) };
  const append = (appended: readonly Entry[]): Message => ({
    ...{
      kind: "append-request",
      ...endpoints,
      term: term(1),
      commitIndex: logIndex(0),
      entries: appended,
    },
    previous: { index: logIndex(0), term: term(0) },
  });
  for (const appended of [entries, entries.slice(0, 2), entries, entries.slice(0, 1)]) {
    const body = encodeMessage(append(appended));
    expect(decodeMessage("append-request", body, endpoints)).toMatchObject({ entries: appended });
  }
});

test("an encoded append is reused for another follower only if its content is identical", () => {
  const append = {
    ...{ kind: "append-request", from: 1, to: 2, term: 3, commitIndex: 0 },
    ...{ previous: { index: 4, term: 2 }, entries: [entry(5, 2), entry(6, 2)] },
  };
  for (const difference of [
    { term: 4 },
    { commitIndex: 1 },
    { entries: [entry(5, 2)] },
    { previous: { index: 5, term: 2 }, entries: [entry(6, 2), entry(7, 2)] },
  ]) {
    const cache = new AppendCache();
    const first = encodeMessage(append, cache);
    // The second follower's entries are not read, and it gets bytes of its own.
    const second = encodeMessage({ ...append, to: 3, entries: [null, null] }, cache);
    expect(second).toEqual(first);
    expect(second.buffer).not.toBe(first.buffer);
    const other = { ...append, ...difference };
    expect(encodeMessage(other, cache)).toEqual(encodeMessage(other));
    expect(first).toEqual(encodeMessage(append));
  }
});
