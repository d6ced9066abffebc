/**
 * The actions that an operator can perform on a cluster from the web UI. The process that started
 * the gateway executes them, and reports the faults that result.
 */
import { isNodeId, type NodeId } from "../base/ids.ts";
import type { FeedMessage } from "../diagnostics/reports/cluster-activity.ts";

const nodeActions = ["kill", "stop", "restart", "pause", "resume"] as const;
export type NodeAction = (typeof nodeActions)[number];

/**
 * A simulated network partition. A node that is not in any group keeps all its links and can act as
 * a bridge between two groups. If only one group is given, that group is cut off from all other
 * nodes.
 */
export type Partition = {
  readonly groups: readonly (readonly NodeId[])[];
  /** If true, only datagrams from the first group to the second are dropped. */
  readonly isOneWay: boolean;
};

/**
 * The state of a local cluster that a question about a fault was based on. The supervisor rejects
 * the action if the state is different.
 */
export type Premise = {
  /** Null if there is no leader. In a request, null means that the leader does not matter. */
  readonly leader: number | null;
  readonly voters: readonly number[];
  /** The nodes that are paused or stopped. */
  readonly halted: readonly number[];
  readonly cutLinks: readonly string[];
};

export type Conditional = { readonly premise?: Premise | undefined };

export type ControlAction =
  | ({ readonly kind: NodeAction; readonly node: NodeId } & Conditional)
  /** Transfers leadership to the node. */
  | { readonly kind: "transfer"; readonly node: NodeId }
  | ({ readonly kind: "partition"; readonly partition: Partition } & Conditional)
  | { readonly kind: "heal" };

/** The faults of a local cluster, from time `at` until the next record. */
export type Faults = {
  readonly at: number;
  /** The nodes whose process is not running. */
  readonly halted: readonly { readonly node: number; readonly state: "paused" | "stopped" }[];
  /** The links that drop all datagrams, named by `linkName`. */
  readonly cutLinks: readonly string[];
};

/** A line of `/feed`. It has `faults` if they have changed, and the list replaces the earlier one. */
export type FeedLine = FeedMessage & { readonly faults?: readonly Faults[] };

/** Returns the name of a one-way link, such as `1>2`. */
export const linkName = (from: number, to: number): string => `${from}>${to}`;

/** Converts a JSON value to an action. Returns null if it is not a valid action. */
export function parseControlAction(json: unknown): ControlAction | null {
  const { kind, node, partition, premise } = asRecord(json);
  if (premise !== undefined && !isPremise(premise)) return null;
  const condition = premise === undefined ? {} : { premise };
  if (kind === "heal") return { kind };
  if (kind === "transfer") return isNodeId(node) ? { kind, node } : null;
  const nodeAction = nodeActions.find((action) => action === kind);
  if (nodeAction !== undefined)
    return isNodeId(node) ? { kind: nodeAction, node, ...condition } : null;
  const { groups, isOneWay } = asRecord(partition);
  const isGroup = (group: unknown): group is NodeId[] =>
    Array.isArray(group) && group.length > 0 && group.every(isNodeId);
  if (kind !== "partition" || !Array.isArray(groups) || !groups.every(isGroup)) return null;
  return { kind, partition: { groups, isOneWay: isOneWay === true }, ...condition };
}

function isPremise(json: unknown): json is Premise {
  const { leader, voters, halted, cutLinks } = asRecord(json);
  return (
    (leader === null || isNodeId(leader)) &&
    [voters, halted].every((nodes) => Array.isArray(nodes) && nodes.every(isNodeId)) &&
    Array.isArray(cutLinks) &&
    cutLinks.every((link) => typeof link === "string")
  );
}

/** Returns what is different from `premise` now, or null if nothing is. */
export function findChange(premise: Premise, present: Premise): string | null {
  const differs = (field: "voters" | "halted" | "cutLinks"): boolean =>
    premise[field].toSorted().join() !== present[field].toSorted().join();
  if (differs("halted")) return "a node has been stopped, paused, started or resumed";
  if (differs("cutLinks")) return "a link has been cut or healed";
  if (differs("voters")) return "the voters are different";
  if (premise.leader === null || premise.leader === present.leader) return null;
  return present.leader === null ? "there is no leader now" : `node ${present.leader} leads now`;
}

const asRecord = (value: unknown): Readonly<Record<string, unknown>> =>
  typeof value === "object" && value !== null ? (value as Record<string, unknown>) : {};
