/** Tests the encoding and decoding of log entries. */
import { describe, expect, test } from "bun:test";
import { AssertionError } from "../../../src/base/assert.ts";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { idLimits, logIndex, millis, nodeId, term } from "../../../src/base/ids.ts";
import { writeU16, writeU32, writeU48 } from "../../../src/base/little-endian.ts";
import {
  entryBytes,
  entryEnd,
  entryLimits,
  readEntry,
  writeEntry,
} from "../../../src/protocol/entry.ts";
import type { Entry } from "../../../src/raft/types.ts";
import { fc } from "../../support/harness/properties.ts";
import { configuration as anyConfiguration } from "./arbitrary.ts";

const counter = fc.integer({ min: 1, max: idLimits.uint48Max });
const ids = fc
  .uniqueArray(fc.integer({ min: 1, max: idLimits.nodeIdMax }), { maxLength: 6 })
  .map((list) => list.sort((a, b) => a - b).map(nodeId));
const body = fc.oneof(
  fc.record({ kind: fc.constant("noop" as const), body: fc.constant(null) }),
  fc.record({ kind: fc.constant("command" as const), body: fc.uint8Array({ maxLength: 300 }) }),
  fc.record({
    kind: fc.constant("configuration" as const),
    body: fc.oneof(anyConfiguration, fc.record({ voters: ids, outgoing: ids, learners: ids })),
  }),
);
const entries: fc.Arbitrary<Entry> = fc
  .record({ index: counter, term: counter, time: counter, rest: body })
  .map(({ index, term: termNumber, time, rest }) => ({
    index: logIndex(index),
    term: term(termNumber),
    time: millis(time - 1),
    ...rest,
  }));

const bytesOf = (entry: Entry): Uint8Array => {
  const bytes = new Uint8Array(entryBytes(entry));
  writeEntry(entry, bytes, 0);
  return bytes;
};

const command: Entry = {
  index: logIndex(5),
  term: term(2),
  time: millis(7),
  kind: "command",
  body: encodeUtf8("hello"),
};
const configuration: Entry = {
  ...command,
  kind: "configuration",
  body: { voters: [nodeId(1), nodeId(2)], outgoing: [nodeId(1)], learners: [nodeId(9)] },
};

const withMemberInfo: Entry = {
  ...configuration,
  body: {
    ...configuration.body,
    memberInfo: [
      { id: nodeId(1), address: { host: "a.example", port: 7101 }, incarnation: 7 },
      { id: nodeId(9), address: null, incarnation: null },
    ],
  },
};

describe("an entry", () => {
  test("survives an encode/decode round trip at any buffer offset", async () => {
    await fc.assert(
      fc.property(entries, fc.nat(20), (entry, offset) => {
        const bytes = new Uint8Array(offset + entryBytes(entry) + 3).fill(0xee);
        const next = writeEntry(entry, bytes, offset);
        expect(next).toBe(offset + entryBytes(entry));
        expect(readEntry(bytes, offset, bytes.length)).toEqual(entry);
        expect(entryEnd(bytes, offset)).toBe(next);
        expect([...bytes.subarray(next)]).toEqual([0xee, 0xee, 0xee]);
      }),
    );
  });

  test("is rejected if it is truncated", () => {
    for (const entry of [command, configuration, withMemberInfo]) {
      const bytes = bytesOf(entry);
      for (let end = 0; end < bytes.length; end++) {
        expect(readEntry(bytes, 0, end)).toBe(null);
        expect(readEntry(bytes.slice(0, end), 0, bytes.length)).toBe(null);
      }
    }
  });

  test("does not share its body with the buffer that it was decoded from", () => {
    const bytes = bytesOf(command);
    const read = readEntry(bytes, 0, bytes.length)!;
    bytes.fill(0);
    expect(read.body).toEqual(encodeUtf8("hello"));
  });

  const malformed: readonly (readonly [string, Entry, (bytes: Uint8Array) => void])[] = [
    ["index 0", command, (bytes) => writeU48(bytes, 0, 0)],
    ["term 0", command, (bytes) => writeU48(bytes, 6, 0)],
    ["kind 0", command, (bytes) => bytes.fill(0, 18, 19)],
    ["an unknown kind", command, (bytes) => bytes.fill(4, 18, 19)],
    ["a reserved byte that is not 0", command, (bytes) => bytes.fill(1, 19, 20)],
    [
      "a body that exceeds the limit",
      command,
      (b) => writeU32(b, 20, entryLimits.bodyBytesMax + 1),
    ],
    ["a noop with a body", command, (bytes) => bytes.fill(1, 18, 19)],
    ["node 0", configuration, (bytes) => writeU16(bytes, 30, 0)],
    ["IDs that are not in ascending order", configuration, (bytes) => writeU16(bytes, 32, 1)],
    ["a voter count that is too large", configuration, (bytes) => writeU16(bytes, 24, 3)],
    ["a voter count that is too small", configuration, (bytes) => writeU16(bytes, 24, 1)],
    [
      "member info of a node that is not a member",
      withMemberInfo,
      (bytes) => writeU16(bytes, 38, 3),
    ],
    ["member info out of order", withMemberInfo, (bytes) => writeU16(bytes, 38, 9)],
    ["a host without a port", withMemberInfo, (bytes) => writeU16(bytes, 46, 0)],
    ["a space in a host", withMemberInfo, (bytes) => bytes.fill(0x20, 49, 50)],
    ["a host that extends beyond the end", withMemberInfo, (bytes) => bytes.fill(40, 48, 49)],
  ];
  for (const [name, entry, change] of malformed) {
    test(`with ${name} is rejected`, () => {
      const bytes = bytesOf(entry);
      change(bytes);
      expect(readEntry(bytes, 0, bytes.length)).toBe(null);
    });
  }

  test("that is decoded from random bytes encodes back to the same bytes, and decoding never throws", async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ minLength: 24, maxLength: 60 }), (bytes) => {
        const read = readEntry(bytes, 0, bytes.length);
        if (read !== null) expect(bytesOf(read)).toEqual(bytes.slice(0, entryEnd(bytes, 0)));
      }),
      { numRuns: 2000 },
    );
  });

  test("with invalid fields fails an assertion when it is encoded", () => {
    const impossible: readonly Entry[] = [
      { ...command, index: logIndex(0) },
      { ...command, term: term(0) },
      { ...command, time: millis(0.5) },
      { ...command, kind: "command", body: new Uint8Array(entryLimits.bodyBytesMax + 1) },
    ];
    for (const entry of impossible) expect(() => bytesOf(entry)).toThrow(AssertionError);
  });
});
