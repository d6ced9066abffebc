/**
 * Tests that every message survives an encode/decode round trip, and that the decoded value does
 * not share memory with the receive buffer.
 */

import { expect, test } from "bun:test";
import { logIndex, nodeId, revision, term } from "../../../src/base/ids.ts";
import { listAllKeys, putOperation, storeLimits } from "../../../src/operations/command.ts";
import { decodeCommand, encodeCommand, replySchema } from "../../../src/operations/encoding.ts";
import { packRequests, storeCodec } from "../../../src/operations/messages.ts";
import { isPlainPut } from "../../../src/operations/plain-put.ts";
import {
  type AdminRequest,
  adminRequestSchema,
  adminResponseSchema,
} from "../../../src/protocol/admin-messages.ts";
import { entryBytes } from "../../../src/protocol/entry.ts";
import {
  decodeMessage,
  encodeMessage,
  entriesBytesMax,
} from "../../../src/protocol/peer-messages.ts";
import type { Schema } from "../../../src/protocol/schema.ts";
import {
  statusRequestSchema,
  statusResponseSchema,
} from "../../../src/protocol/status-messages.ts";
import type { MemberInfo } from "../../../src/raft/types.ts";
import { encodeRequestBatch, encodeResponseBatch } from "../../support/harness/batches.ts";
import { fc } from "../../support/harness/properties.ts";
import { sweep } from "../../support/harness/sweep.ts";
import {
  anyAdminCommand,
  anyAdminOutcome,
  anyCommand,
  anyMessage,
  anyReply,
  anyRequest,
  anyResponse,
  count,
} from "./arbitrary.ts";

const decodeRequestBatch = (body: Uint8Array) => storeCodec.decodeRequests(body);
const decodeResponseBatch = (body: Uint8Array) => storeCodec.decodeResponses(body);

/**
 * Decodes `bytes` from both a Uint8Array and a Buffer, and returns both results. Overwrites each
 * input afterward, as a socket does when it reuses its buffer.
 */
function decodedAndOverwritten<Value>(
  bytes: Uint8Array,
  decode: (bytes: Uint8Array) => Value,
): readonly Value[] {
  const received = [new Uint8Array(bytes), Buffer.from(bytes)];
  return received.map((buffer) => {
    const value = decode(buffer);
    buffer.fill(0xee);
    return value;
  });
}

function expectRoundTrip<Value>(
  value: Value,
  encode: (value: Value) => Uint8Array,
  decode: (bytes: Uint8Array) => Value | null,
): void {
  for (const decoded of decodedAndOverwritten(encode(value), decode)) {
    expect(decoded).toEqual(value);
  }
}

function expectSchema<Value>(schema: Schema<Value>, value: Value): void {
  expectRoundTrip(
    value,
    (toEncode) => schema.encode(toEncode),
    (bytes) => schema.decode(bytes),
  );
}

test("a Raft message survives an encode/decode round trip", async () => {
  await fc.assert(
    fc.property(anyMessage, (message) => {
      const { kind } = message;
      const endpoints = { from: message.from, to: message.to };
      expectRoundTrip(message, encodeMessage, (body) => decodeMessage(kind, body, endpoints));
    }),
    { numRuns: sweep({ sample: 500, whole: 2000 }) },
  );
});

test("entriesBytesMax never overestimates how many bytes of entries fit in an append", async () => {
  await fc.assert(
    fc.property(anyMessage, (message) => {
      if (message.kind !== "append-request") return;
      const entries = message.entries.reduce((sum, entry) => sum + entryBytes(entry), 0);
      expect(entriesBytesMax(encodeMessage(message).length)).toBeLessThanOrEqual(entries);
    }),
  );
});

test("a command survives an encode/decode round trip", async () => {
  await fc.assert(
    fc.property(anyCommand, (command) => expectRoundTrip(command, encodeCommand, decodeCommand)),
    { numRuns: sweep({ sample: 500, whole: 2000 }) },
  );
});

test("a reply survives an encode/decode round trip", async () => {
  await fc.assert(
    fc.property(anyReply, (reply) => expectSchema(replySchema, reply)),
    { numRuns: sweep({ sample: 500, whole: 2000 }) },
  );
});

const requests = fc.array(anyRequest, { minLength: 1, maxLength: 20 });
const responses = fc.array(anyResponse, { minLength: 1, maxLength: 20 });

test("a request batch survives an encode/decode round trip", async () => {
  await fc.assert(
    fc.property(requests, (batch) =>
      expectRoundTrip<typeof batch | ReturnType<typeof decodeRequestBatch>>(
        batch,
        (b) => encodeRequestBatch(b ?? []),
        decodeRequestBatch,
      ),
    ),
    { numRuns: sweep({ sample: 130, whole: 500 }) },
  );
});

test("a response batch survives an encode/decode round trip", async () => {
  await fc.assert(
    fc.property(responses, (batch) =>
      expectRoundTrip<typeof batch | ReturnType<typeof decodeResponseBatch>>(
        batch,
        (b) => encodeResponseBatch(b ?? []),
        decodeResponseBatch,
      ),
    ),
    { numRuns: sweep({ sample: 130, whole: 500 }) },
  );
});

/**
 * Checks that packing did not lose or reorder any element, and that only single-element bodies
 * exceed the size limit.
 */
function expectPacked<Element>(
  elements: readonly Element[],
  bodies: readonly Uint8Array[],
  bodyBytes: number,
  decode: (body: Uint8Array) => readonly Element[] | null,
): void {
  const decoded = bodies.map((body) => decode(body) ?? []);
  expect(decoded.flat()).toEqual([...elements]);
  for (const [at, body] of bodies.entries()) {
    if (body.length > bodyBytes) expect(decoded[at]!.length).toBe(1);
  }
}

test("requests and responses are packed into batches that respect the size limit", async () => {
  await fc.assert(
    fc.property(
      requests,
      responses,
      fc.integer({ min: 50, max: 1200 }),
      (requestBatch, responseBatch, bytes) => {
        expectPacked(requestBatch, packRequests(requestBatch, bytes), bytes, decodeRequestBatch);
        expectPacked(
          responseBatch,
          storeCodec.packResponses(responseBatch, bytes),
          bytes,
          decodeResponseBatch,
        );
      },
    ),
    { numRuns: sweep({ sample: 130, whole: 500 }) },
  );
});

test("thousands of small responses are packed into batches that the decoder accepts", () => {
  const responses = Array.from({ length: 10_000 }, (_, id) => ({
    ...{ id: 1 + id, outcome: { kind: "busy" } as const },
  }));
  const packed = storeCodec.packResponses(responses, 60_000);
  expectPacked(responses, packed, 60_000, decodeResponseBatch);
});

test("status requests and responses survive an encode/decode round trip", async () => {
  await fc.assert(
    fc.property(count, fc.string({ unit: "grapheme" }), (id, text) => {
      expectSchema(statusRequestSchema, { id });
      expectSchema(statusResponseSchema, { id, text });
    }),
  );
});

test("admin requests and responses survive an encode/decode round trip", async () => {
  await fc.assert(
    fc.property(count, anyAdminCommand, anyAdminOutcome, (id, command, outcome) => {
      expectSchema(adminRequestSchema, { id, command });
      expectSchema(adminResponseSchema, { id, outcome });
    }),
  );
});

test("a request to add a server is rejected if it has no incarnation or no address (P16)", () => {
  const address = { host: "127.0.0.1", port: 7104 };
  const add = (member: MemberInfo): AdminRequest => ({
    id: 1,
    command: { kind: "change", changes: [{ kind: "add", member }], expectedVersion: null },
  });
  const decoded = (member: MemberInfo) =>
    adminRequestSchema.decode(adminRequestSchema.encode(add(member)));
  expect(decoded({ id: nodeId(4), incarnation: 7, address })).not.toBeNull();
  expect(decoded({ id: nodeId(4), incarnation: null, address })).toBeNull();
  expect(decoded({ id: nodeId(4), incarnation: 7, address: null })).toBeNull();
});

// These value lengths put the command near 256 and 65,536 bytes, where its length header grows.
for (const length of [0, 230, 231, 65_509, 65_510, 300_000]) {
  test(`a put with a ${length}-byte value encodes to the same batch on the fast path and the general path`, () => {
    const request = { kind: "request", session: 1, sequence: 2 ** 32, acknowledged: 300 } as const;
    const value = new Uint8Array(length).fill(7);
    const put = { ...request, operation: putOperation("color", value) };
    if (!isPlainPut(put)) throw new Error("the put has no condition");
    const command = encodeCommand(put);
    const batch = [1, 2].map((id) => ({ id, body: { kind: "write", command } }) as const);
    const unencoded = [1, 2].map((id) => ({ id, body: { kind: "plain-put", put } }) as const);
    expect(packRequests(unencoded, 1 << 20)).toEqual([encodeRequestBatch(batch)]);
  });
}

test("a write's predecessors survive both encodings of its command", () => {
  const request = { kind: "request", session: 1, sequence: 2 ** 32, acknowledged: 300 } as const;
  const put = { ...request, operation: putOperation("color", Uint8Array.of(7)) };
  if (!isPlainPut(put)) throw new Error("the put has no condition");
  const after = [5, 2 ** 32 - 1];
  const bytes = encodeRequestBatch([
    { id: 1, body: { kind: "write", command: encodeCommand(put) }, after },
  ]);
  expect(storeCodec.decodeRequests(bytes)).toMatchObject([{ id: 1, after }]);
  expect(packRequests([{ id: 1, body: { kind: "plain-put", put }, after }], 1000)).toEqual([bytes]);
});

const tooLong = "k".repeat(storeLimits.keyBytesMax + 1);

test("the compact encoding of list requests preserves all fields and limits, and is not used for other variants", () => {
  const page = { ...listAllKeys, prefix: "p", from: "pa", to: "pz", limit: 7, includeValues: true };
  const batch = (
    fields: Partial<typeof page>,
    consistency: "linearizable" | "stale" = "linearizable",
  ) => [{ id: 1, body: { kind: "read", operation: { ...page, ...fields }, consistency } }] as const;
  const variants = [{}, { after: "pb" }, { includeValues: false }, { revision: revision(3) }];
  for (const requests of [...variants.map((fields) => batch(fields)), batch({}, "stale")])
    expect(storeCodec.decodeRequests(encodeRequestBatch(requests))).toEqual(requests);
  for (const fields of [{ limit: storeLimits.listKeysMax + 1 }, { to: tooLong }])
    expect(storeCodec.decodeRequests(encodeRequestBatch(batch(fields)))).toBeNull();
});

test("the compact encoding of list replies preserves all fields and limits, and is not used for other variants", () => {
  const value = Uint8Array.of(1) as Uint8Array | null;
  const item = {
    key: "k",
    value,
    revision: revision(5),
    created: revision(4),
    version: 2,
    lease: 3,
  };
  const batch = (items: readonly (typeof item)[], continueAfter: string | null = null) => {
    const reply = { kind: "listed", revision: revision(6), items, continueAfter } as const;
    return [
      { id: 1, outcome: { kind: "replied", reply, index: logIndex(8), term: term(7) } },
    ] as const;
  };
  for (const responses of [
    batch([]),
    batch([item, item]),
    batch([item], "k"),
    batch([{ ...item, value: null }]),
  ])
    expect(storeCodec.decodeResponses(encodeResponseBatch(responses))).toEqual(responses);
  for (const fields of [{ key: "" }, { key: tooLong }, { version: 2 ** 32 }])
    expect(
      storeCodec.decodeResponses(encodeResponseBatch(batch([{ ...item, ...fields }]))),
    ).toBeNull();
});
