/** Builds the web UI's recording of a cluster from events that the test chooses. */
import { Recording } from "../../../src/page/model/recording.ts";

export const feedMessage = (node: number, at: number, { events = [], entries = [] } = {}) => ({
  node,
  at,
  error: null,
  activity: { events, entries, status: "" },
});

/**
 * Returns a message saying that the node has this role from time `at`. A leader has voted for
 * itself, and a follower has voted for `leader`.
 */
export function stateMessage(node: number, at: number, { role, term, leader = node }) {
  const event = { kind: "state", at, role, term, leader, votedFor: leader, votes: [] };
  return feedMessage(node, at, { events: [event] });
}

export function recordingOf(...messages: object[]): Recording {
  const recording = new Recording();
  for (const message of messages) recording.add(message);
  return recording;
}
