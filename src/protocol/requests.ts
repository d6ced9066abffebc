/**
 * Requests of clients and their responses, for any state machine.
 *
 * A request-batch is a MessagePack array of requests, a response-batch an array of responses (batch.ts). Each is an array
 * of these fields, or has a short form that the state machine defines (store/operations/messages.ts).
 *
 *    request    id, 0, command      a write; the command goes unchanged into the log
 *               id, body            a read
 *               id, 0, name, request     that request, with the same id, on behalf of a principal
 *    response   id, outcome
 *
 * `index` and `term` in an outcome identify the write's log entry, or for a read the last applied entry.
 *
 * A batch may be lost, delayed or reordered. The channel drops duplicate datagrams, but a batch that is sent in chunks
 * can arrive twice. The responses to a batch may come in several batches and in any
 * order. A response repeats the `id` of the attempt that it answers. Only a session (machine/sessions.ts) prevents a repeated write
 * from being applied twice.
 */

import { sliceForKeeping } from "../base/bytes.ts";
import type { AnyDenial } from "../machine/access.ts";
import type { OnUnknown } from "./batch.ts";
import { decodeBatch, packBatch } from "./batch.ts";
import { entryLimits } from "./entry.ts";
import { packer, unpacker } from "./messagepack.ts";
import type { PeerFeatures } from "./peer-features.ts";
import {
  addressText,
  index,
  node,
  nullable,
  oneOf,
  type Schema,
  term,
  text,
  uint,
  union,
  type ValueOf,
} from "./schema.ts";

const readSchema = <Query>({
  query,
  needsLeader,
}: Pick<RequestEncoding<Query, never, never>, "query" | "needsLeader">) =>
  union({
    /** A stale read returns what the node has applied; the response waits for no other node. */
    read: [0, { operation: query, consistency: oneOf({ linearizable: 0, stale: 1 }) }],
    /**
     * Any node answers at once if its state is stale by at most `ageMsMax`. Otherwise the node first asks the leader for
     * a read index (dissertation 6.4). With 0, the read is linearizable.
     */
    "bounded-staleness-read": [
      1,
      { operation: query.where((read) => needsLeader?.(read) !== true), ageMsMax: uint },
    ],
  });

type ReadBody<Query> = ValueOf<ReturnType<typeof readSchema<Query>>>;

export type RequestBodyOf<Query> =
  | { readonly kind: "write"; readonly command: Uint8Array }
  | ReadBody<Query>;

/** `id` identifies the attempt, so a retry has a new one. The client chooses it: an integer below 2^48. */
export type RequestOf<Query> = {
  readonly id: number;
  readonly body: RequestBodyOf<Query>;
  /** See `Caller` (machine/access.ts). */
  readonly onBehalfOf?: string | undefined;
};

/** The denials of the replica itself. The `denial` of every codec has them. */
export const callerDenials = {
  unknown: [0, { name: text }],
  /** Only a role key may do this. `needs` is the lowest role. */
  role: [5, { name: text, action: text, needs: oneOf({ operator: 0, client: 1, reader: 2 }) }],
} as const;

/** The outcome of one attempt. */
const outcomeSchema = <Reply, Denial>(reply: Schema<Reply>, denial: Schema<Denial>) =>
  union({
    /** The entry of a write was committed, or a read was answered, at this log position. `reply` says whether the write had an effect. */
    replied: [0, { reply, index, term }],
    /** Nothing was appended. `address` is the leader's address, if known. */
    "not-leader": [1, { leader: nullable(node), address: nullable(addressText) }],
    /** The node is overloaded, or is transferring leadership. Nothing was appended; the client can retry later. */
    busy: [2, {}],
    /**
     * The node refuses this request: it cannot decode the request, the role of the client does not permit it, or
     * it needs a higher feature level than the cluster has. A node that runs another release may accept it.
     */
    refused: [3, { reason: oneOf({ malformed: 0, "not-permitted": 1, "level-too-low": 2 }) }],
    /** A later leader replaced the entry of this attempt, which therefore never commits. */
    replaced: [4, {}],
    /**
     * Reply to a stale or bounded-staleness read. It reflects everything that was committed at least `ageMs` before the
     * response. `ageMs` is null if the node has not completed a read index request since it started.
     */
    "stale-read": [5, { reply, index, term, ageMs: nullable(uint) }],
    /** The rights of the caller do not permit the request. This attempt had no effect. */
    denied: [6, { denial }],
  });

export type OutcomeOf<Reply, Denial = AnyDenial> = ValueOf<
  ReturnType<typeof outcomeSchema<Reply, Denial>>
>;
export type RequestRefusalReason = Extract<OutcomeOf<null>, { kind: "refused" }>["reason"];

export type ResponseOf<Reply, Denial = AnyDenial> = {
  readonly id: number;
  readonly outcome: OutcomeOf<Reply, Denial>;
};

type RequestEncoding<Query, Reply, Denial> = {
  readonly query: Schema<Query>;
  readonly reply: Schema<Reply>;
  readonly denial: Schema<Denial>;
  /** Whether the query cannot be a bounded-staleness read. */
  readonly needsLeader?: (query: Query) => boolean;
  /** They use `packer` and `unpacker` (messagepack.ts). The fields that are passed to them have been read. */
  readonly shortForms?: {
    readRequest(id: number, code: number, fieldCount: number | null): RequestOf<Query> | null;
    /** Returns false, and writes nothing, if the response has no short form. */
    writeResponse(response: ResponseOf<Reply, Denial>): boolean;
    readResponse(id: number, fieldCount: number | null): ResponseOf<Reply, Denial> | null;
  };
};

export const writeRequestCode = 0;

/** The request follows. */
export function writeOnBehalfHeader(id: number, name: string): void {
  packer.array(4, [id, writeRequestCode]);
  packer.value(name);
}

export class RequestCodec<Query, Reply, Denial> {
  readonly #read: Schema<ReadBody<Query>>;
  readonly #outcome: Schema<OutcomeOf<Reply, Denial>>;
  readonly #shortForms: RequestEncoding<Query, Reply, Denial>["shortForms"];

  constructor(encoding: RequestEncoding<Query, Reply, Denial>) {
    this.#read = readSchema(encoding);
    this.#outcome = outcomeSchema(encoding.reply, encoding.denial);
    this.#shortForms = encoding.shortForms;
  }

  /** For `packBatch`. */
  readonly writeRequest = ({ id, body, onBehalfOf }: RequestOf<Query>): void => {
    if (onBehalfOf !== undefined) writeOnBehalfHeader(id, onBehalfOf);
    if (body.kind === "write") {
      packer.array(3, [id, writeRequestCode]);
      packer.binary(body.command);
    } else {
      packer.array(2, [id]);
      packer.value(this.#read.toField(body));
    }
  };

  /** Returns null if the body is malformed. Never throws. The caller must not reuse `body`: long commands are views of it. */
  decodeRequests(body: Uint8Array, onUnknown?: OnUnknown): readonly RequestOf<Query>[] | null {
    return decodeBatch(body, this.#readRequest, onUnknown);
  }

  readonly #readRequest = (isNested = false): RequestOf<Query> | null => {
    const fieldCount = unpacker.arrayLength();
    const id = unpacker.uint48();
    if (id === null) return null;
    if (fieldCount === 2) {
      const body = this.#read.fromField(unpacker.value());
      return body === undefined ? null : { id, body };
    }
    const code = unpacker.uint48();
    if (code === null) return null;
    if (fieldCount === 4 && code === writeRequestCode && !isNested) {
      const onBehalfOf = text.fromField(unpacker.value());
      const request = onBehalfOf === undefined ? null : this.#readRequest(true);
      return request?.id === id ? { id, body: request.body, onBehalfOf } : null;
    }
    if (fieldCount !== 3 || code !== writeRequestCode)
      return this.#shortForms?.readRequest(id, code, fieldCount) ?? null;
    const from = unpacker.skipBinary();
    if (from === null) return null;
    const command = sliceForKeeping(unpacker.bytes(), from, unpacker.offset());
    if (command.length > entryLimits.bodyBytesMax) return null;
    return { id, body: { kind: "write", command } };
  };

  /** Packs the responses into as few bodies as possible (packBatch). */
  packResponses(
    responses: readonly ResponseOf<Reply, Denial>[],
    bodyBytes: number,
    _features?: () => PeerFeatures,
    trailer: Uint8Array | null = null,
  ): readonly Uint8Array[] {
    return packBatch(responses, this.#writeResponse, bodyBytes, bodyBytes, trailer);
  }

  readonly #writeResponse = (response: ResponseOf<Reply, Denial>): void => {
    if (this.#shortForms?.writeResponse(response) === true) return;
    packer.array(2, [response.id]);
    packer.value(this.#outcome.toField(response.outcome));
  };

  /** Returns null if the body is malformed. Never throws. The result does not refer to `body`. */
  decodeResponses(
    body: Uint8Array,
    onUnknown?: OnUnknown,
  ): readonly ResponseOf<Reply, Denial>[] | null {
    return decodeBatch(body, this.#readResponse, onUnknown);
  }

  readonly #readResponse = (): ResponseOf<Reply, Denial> | null => {
    const fieldCount = unpacker.arrayLength();
    const id = unpacker.uint48();
    if (id === null) return null;
    if (fieldCount !== 2) return this.#shortForms?.readResponse(id, fieldCount) ?? null;
    const outcome = this.#outcome.fromField(unpacker.value());
    return outcome === undefined ? null : { id, outcome };
  };
}
