/**
 * Tells the operator about nodes that are too old to run beside this release.
 *
 * A node reveals its age through the highest feature level that it supports. This server keeps
 * replicating and voting with an old node, because refusing it could take a majority's last vote away.
 */

import { distantPast, type FeatureLevel, type Millis, type NodeId } from "../base/ids.ts";
import { previousReleaseLevel } from "../machine/feature-level.ts";
import type { ReplicaTransport } from "./transport.ts";

/** Minimum interval between two questions to one node, and between two warnings about it. */
const intervalMs = 60_000;

type OldReleasesOptions = {
  readonly me: NodeId;
  readonly supportedLevel: FeatureLevel;
  readonly transport: Pick<ReplicaTransport, "sendLevelMessage">;
  readonly level: () => FeatureLevel;
  readonly warn: (text: string) => void;
};

export class OldReleases {
  readonly #options: OldReleasesOptions;
  readonly #askedAt = new Map<NodeId, Millis>();
  readonly #warnedAt = new Map<NodeId, Millis>();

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
}

const previousVersion = "0.13.0";
const tooOld = `its release is older than ${previousVersion}`;
const clusterAdvice = `Stop all nodes and upgrade them together, or first upgrade them to ${previousVersion}`;

/** Returns true at most once per interval for each peer. */
function takeTurn(lastAt: Map<NodeId, Millis>, peer: NodeId, now: Millis): boolean {
  if (now - (lastAt.get(peer) ?? distantPast) < intervalMs) return false;
  lastAt.set(peer, now);
  return true;
}
