/** What the two sides of a handshake (initiator.ts, responder.ts) need from their process. */

import type { Address } from "../../base/address.ts";
import type { OutgoingDatagram } from "../../base/network.ts";
import type { Endpoint, Sender } from "../datagram.ts";
import type { RoleKeys } from "../encryption.ts";
import type { DropReason } from "./limits.ts";
import type { ChannelTable } from "./table.ts";
import type { EphemeralKey } from "./x25519.ts";

/** A process that has proved that it holds a key, but that only supports the legacy handshake. */
export type LegacyPeer = {
  readonly remote: Sender;
  readonly address: Address;
  /** False for the first releases, which do not know about feature levels either. */
  readonly hasStream: boolean;
};

/** Decides which processes may use the legacy handshake. */
export type LegacyPolicy = {
  /** The answer may change. Open channels that are no longer allowed are then closed. */
  readonly allows: (remote: Sender) => boolean;
  readonly onRefused: (peer: LegacyPeer) => void;
};

export type HandshakeHost = {
  readonly me: Endpoint;
  readonly keys: RoleKeys;
  readonly table: ChannelTable;
  readonly supportsStreams: boolean;
  readonly supportsNoise: boolean;
  readonly supportsReExchange: boolean;
  readonly checksOrder: boolean;
  readonly randomBytes: (length: number) => Uint8Array;
  readonly newEphemeralKey: () => EphemeralKey;
  /** Returns whether the peer may use the legacy handshake, and reports the peer if it may not. */
  readonly admitLegacy: (peer: LegacyPeer) => boolean;
  readonly onDropped: (reason: DropReason, address: Address) => void;
  readonly send: (datagram: OutgoingDatagram) => void;
};
