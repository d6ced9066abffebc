/**
 * Decides who may still use the legacy handshake (protocol/channel/legacy-handshake.ts), and tells
 * the operator who uses it and who was refused.
 */

import { formatAddress } from "../base/address.ts";
import { distantPast, type FeatureLevel, type Millis } from "../base/ids.ts";
import { noiseLevel } from "../machine/feature-level.ts";
import { nameOfClient } from "../machine/shared-limits.ts";
import type { LegacyPeer } from "../protocol/channel/host.ts";
import type { Sender } from "../protocol/datagram.ts";
import type { StatusValues } from "../protocol/status.ts";

const legacyLimits = {
  /** How long the status keeps listing a client that has used the handshake or was refused. */
  listedMs: 60 * 60_000,
  /** Maximum number of clients in each list of the status. */
  listedMax: 8,
  /** Minimum interval between two warnings about refused nodes, and about refused clients. */
  warningMs: 60_000,
} as const;

type LegacyPeersOptions = {
  readonly me: number;
  /** False if the operator has turned the legacy handshake off. */
  readonly isEnabled: boolean;
  readonly level: () => FeatureLevel;
  /** Returns the clients that have used a legacy channel since the given time. */
  readonly clientsSince: (since: Millis) => readonly LegacyPeer[];
  readonly warn: (text: string) => void;
};

export class LegacyPeers {
  readonly #options: LegacyPeersOptions;
  /** When each client was last refused, by the client's name. The oldest refusal comes first. */
  readonly #refusedAt = new Map<string, Millis>();
  readonly #warnedAt: Record<"node" | "client", Millis> = {
    node: distantPast,
    client: distantPast,
  };

  constructor(options: LegacyPeersOptions) {
    this.#options = options;
  }

  readonly allows = ({ role }: Sender): boolean =>
    this.#options.isEnabled && (role !== "peer" || this.#options.level() < noiseLevel);

  onRefused(now: Millis, { remote, address }: LegacyPeer): void {
    const { me, isEnabled, level, warn } = this.#options;
    const kind = remote.role === "peer" ? "node" : "client";
    if (kind === "client") this.#addRefusal(now, nameOfClient(remote, address));
    if (now - this.#warnedAt[kind] < legacyLimits.warningMs) return;
    this.#warnedAt[kind] = now;
    const who = kind === "node" ? `n${remote.node}` : "a client";
    const reason = isEnabled
      ? `which nodes do not accept from each other at feature level ${level()}`
      : "which is turned off";
    warn(
      `n${me} refuses to talk to ${who} at ${formatAddress(address)}: it runs an older release that only has the legacy handshake, ${reason}; upgrade that ${kind}`,
    );
  }

  #addRefusal(now: Millis, name: string): void {
    const refusedAt = this.#refusedAt;
    refusedAt.delete(name);
    if (refusedAt.size >= legacyLimits.listedMax) refusedAt.delete(refusedAt.keys().next().value!);
    refusedAt.set(name, now);
  }

  describe(now: Millis): StatusValues<"legacyClients" | "refusedLegacyClients"> {
    const since = (now - legacyLimits.listedMs) as Millis;
    const clients = this.#options.clientsSince(since);
    const names = new Set(clients.map(({ remote, address }) => nameOfClient(remote, address)));
    return {
      legacyClients: [...names].slice(-legacyLimits.listedMax),
      refusedLegacyClients: [...this.#refusedAt].flatMap(([name, at]) => (at >= since ? name : [])),
    };
  }
}
