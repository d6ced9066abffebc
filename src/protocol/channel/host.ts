/** What the two sides of a handshake (initiator.ts, responder.ts) need from their process. */

import type { Address } from "../../base/address.ts";
import type { OutgoingDatagram } from "../../base/network.ts";
import type { Endpoint } from "../datagram.ts";
import type { RoleKeys } from "../encryption.ts";
import type { DropReason } from "./limits.ts";
import type { ChannelTable } from "./table.ts";
import type { EphemeralKey } from "./x25519.ts";

export type HandshakeHost = {
  readonly me: Endpoint;
  readonly keys: RoleKeys;
  readonly table: ChannelTable;
  readonly randomBytes: (length: number) => Uint8Array;
  readonly newEphemeralKey: () => EphemeralKey;
  readonly onDropped: (reason: DropReason, address: Address) => void;
  readonly send: (datagram: OutgoingDatagram) => void;
};
