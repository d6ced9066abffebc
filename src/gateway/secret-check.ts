/**
 * Keeps a client of the relay from opening a channel to a node that has no secret. A node can
 * restart without its secret while a WebSocket stays open, so every handshake is checked.
 *
 * A client cannot open a channel without the cookie in the node's `challenge`, and the challenge's
 * MAC shows which secret the node has. If the gateway lacks the key for that MAC, as with a named
 * key, it holds the challenge back and requests one that it can check.
 */
import { randomBytes } from "node:crypto";
import { type Address, formatAddress } from "../base/address.ts";
import { bytesEqual } from "../base/bytes.ts";
import { clientLimits } from "../client/timing.ts";
import {
  challengeBytes,
  codes,
  decodeChallenge,
  encodeHello,
  handshakeAt,
  hasValidMac,
  nonceBytes,
} from "../protocol/channel/handshake.ts";
import { type RoleKeys, roles, wellKnownKeys } from "../protocol/encryption.ts";

type DatagramHandler = (node: Address, bytes: Uint8Array) => void;

type SecretCheck = {
  /** The gateway's keys. */
  readonly keys: RoleKeys;
  readonly sendToClient: DatagramHandler;
  readonly sendToNode: DatagramHandler;
  readonly onMissingSecret: () => void;
};

const isChallenge = (bytes: Uint8Array): boolean =>
  bytes.length >= challengeBytes && bytes[handshakeAt - 1] === codes.challenge;

const isSignedWith = (keys: RoleKeys, challenge: Uint8Array): boolean =>
  roles.some((role) => keys.of(role).some((key) => hasValidMac(key, challenge)));

/** Returns the handler for the datagrams that the nodes send to one client. */
export function requireSecret({
  keys,
  sendToClient,
  sendToNode,
  onMissingSecret,
}: SecretCheck): DatagramHandler {
  const nonce = randomBytes(nonceBytes);
  const heldByNode = new Map<string, Uint8Array>();
  return (node, received) => {
    if (!isChallenge(received)) return sendToClient(node, received);
    // If the kernel has joined further datagrams to this one, they are dropped.
    const bytes = received.subarray(0, challengeBytes);
    if (isSignedWith(wellKnownKeys, bytes)) return onMissingSecret();
    const name = formatAddress(node);
    const held = heldByNode.get(name);
    heldByNode.delete(name);
    if (bytesEqual(decodeChallenge(bytes).nonce, nonce)) {
      if (held !== undefined) sendToClient(node, held);
    } else if (isSignedWith(keys, bytes)) sendToClient(node, bytes);
    else {
      // A client repeats its `hello` if it gets no challenge.
      if (heldByNode.size >= clientLimits.nodesMax) heldByNode.clear();
      heldByNode.set(name, Uint8Array.from(bytes));
      const role = "reader";
      sendToNode(node, encodeHello({ role, nonce, keys: wellKnownKeys.of(role) }));
    }
  };
}
