/** Computes the state of the cluster at a given time from a recording. */
import {
  lastAt,
  type NodeTrack,
  type ProgressEvent,
  type Recording,
  type StateEvent,
} from "./recording.ts";

export type NodeView = {
  readonly id: number;
  /**
   * The reason why the node is not responding, or null if the node is responding. For an
   * unresponsive node, the remaining fields hold the last known state.
   */
  readonly error: string | null;
  /**
   * False if the recording has no data for the node at this time. A node loses its event history
   * when it restarts.
   */
  readonly isRecorded: boolean;
  /** False if the log positions below are unknown. A node forgets them sooner than its roles. */
  readonly isLogRecorded: boolean;
  readonly role: StateEvent["role"];
  readonly term: number;
  readonly votedFor: number | null;
  readonly leader: number | null;
  readonly votes: StateEvent["votes"];
  readonly last: number;
  readonly durable: number;
  readonly commit: number;
  readonly applied: number;
  readonly followers: ProgressEvent["followers"];
};

export type ClusterView = {
  readonly at: number;
  readonly nodes: readonly NodeView[];
  /** The responsive leader with the highest term, or null if there is no such leader. */
  readonly leader: NodeView | null;
  readonly term: number;
  /** The links that are known to be cut, named by `linkName`. */
  readonly cutLinks: ReadonlySet<string>;
};

const unknownState = {
  role: "follower" as const,
  term: 0,
  votedFor: null,
  leader: null,
  votes: [],
};
const unknownProgress = { last: 0, durable: 0, commit: 0, applied: 0, followers: [] };

export function nodeAt(track: NodeTrack, at: number): NodeView {
  const hasEnded = track.hasEnded(at);
  const state = hasEnded ? undefined : lastAt(track.states, at);
  const progress = hasEnded ? undefined : lastAt(track.progress, at);
  const { role, term, votedFor, leader, votes } = state ?? unknownState;
  const { last, durable, commit, applied, followers } = progress ?? unknownProgress;
  return {
    id: track.id,
    error: hasEnded ? null : (lastAt(track.availability, at)?.error ?? null),
    isRecorded: state !== undefined,
    isLogRecorded: progress !== undefined,
    role,
    term,
    votedFor,
    leader,
    votes,
    last,
    durable,
    commit,
    applied,
    followers,
  };
}

export function clusterAt(recording: Recording, at: number): ClusterView {
  // A node whose messages have ended while other messages continue has been removed.
  const nodes = recording.nodes
    .filter((track) => !track.hasEnded(Math.min(at, recording.end)))
    .map((track) => nodeAt(track, at));
  const leaders = nodes.filter(({ role, error }) => role === "leader" && error === null);
  const [leader = null] = leaders.sort((a, b) => b.term - a.term);
  const term = Math.max(0, ...nodes.map((node) => node.term));
  return { at, nodes, leader, term, cutLinks: recording.cutLinksAt(at) };
}

export const majorityOf = (count: number): number => Math.floor(count / 2) + 1;
