/** Random and corrupted bodies: decoders never throw. secure-channels.test.ts tests corrupted datagrams. */

import { expect, test } from "bun:test";
import { between, type Random, seededRandom } from "../../../src/base/random.ts";
import { activityRequestSchema, activitySchema } from "../../../src/protocol/activity.ts";
import { adminRequestSchema, adminResponseSchema } from "../../../src/protocol/admin-messages.ts";
import {
  backupRequestSchema,
  backupResponseSchema,
} from "../../../src/protocol/backup-messages.ts";
import { type DatagramKind, datagramKinds } from "../../../src/protocol/datagram.ts";
import {
  clientAddressSchema,
  decodeMessage,
  identityMessageSchema,
  levelMessageSchema,
  linkProbeSchema,
  repairRequestSchema,
  repairResponseSchema,
  storeHashSchema,
} from "../../../src/protocol/peer-messages.ts";
import { chunkAckSchema, chunkSchema } from "../../../src/protocol/reliable-transfer.ts";
import type { Schema } from "../../../src/protocol/schema.ts";
import {
  statusRequestSchema,
  statusResponseSchema,
} from "../../../src/protocol/status-messages.ts";
import {
  decodeCommand,
  encodeCommand,
  replySchema,
} from "../../../src/store/operations/encoding.ts";
import { storeCodec } from "../../../src/store/operations/messages.ts";
import {
  watchCancelSchema,
  watchEndSchema,
  watchEventsSchema,
  watchFiltersSchema,
  watchPartSchema,
  watchRequestSchema,
} from "../../../src/store/operations/watch-messages.ts";
import { endpoints, put, samples } from "./samples.ts";

const rounds = 100_000;

const noise = (random: Random, length: number): Uint8Array =>
  Uint8Array.from({ length }, () => random.below(256));

const schemas: Partial<Record<DatagramKind, Pick<Schema<unknown>, "decode">>> = {
  "peer-chunk": chunkSchema,
  "peer-chunk-ack": chunkAckSchema,
  "client-chunk": chunkSchema,
  "client-chunk-ack": chunkAckSchema,
  "store-hash": storeHashSchema,
  "client-address": clientAddressSchema,
  "identity-exchange": identityMessageSchema,
  "repair-request": repairRequestSchema,
  "repair-response": repairResponseSchema,
  "link-probe": linkProbeSchema,
  "level-exchange": levelMessageSchema,
  "request-batch": { decode: (body) => storeCodec.decodeRequests(body) },
  "response-batch": { decode: (body) => storeCodec.decodeResponses(body) },
  "status-request": statusRequestSchema,
  "status-response": statusResponseSchema,
  "watch-request": watchRequestSchema,
  "watch-events": watchEventsSchema,
  "watch-end": watchEndSchema,
  "watch-cancel": watchCancelSchema,
  "watch-filters": watchFiltersSchema,
  "watch-part": watchPartSchema,
  "admin-request": adminRequestSchema,
  "admin-response": adminResponseSchema,
  "activity-request": activityRequestSchema,
  "activity-response": activitySchema,
  "backup-request": backupRequestSchema,
  "backup-response": backupResponseSchema,
};
const decoderOf =
  (kind: DatagramKind) =>
  (body: Uint8Array): unknown =>
    schemas[kind] === undefined ? decodeMessage(kind, body, endpoints) : schemas[kind].decode(body);

/** All decoders of bodies. */
const decoders: readonly ((body: Uint8Array) => unknown)[] = [
  ...datagramKinds.map(decoderOf),
  decodeCommand,
  (body) => replySchema.decode(body),
];

/** Flips bits, truncates, appends bytes, splices two messages, or repeats a part. */
function mutated(random: Random, bytes: Uint8Array, other: Uint8Array): Uint8Array {
  const at = random.below(bytes.length);
  switch (random.below(5)) {
    case 0: {
      const flipped = new Uint8Array(bytes);
      for (let flips = between(random, { min: 1, max: 4 }); flips > 0; flips--) {
        flipped[random.below(bytes.length)]! ^= 1 << random.below(8);
      }
      return flipped;
    }
    case 1:
      return bytes.slice(0, at);
    case 2:
      return new Uint8Array([...bytes, ...noise(random, between(random, { min: 1, max: 20 }))]);
    case 3:
      return new Uint8Array([...bytes.slice(0, at), ...other.slice(random.below(other.length))]);
    default:
      return new Uint8Array([...bytes.slice(0, at), ...bytes.slice(random.below(at + 1))]);
  }
}

test(`no decoder throws on ${rounds} random and ${rounds} mutated bodies`, () => {
  const random = seededRandom(4);
  let decoded = 0;
  for (let round = 0; round < rounds; round++) {
    const sample = samples[random.below(samples.length)]!;
    const other = samples[random.below(samples.length)]!;
    const bodies = [noise(random, random.below(40)), mutated(random, sample.body, other.body)];
    for (const body of bodies) {
      const decode = decoders[random.below(decoders.length)]!;
      if (decode(body) !== null) decoded++;
    }
  }
  // Some bodies are valid by chance. Otherwise the test would not reach the checks of the fields.
  expect(decoded).toBeGreaterThan(0);
});

test("truncated bodies, and bodies with an extra byte, are rejected", () => {
  const bodies = samples.map(({ kind, body }) => ({ decode: decoderOf(kind), body }));
  for (const { decode, body } of [...bodies, { decode: decodeCommand, body: encodeCommand(put) }]) {
    expect(decode(body)).not.toBeNull();
    for (let length = 0; length < body.length; length++)
      expect(decode(body.slice(0, length))).toBeNull();
    for (const extra of [0, 1, 0xc0]) expect(decode(new Uint8Array([...body, extra]))).toBeNull();
  }
});
