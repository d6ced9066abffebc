/**
 * Tells the operator about nodes and clients that are too old to run beside this release.
 *
 * The earliest releases have no handshake in common with this one, so they get no channel. Later
 * ones reveal their age through the highest feature level that they support. This server keeps
 * replicating and voting with those, because refusing them could take a majority's last vote away.
 */

import { type Address, formatAddress } from "../base/address.ts";
import { distantPast, type FeatureLevel, type Millis, type NodeId } from "../base/ids.ts";
import { previousReleaseLevel } from "../machine/feature-level.ts";
import type { ReplicaTransport } from "./transport.ts";

/** Minimum interval between two questions to one node, and between two warnings about it. */
const intervalMs = 60_000;

type OldReleasesOptions = {
  readonly me: NodeId;
  readonly supportedLevel: FeatureLevel;
  readonly transport: Pick<ReplicaTransport, "peers" | "sendLevelMessage">;
  readonly level: () => FeatureLevel;
  readonly warn: (text: string) => void;
};

export class OldReleases {
  readonly #options: OldReleasesOptions;
  readonly #askedAt = new Map<NodeId, Millis>();
  /** The processes that are not members share the key 0. */
  readonly #warnedAt = new Map<NodeId | 0, Millis>();

  constructor(options: OldReleasesOptions) {
    this.#options = options;
  }

  /** Asks a peer which level it supports, unless the cluster's level rules out an old release. */
  onContact(now: Millis, peer: NodeId): void {
    const { level, supportedLevel, transport } = this.#options;
    if (level() >= previousReleaseLevel || supportedLevel < previousReleaseLevel) return;
    if (!takeTurn(this.#askedAt, peer, now)) return;
    const askedAt = Math.floor(now);
    transport.sendLevelMessage(peer, { kind: "request", level: supportedLevel, askedAt });
  }

  onSupportedLevel(now: Millis, peer: NodeId, level: FeatureLevel): void {
    const { me, supportedLevel, warn } = this.#options;
    if (level >= previousReleaseLevel || supportedLevel < previousReleaseLevel) return;
    if (takeTurn(this.#warnedAt, peer, now))
      warn(`n${me} cannot safely run beside n${peer}: ${tooOld}. ${clusterAdvice}`);
  }

  onOldHandshake(now: Millis, address: Address): void {
    const { me, transport, warn } = this.#options;
    const where = formatAddress(address);
    const members = [...transport.peers.memberAddresses()];
    const peer = members.find(([, known]) => known === where)?.[0] ?? 0;
    if (!takeTurn(this.#warnedAt, peer, now)) return;
    const who = peer === 0 ? "the node or client" : `n${peer}`;
    const advice = peer === 0 ? "Upgrade it" : clusterAdvice;
    warn(`n${me} cannot talk to ${who} at ${where}: ${tooOld}. ${advice}`);
  }
}

const previousVersion = "0.13.0";
const tooOld = `its release is older than ${previousVersion}`;
const clusterAdvice = `Stop all nodes and upgrade them together, or first upgrade them to ${previousVersion}`;

/** Returns true at most once per interval for each key. */
function takeTurn<Key>(lastAt: Map<Key, Millis>, key: Key, now: Millis): boolean {
  if (now - (lastAt.get(key) ?? distantPast) < intervalMs) return false;
  lastAt.set(key, now);
  return true;
}
