/**
 * Channels without handshakes, encryption and streams, for `testCluster`, whose runs take less time with them. Each address belongs to one process.
 * A datagram begins like that of protocol/datagram.ts with magic and kind. The identity of the sender and the body follow.
 */

import type { Address } from "../base/address.ts";
import { type Millis, noDeadline } from "../base/ids.ts";
import { writeU16 } from "../base/little-endian.ts";
import {
  codeOfKind,
  type DatagramToSend,
  datagramMagic,
  kindOfCode,
  type ReceivedDatagram,
} from "../protocol/datagram.ts";
import { identityBytes, readEndpoint, writeEndpoint } from "../protocol/handshake.ts";
import type { Channels, SecureChannelsOptions } from "../protocol/secure-channels.ts";
import type { StreamTo } from "../protocol/stream/status.ts";

const identityAt = 4;
const headerBytes = identityAt + identityBytes;

export class PlainChannels implements Channels {
  readonly nextDeadline = noDeadline;
  readonly prepareClose = (): void => {};
  readonly streamTo: StreamTo = () => null;
  readonly #options: Pick<SecureChannelsOptions, "me" | "transmit">;

  constructor(options: Pick<SecureChannelsOptions, "me" | "transmit">) {
    this.#options = options;
  }

  send(_now: Millis, datagrams: readonly DatagramToSend[]): void {
    const { me, transmit } = this.#options;
    const outgoing = datagrams.map(({ to, kind, body }) => {
      const bytes = new Uint8Array(headerBytes + body.length);
      writeU16(bytes, 0, datagramMagic);
      bytes[3] = codeOfKind(kind);
      writeEndpoint(bytes, identityAt, me);
      bytes.set(body, headerBytes);
      return { to, bytes };
    });
    transmit(outgoing);
  }

  receive(_now: Millis, from: Address, bytes: Uint8Array): readonly ReceivedDatagram[] {
    const kind = kindOfCode(bytes[3] ?? 0);
    if (kind === null) return [];
    const { cluster, node, incarnation } = readEndpoint(bytes, identityAt);
    const sender = { cluster, node, incarnation, role: node === 0 ? "operator" : "peer" } as const;
    return [{ from, sender, kind, body: bytes.subarray(headerBytes) }];
  }
}
