/** Tests the encoding of the messages that nodes use to repair a damaged journal. */
import { describe, expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { logIndex, millis, noIndex, term } from "../../../src/base/ids.ts";
import { packValue } from "../../../src/protocol/messagepack.ts";
import {
  type RepairAnswer,
  type RepairRequest,
  repairRequestSchema,
  repairResponseSchema,
} from "../../../src/protocol/peer-messages.ts";
import type { Entry } from "../../../src/raft/types.ts";
import { fc } from "../../support/harness/properties.ts";

const snapshotId = { last: { index: logIndex(40), term: term(2) }, bytes: 1000, checksum: 7 };

const entriesFrom = (index: number, terms: readonly number[]): readonly Entry[] =>
  terms.map((entryTerm, at) => ({
    ...{ index: logIndex(index + at), term: term(entryTerm), time: millis(5) },
    ...{ kind: "command", body: encodeUtf8(`${at}`) },
  }));

const requests: readonly RepairRequest[] = [
  {
    ...{ kind: "entries", round: 0, to: logIndex(4) },
    previous: { index: noIndex, term: term(0) },
    knownEntries: [{ from: logIndex(5), to: logIndex(9), term: term(1) }],
  },
  {
    ...{ kind: "entries", round: 2 ** 40, to: logIndex(9) },
    previous: { index: logIndex(7), term: null },
    knownEntries: Array.from({ length: 9 }, (_, at) => {
      return { from: logIndex(9 + at), to: logIndex(9 + at), term: term(1 + at) };
    }),
  },
  { kind: "snapshot-chunk", round: 1, snapshot: snapshotId, offset: 999 },
];

const answers: readonly RepairAnswer[] = [
  { kind: "unavailable", reason: "lagging" },
  { kind: "unavailable", reason: "damaged" },
  { kind: "unavailable", reason: "compacted" },
  { kind: "unavailable", reason: "other-snapshot" },
  { kind: "entries", entries: entriesFrom(3, [1, 1, 2]) },
  { kind: "conflict", committedEntry: { index: logIndex(4), term: term(3) } },
  { kind: "diverged" },
  { kind: "snapshot-chunk", offset: 990, chunk: encodeUtf8("ten bytes!") },
];

test("repair requests and responses survive an encode/decode round trip", () => {
  for (const request of requests) {
    expect(repairRequestSchema.decode(repairRequestSchema.encode(request))).toEqual(request);
  }
  for (const answer of answers) {
    const response = { round: 5, availableSnapshot: snapshotId, answer };
    expect(repairResponseSchema.decode(repairResponseSchema.encode(response))).toEqual(response);
  }
  const without = { round: 5, availableSnapshot: null, answer: answers[0]! };
  expect(repairResponseSchema.decode(repairResponseSchema.encode(without))).toEqual(without);
});

describe("the decoder rejects", () => {
  const snapshot = [[40, 2], 1000, 7];
  const badRequests: Readonly<Record<string, readonly unknown[]>> = {
    "a request without a range": [0, 1, [0, 0], 4, []],
    "an incomplete range": [0, 1, [0, 0], 4, [[5, 9]]],
    "a range that ends before it begins": [0, 1, [0, 0], 4, [[9, 5, 1]]],
    "a range before the requested entries": [0, 1, [0, 0], 4, [[3, 9, 1]]],
    "overlapping ranges": [
      0,
      1,
      [0, 0],
      4,
      [
        [5, 9, 1],
        [9, 12, 1],
      ],
    ],
    "a range of term 0": [0, 1, [0, 0], 4, [[5, 9, 0]]],
    "ten ranges": [0, 1, [0, 0], 0, Array.from({ length: 10 }, (_, at) => [at + 1, at + 1, 1])],
    "requested entries that end before they begin": [0, 1, [7, 1], 4, [[9, 9, 1]]],
    "a chunk after the end of the snapshot": [1, 1, snapshot, 1000],
    "an unknown kind of request": [2, 1, snapshot, 0],
  };
  for (const [description, fields] of Object.entries(badRequests)) {
    test(description, () => expect(repairRequestSchema.decode(packValue(fields))).toBe(null));
  }
  const badResponses: Readonly<Record<string, readonly unknown[]>> = {
    "an incomplete snapshot ID": [1, [[40, 0], 0, 0], [0, 0]],
    "an unknown reason": [1, snapshot, [0, 4]],
    "no entries": [1, snapshot, [1, new Uint8Array(0)]],
    "a chunk without a snapshot": [1, null, [4, 0, encodeUtf8("x")]],
    "a chunk that extends beyond the end": [1, snapshot, [4, 999, encodeUtf8("xy")]],
    "an extra field after `diverged`": [1, snapshot, [3, 0]],
    "a committed entry of term 0": [1, snapshot, [2, [4, 0]]],
    "an unknown kind of answer": [1, snapshot, [5]],
  };
  for (const [description, fields] of Object.entries(badResponses)) {
    test(description, () => expect(repairResponseSchema.decode(packValue(fields))).toBe(null));
  }
  test("entries with a gap or with decreasing terms", () => {
    for (const entries of [
      [...entriesFrom(3, [1]), ...entriesFrom(5, [1])],
      entriesFrom(3, [2, 1]),
    ]) {
      const answer = { kind: "entries", entries } as const;
      const body = repairResponseSchema.encode({ round: 1, availableSnapshot: null, answer });
      expect(repairResponseSchema.decode(body)).toBe(null);
    }
  });
});

test("decoding random bytes never throws", async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 60 }), (bytes) => {
      repairRequestSchema.decode(bytes);
      repairResponseSchema.decode(bytes);
    }),
  );
});
