/**
 * Runs the actions that inject failures. On a real cluster, the web UI asks for confirmation before
 * killing the leader or doing anything that would lose the quorum.
 */

import { mostUpToDate } from "../../client/status/node-status.ts";
import { statusOf } from "../../diagnostics/reports/cluster-activity.ts";
import { linkName, type Premise } from "../../gateway/control-action.ts";
import { clusterAt, majorityOf } from "../model/cluster-view.ts";
import { hasQuorum, linkState } from "../model/link-state.ts";
import { messagesAt } from "../model/recording.ts";
import { type ClusterSource, type Control, cutsAfter } from "../model/source.ts";
import { perform, source } from "../state.ts";
import { askForConfirmation, type Question } from "./confirmation.tsx";

/** Returns the state that a question is based on, which must still hold when the action runs. */
function premiseOf(cluster: ClusterSource, control: Control): Premise {
  const now = cluster.now();
  const { nodes, leader, cutLinks } = clusterAt(cluster.recording, now);
  const statuses = messagesAt(cluster.recording, now).flatMap((message) => statusOf(message) ?? []);
  return {
    leader: control.kind === "kill" && control.node === leader?.id ? leader.id : null,
    voters: mostUpToDate(statuses)?.members.voters ?? nodes.map(({ id }) => id),
    halted: cluster.recording.faults.at(-1)?.halted.map(({ node }) => node) ?? [],
    cutLinks: [...cutLinks],
  };
}

/**
 * Returns the confirmation prompt to show before running `control`, or null if no confirmation is
 * needed. The decision is always based on the cluster's current state, even while the UI shows an
 * earlier time.
 */
function confirmationFor(control: Control, cluster: ClusterSource): Question | null {
  const now = cluster.now();
  const { nodes, leader } = clusterAt(cluster.recording, now);
  const ids = nodes.map(({ id }) => id);
  const { voters } = premiseOf(cluster, control);
  const stopped = nodes.filter(({ error }) => error !== null).map(({ id }) => id);
  const down = ids.flatMap((from) =>
    ids
      .filter((to) =>
        ["cut", "silent"].includes(linkState(cluster.recording, { from, to }, now).state),
      )
      .map((to) => linkName(from, to)),
  );
  const before = { voters, stopped, cuts: new Set(down) };
  const stops = control.kind === "kill" || control.kind === "stop" || control.kind === "pause";
  // A local cluster supports only one network partition at a time, so the new set of cut links
  // replaces the existing set.
  const after = stops
    ? { ...before, stopped: [...stopped, control.node] }
    : { ...before, cuts: cutsAfter(control, { cuts: new Set(), nodes: ids }) };
  if (hasQuorum(before) && !hasQuorum(after))
    return {
      title: "Break the quorum?",
      text: `A majority is ${majorityOf(voters.length)} of ${voters.length} voters, and fewer than that would be able to reach each other. The cluster would accept no writes until you undo this. No data is lost.`,
      action: "Break the quorum",
    };
  if (control.kind !== "kill" || control.node !== leader?.id) return null;
  return {
    title: `Kill node ${leader.id}, the leader?`,
    text: "Writes will wait until the other nodes elect a new leader, which usually takes a second or two. No data is lost.",
    action: "Kill it",
  };
}

export async function performWithConfirmation(control: Control): Promise<void> {
  const cluster = source.value!;
  const question = cluster.simulate === undefined ? confirmationFor(control, cluster) : null;
  if (question === null) return await perform(control);
  const premise = premiseOf(cluster, control);
  if (await askForConfirmation(question)) await perform(control, premise);
}

export function killLeader(): void {
  const { recording, now } = source.value!;
  const { leader } = clusterAt(recording, now());
  if (leader !== null) performWithConfirmation({ kind: "kill", node: leader.id });
}
