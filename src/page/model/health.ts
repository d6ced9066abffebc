/**
 * Computes the cluster's health at a given time. The full diagnosis needs the nodes' messages, which
 * are sampled twice a second while the web UI is open. At other times, only events are known.
 */

import { type Diagnosis, diagnoseCluster } from "../../diagnostics/diagnosis.ts";
import type { FeedMessage } from "../../diagnostics/reports/cluster-activity.ts";
import { formatNodes } from "../format.ts";
import { type ClusterView, majorityOf } from "./cluster-view.ts";
import { describeCuts } from "./link-state.ts";
import { messagesAt, type Recording } from "./recording.ts";

export type Health = { readonly state: Diagnosis["state"] | "unknown"; readonly text: string };

/**
 * The diagnosis compares the messages with those from this many milliseconds earlier. The comparison
 * shows whether a disk is slow right now or was only slow in the past.
 */
const comparedMs = 5000;

export function healthAt(recording: Recording, cluster: ClusterView): Health {
  const messages = currentMessages(recording, cluster);
  if (messages.length === 0) return healthFromEvents(cluster);
  const diagnosis = diagnoseCluster(messages, messagesAt(recording, cluster.at - comparedMs));
  // The nodes need a few seconds to notice a cut link.
  const hasMissedCut = diagnosis.state === "well" && cluster.cutLinks.size > 0;
  return hasMissedCut ? healthFromEvents(cluster) : diagnosis;
}

/** Returns the nodes' messages, or an empty list if they do not describe the displayed time. */
function currentMessages(recording: Recording, { at, nodes }: ClusterView): readonly FeedMessage[] {
  const messages: FeedMessage[] = [];
  for (const { id, error, isRecorded } of nodes) {
    const track = recording.tracks.get(id)!;
    const message = track.messageAt(at);
    if (message === undefined) {
      if (isRecorded) return [];
    } else if (error !== null) messages.push({ ...message, activity: null, error });
    else if (track.hasChangedSince(message, at)) return [];
    else messages.push(message);
  }
  return messages;
}

function healthFromEvents({ nodes, leader, cutLinks }: ClusterView): Health {
  const ids = nodes.map(({ id }) => id);
  const silent = nodes.filter(({ error }) => error !== null);
  const reasons = [...new Set(silent.map(({ error }) => error))].join("; ");
  const problem =
    silent.length === 0
      ? describeCuts(ids, cutLinks)
      : `${formatNodes(silent.map(({ id }) => id))} ${silent.length === 1 ? "does" : "do"} not respond (${reasons})`;
  if (leader !== null) {
    const leads = `Node ${leader.id} is the leader`;
    return problem === null
      ? {
          state: "unknown",
          text: `${leads}. Nothing else was recorded about the cluster's health.`,
        }
      : { state: "degraded", text: `${leads}, but ${problem}.` };
  }
  // A node forgets its events when it restarts, so the leader can be a node without a record.
  const recorded = nodes.filter(({ error, isRecorded }) => isRecorded || error !== null);
  const followed = nodes.find(
    (node) => !recorded.includes(node) && recorded.some(({ leader }) => leader === node.id),
  );
  if (followed !== undefined)
    return {
      state: "unknown",
      text: `Node ${followed.id} has followers, but its own state was not recorded.`,
    };
  if (recorded.length < majorityOf(nodes.length))
    return { state: "unknown", text: "The state of most nodes was not recorded at this time." };
  return { state: "broken", text: problem === null ? "No leader." : `No leader: ${problem}.` };
}
