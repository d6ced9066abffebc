/** Fuzz targets for the MessagePack decoder and for the body of every kind of message. */
import { assert } from "../../../../src/base/assert.ts";
import { concat } from "../../../../src/base/bytes.ts";
import type { Random } from "../../../../src/base/random.ts";
import { operationSchema, replySchema } from "../../../../src/operations/encoding.ts";
import { storeCodec } from "../../../../src/operations/messages.ts";
import * as watch from "../../../../src/operations/watch-messages.ts";
import { activityRequestSchema, activitySchema } from "../../../../src/protocol/activity.ts";
import {
  adminRequestSchema,
  adminResponseSchema,
} from "../../../../src/protocol/admin-messages.ts";
import {
  backupRequestSchema,
  backupResponseSchema,
} from "../../../../src/protocol/backup-messages.ts";
import { type DatagramKind, datagramKinds } from "../../../../src/protocol/datagram.ts";
import { packValue, unpackValue } from "../../../../src/protocol/messagepack.ts";
import * as peer from "../../../../src/protocol/peer-messages.ts";
import type { AnySchema } from "../../../../src/protocol/schema.ts";
import {
  statusRequestSchema,
  statusResponseSchema,
  stopNoticeSchema,
} from "../../../../src/protocol/status-messages.ts";
import { anyMessage, anyRequest, anyResponse } from "../../../unit/protocol/arbitrary.ts";
import { bodyOf, endpoints } from "../../../unit/protocol/samples.ts";
import { encodeRequestBatch, encodeResponseBatch } from "../../harness/batches.ts";
import { anyField, encodeWithDamage, generateField } from "../fields.ts";
import { anySize, oneIn, pick, repeatBytes, sampleOf, times } from "../mutate.ts";
import { checkEqual, type Target } from "../target.ts";

export const messagepack: Target = {
  name: "messagepack",
  reaches: ["value", "refused"],
  generate(random) {
    const field = times(random.below(20), () => anyField(random));
    // Each of these array headers declares either one element or more elements than actually
    // follow.
    const opening = pick(random, [[0x91], [0xdc, 0, 1], [0xdc, 0xff, 0xff], [0xdd, 0x7f, 0, 0, 0]]);
    const depth = oneIn(random, 10) ? anySize(random, 100_000) : 0;
    const bytes = concat([
      repeatBytes(Uint8Array.from(opening), depth),
      encodeWithDamage(random, field),
    ]);
    return {
      input: [bytes],
      check(note) {
        const value = unpackValue(bytes);
        note(value === undefined ? "refused" : "value");
        if (value !== undefined)
          assert(unpackValue(packValue(value)) !== undefined, "a value can be encoded again");
      },
    };
  },
};

export type Codec = { decode(body: Uint8Array): unknown; encode(value: never): Uint8Array };

export const schemasByKind: Partial<Record<DatagramKind, Codec & AnySchema>> = {
  "store-hash": peer.storeHashSchema,
  "client-address": peer.clientAddressSchema,
  "identity-exchange": peer.identityMessageSchema,
  "repair-request": peer.repairRequestSchema,
  "repair-response": peer.repairResponseSchema,
  "link-probe": peer.linkProbeSchema,
  "level-exchange": peer.levelMessageSchema,
  "status-request": statusRequestSchema,
  "status-response": statusResponseSchema,
  "watch-request": watch.watchRequestSchema,
  "watch-events": watch.watchEventsSchema,
  "watch-end": watch.watchEndSchema,
  "watch-cancel": watch.watchCancelSchema,
  "watch-filters": watch.watchFiltersSchema,
  "watch-part": watch.watchPartSchema,
  "stop-notice": stopNoticeSchema,
  "admin-request": adminRequestSchema,
  "admin-response": adminResponseSchema,
  "activity-request": activityRequestSchema,
  "activity-response": activitySchema,
  "backup-request": backupRequestSchema,
  "backup-response": backupResponseSchema,
};

export function codecOf(kind: DatagramKind): Codec {
  if (kind === "request-batch")
    return { decode: (body) => storeCodec.decodeRequests(body), encode: encodeRequestBatch };
  if (kind === "response-batch")
    return { decode: (body) => storeCodec.decodeResponses(body), encode: encodeResponseBatch };
  const decode = (body: Uint8Array) => peer.decodeMessage(kind, body, endpoints);
  return schemasByKind[kind] ?? { decode, encode: peer.encodeMessage };
}

function generateMessage(random: Random): readonly [DatagramKind, field: unknown] {
  const kind = pick(
    random,
    oneIn(random, 3) ? (["request-batch", "response-batch"] as const) : datagramKinds,
  );
  const schema = schemasByKind[kind];
  const some = <Item>(create: () => Item): Item[] => times(1 + random.below(3), create);
  if (oneIn(random, 4)) return [kind, unpackValue(bodyOf(kind))];
  if (schema !== undefined) return [kind, generateField(random, schema)];
  if (kind === "request-batch") {
    if (oneIn(random, 3))
      return [kind, unpackValue(encodeRequestBatch(some(() => sampleOf(random, anyRequest))))];
    const read = () => [7, [random.below(2), generateField(random, operationSchema), 0]];
    return [kind, some(() => (oneIn(random, 4) ? [7, 0, "on behalf", read()] : read()))];
  }
  if (kind === "response-batch") {
    if (oneIn(random, 3))
      return [kind, unpackValue(encodeResponseBatch(some(() => sampleOf(random, anyResponse))))];
    return [kind, some(() => [7, [0, generateField(random, replySchema), 1, 1]])];
  }
  const message = sampleOf(random, anyMessage);
  return [message.kind, unpackValue(peer.encodeMessage(message))];
}

export const messages: Target = {
  name: "messages",
  reaches: [...datagramKinds, "refused", "unknown element"],
  generate(random) {
    const [kind, field] = generateMessage(random);
    const body = encodeWithDamage(random, field);
    const otherKind = pick(random, datagramKinds);
    return {
      input: [kind, body],
      check(note) {
        codecOf(otherKind).decode(body);
        storeCodec.decodeRequests(body, () => note("unknown element"));
        storeCodec.decodeResponses(body, () => note("unknown element"));
        const codec = codecOf(kind);
        const message = codec.decode(body);
        note(message === null ? "refused" : kind);
        // A response batch can decode to an empty array, because it may contain only the store's
        // tag.
        if (message === null || (Array.isArray(message) && message.length === 0)) return;
        const encoded = codec.encode(message as never);
        const again = codec.decode(encoded);
        assert(again !== null, "a decoded message can be sent on");
        checkEqual(codec.decode(codec.encode(again as never)), again, "a message keeps its value");
      },
    };
  },
};
