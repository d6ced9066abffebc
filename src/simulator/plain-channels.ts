/**
 * Channels without handshakes, encryption and streams, for `testCluster`, whose runs take less time with them. Each address belongs to one process.
 * A datagram begins like that of protocol/datagram.ts with magic and kind. The identity of the sender follows, then u16 length
 * and bytes of its named key if it has one, and the body. Every other client is an operator.
 */

import type { Address } from "../base/address.ts";
import { bytesEqual, emptyBytes } from "../base/bytes.ts";
import { type Millis, noDeadline } from "../base/ids.ts";
import { readU16, writeU16 } from "../base/little-endian.ts";
import {
  codeOfKind,
  type DatagramToSend,
  datagramMagic,
  kindOfCode,
  type ReceivedDatagram,
  type Sender,
} from "../protocol/datagram.ts";
import { identityBytes, readEndpoint, writeEndpoint } from "../protocol/handshake.ts";
import { keyOfTicket, ticketOf } from "../protocol/named-keys.ts";
import { bytes, nullable, struct, text } from "../protocol/schema.ts";
import type { Channels, SecureChannelsOptions } from "../protocol/secure-channels.ts";
import type { StreamTo } from "../protocol/stream/status.ts";

const identityAt = 4;
const keyLengthAt = identityAt + identityBytes;
const keyAt = keyLengthAt + 2;

const anyBytes = bytes(Number.POSITIVE_INFINITY);
const namedKeySchema = struct({
  bytes: anyBytes,
  claim: struct({ id: text, name: text, child: nullable(anyBytes) }),
});

type PlainOptions = Pick<SecureChannelsOptions, "me" | "keys" | "transmit">;

export class PlainChannels implements Channels {
  readonly nextDeadline = noDeadline;
  readonly prepareClose = (): void => {};
  readonly streamTo: StreamTo = () => null;
  readonly #options: PlainOptions;
  readonly #namedKey: Uint8Array;
  /** The clients with a named key, by their incarnation. null: the key is forged. */
  readonly #namedSenders = new Map<number, Sender | null>();

  constructor(options: PlainOptions) {
    this.#options = options;
    const [key] = options.keys.of("named");
    this.#namedKey =
      key?.claim === undefined ? emptyBytes : namedKeySchema.encode({ ...key, claim: key.claim });
  }

  send(_now: Millis, datagrams: readonly DatagramToSend[]): void {
    const { me, transmit } = this.#options;
    const outgoing = datagrams.map(({ to, kind, body }) => {
      const bodyAt = keyAt + this.#namedKey.length;
      const bytes = new Uint8Array(bodyAt + body.length);
      writeU16(bytes, 0, datagramMagic);
      bytes[3] = codeOfKind(kind);
      writeEndpoint(bytes, identityAt, me);
      writeU16(bytes, keyLengthAt, this.#namedKey.length);
      bytes.set(this.#namedKey, keyAt);
      bytes.set(body, bodyAt);
      return { to, bytes };
    });
    transmit(outgoing);
  }

  receive(_now: Millis, from: Address, bytes: Uint8Array): readonly ReceivedDatagram[] {
    const kind = kindOfCode(bytes[3] ?? 0);
    if (kind === null) return [];
    const { cluster, node, incarnation } = readEndpoint(bytes, identityAt);
    const bodyAt = keyAt + readU16(bytes, keyLengthAt);
    const sender =
      bodyAt > keyAt
        ? this.#namedSender(incarnation, bytes.subarray(keyAt, bodyAt))
        : ({ cluster, node, incarnation, role: node === 0 ? "operator" : "peer" } as const);
    return sender === null ? [] : [{ from, sender, kind, body: bytes.subarray(bodyAt) }];
  }

  #namedSender(incarnation: number, encoded: Uint8Array): Sender | null {
    if (!this.#namedSenders.has(incarnation)) {
      const { bytes, claim } = namedKeySchema.decode(encoded)!;
      const expected = keyOfTicket(this.#options.keys.of("peer")[0]!, ticketOf(claim));
      const sender = { cluster: 0, node: 0, incarnation, role: "named", claim } as const;
      this.#namedSenders.set(incarnation, bytesEqual(bytes, expected.bytes) ? sender : null);
    }
    return this.#namedSenders.get(incarnation) ?? null;
  }
}
