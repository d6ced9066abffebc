/** Tests the encoding of watch messages and of the store hash message. */

import { describe, expect, test } from "bun:test";
import { encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { revision } from "../../../src/base/ids.ts";
import { storeLimits } from "../../../src/operations/command.ts";
import {
  type WatchEvents,
  watchCancelSchema,
  watchEndSchema,
  watchEventBytesMax,
  watchEventsSchema,
  watchHeaderBytesMax,
  watchRequestSchema,
} from "../../../src/operations/watch-messages.ts";
import { packValue } from "../../../src/protocol/messagepack.ts";
import { storeHashSchema } from "../../../src/protocol/peer-messages.ts";
import type { Schema } from "../../../src/protocol/schema.ts";
import { keyVersion } from "../../support/harness/key-versions.ts";
import { fc } from "../../support/harness/properties.ts";

const key = fc.uint8Array({ minLength: 1, maxLength: 20 }).map(toBinaryString);
const value = fc.option(
  fc.uint8Array({ maxLength: 40 }).map((bytes) => new Uint8Array(bytes)),
  { nil: null },
);

const anyBatch: fc.Arbitrary<WatchEvents> = fc
  .record({
    id: fc.nat(),
    from: fc.integer({ min: 1, max: 2 ** 40 }),
    changes: fc.array(fc.record({ gap: fc.nat(3), key, value }), { maxLength: 8 }),
    beyond: fc.nat(5),
    ahead: fc.nat(9),
    ageMs: fc.option(fc.nat(), { nil: null }),
  })
  .map(({ id, from, changes, beyond, ahead, ageMs }) => {
    let at = from;
    const events = changes.map((change) => {
      at += change.gap;
      return { ...keyVersion("", at, ""), key: change.key, value: change.value };
    });
    const to = events.length === 0 ? from - 1 + beyond : at + beyond;
    const ends = { from: revision(from), to: revision(to), current: revision(to + ahead) };
    return { id, ...ends, ageMs, events };
  });

test("watch events survive an encode/decode round trip and do not exceed their estimated size", async () => {
  await fc.assert(
    fc.property(anyBatch, (batch) => {
      const body = watchEventsSchema.encode(batch);
      expect(watchEventsSchema.decode(body)).toEqual(batch);
      const events = batch.events.reduce((sum, event) => sum + watchEventBytesMax(event), 0);
      expect(body.length).toBeLessThanOrEqual(watchHeaderBytesMax + events);
    }),
  );
});

test("a watch request survives an encode/decode round trip", () => {
  const request = {
    id: 7,
    next: revision(1),
    receiveWindow: 0,
    prefix: toBinaryString(encodeUtf8("é")),
  };
  expect(watchRequestSchema.decode(watchRequestSchema.encode(request))).toEqual(request);
});

describe("the decoder rejects", () => {
  const color = encodeUtf8("color");
  const cases: readonly [string, Pick<Schema<unknown>, "decode">, readonly unknown[]][] = [
    ["a request from index 0", watchRequestSchema, [5, 0, 10, color]],
    ["a request without a prefix", watchRequestSchema, [5, 1, 10]],
    [
      "a prefix that is too long",
      watchRequestSchema,
      [5, 1, 10, new Uint8Array(storeLimits.keyBytesMax + 1)],
    ],
    ["a range that ends before it begins", watchEventsSchema, [5, 4, 2, 9, null, []]],
    ["a range after the last applied entry", watchEventsSchema, [5, 4, 6, 5, null, []]],
    ["an event before the range", watchEventsSchema, [5, 4, 6, 9, 1, [[3, color, null]]]],
    ["an event after the range", watchEventsSchema, [5, 4, 6, 9, 1, [[7, color, null]]]],
    [
      "events out of order",
      watchEventsSchema,
      [
        5,
        4,
        6,
        9,
        1,
        [
          [6, color, null],
          [5, color, null],
        ],
      ],
    ],
    [
      "an event with an empty key",
      watchEventsSchema,
      [5, 4, 6, 9, 1, [[5, new Uint8Array(0), null]]],
    ],
    ["an event with an extra field", watchEventsSchema, [5, 4, 6, 9, 1, [[5, color, null, 1]]]],
    ["an age that is not a number", watchEventsSchema, [5, 4, 6, 9, color, []]],
    ["an unknown reason for the end", watchEndSchema, [5, 3, 9]],
    ["an end without the first available revision", watchEndSchema, [5, 0]],
    ["a cancellation with an extra field", watchCancelSchema, [5, 6]],
    ["a hash at index 0", storeHashSchema, [0, 7]],
    ["a hash of more than 32 bits", storeHashSchema, [5, 2 ** 32]],
    ["a missing hash", storeHashSchema, [5]],
  ];
  for (const [description, schema, fields] of cases) {
    test(description, () => {
      expect(schema.decode(packValue(fields))).toBeNull();
    });
  }
});
