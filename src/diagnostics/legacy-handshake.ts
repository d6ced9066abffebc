/** Finds the nodes and clients that only support the legacy handshake. Shown by `doctor`. */

import { formatNodes } from "../client/status/format-nodes.ts";
import type { NodeStatus } from "../client/status/node-status.ts";
import { noiseLevel } from "../machine/feature-level.ts";

export type LegacyHandshakeUse = {
  /** The nodes that run an older release. */
  readonly nodes: readonly number[];
  /** Some of the hosts and named keys that have used the handshake in the last hour. */
  readonly clients: readonly string[];
  /** Like `clients`, for those that were refused because the handshake is turned off. */
  readonly refusedClients: readonly string[];
};

export function legacyHandshakeUse(statuses: readonly NodeStatus[]): LegacyHandshakeUse {
  const merge = (field: "legacyClients" | "refusedLegacyClients"): readonly string[] =>
    [...new Set(statuses.flatMap((status) => status[field]))].sort();
  return {
    nodes: statuses.filter(({ supportedLevel }) => supportedLevel < noiseLevel).map(({ id }) => id),
    clients: merge("legacyClients"),
    refusedClients: merge("refusedLegacyClients"),
  };
}

/** Returns one sentence for each kind of use. The list is empty if the handshake is unused. */
export function formatLegacyHandshakeUse(use: LegacyHandshakeUse): readonly string[] {
  const { nodes, clients, refusedClients } = use;
  const lines: string[] = [];
  if (nodes.length > 0)
    lines.push(
      `Traffic to ${formatNodes(nodes)} uses the legacy handshake, which has no forward secrecy.`,
    );
  if (clients.length > 0)
    lines.push(
      `In the last hour, clients of an older release used the legacy handshake, which has no forward secrecy: ${clients.join(", ")}. Upgrade them, then start the nodes with --no-legacy-handshake.`,
    );
  if (refusedClients.length > 0)
    lines.push(
      `In the last hour, clients of an older release were refused, because the legacy handshake is turned off: ${refusedClients.join(", ")}. Upgrade them.`,
    );
  return lines;
}
