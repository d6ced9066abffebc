/**
 * A single Raft server, with the test acting as all of its peers. Each call returns the messages
 * that the server sent, and disk writes complete immediately.
 *
 * It is designed for tests of the form "on receiving X, a server does Y", with one test per
 * sentence of the Raft paper.
 */

import { assert } from "../../../src/base/assert.ts";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { addMs, logIndex, type Millis, millis, nodeId, term } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { zeroEntryId } from "../../../src/raft/log.ts";
import type { Message } from "../../../src/raft/message.ts";
import type { RaftInput } from "../../../src/raft/raft.ts";
import { drainEffects, nextDeadline, step } from "../../../src/raft/raft.ts";
import type { RaftEffects, RaftState, RaftTiming } from "../../../src/raft/state.ts";
import { createRaftState, defaultRaftTiming, type FollowerRoute } from "../../../src/raft/state.ts";
import type { Configuration, EntryId } from "../../../src/raft/types.ts";
import { initialEntry } from "./cluster.ts";

export type SoloOptions = {
  /** The number of voters in the cluster. Defaults to 3. */
  readonly of?: number;
  readonly me?: number;
  readonly term?: number;
  readonly votedFor?: number;
  readonly log?: readonly number[];
  readonly preVote?: boolean;
  readonly seed?: number;
  readonly timing?: RaftTiming;
  readonly appendBytesMax?: number;
  readonly configuration?: Configuration;
};

export class Solo {
  readonly state: RaftState;
  now: Millis = millis(0);
  /**
   * The network route that is reported to Raft for every follower. If null, no route is reported.
   */
  route: FollowerRoute | null = null;
  /** All effects so far, except messages. */
  effects: RaftEffects;

  constructor(options: SoloOptions = {}) {
    const voters = Array.from({ length: options.of ?? 3 }, (_, at) => nodeId(at + 1));
    const settings = {
      me: nodeId(options.me ?? 1),
      timing: options.timing ?? defaultRaftTiming,
      appendBytesMax: options.appendBytesMax ?? 10_000,
      preVote: options.preVote ?? false,
    };
    const recovered = {
      hardState: {
        term: term(options.term ?? Math.max(0, ...(options.log ?? []))),
        votedFor: options.votedFor === undefined ? null : nodeId(options.votedFor),
      },
      base: zeroEntryId,
      entries: (options.log ?? []).map((t, at) => initialEntry(at + 1, t)),
      configuration: options.configuration ?? { voters, outgoing: [], learners: [] },
      commitIndex: logIndex(0),
    };
    this.state = createRaftState(settings, recovered, seededRandom(options.seed ?? 1));
    this.effects = drainEffects(this.state);
    this.input({ kind: "start" });
  }

  /**
   * Handles an input, flushes, completes any disk writes, and returns the messages that were sent.
   */
  input(input: RaftInput): readonly Message[] {
    step(this.state, this.now, input);
    const { route } = this;
    step(this.state, this.now, route ? { kind: "flush", routeTo: () => route } : { kind: "flush" });
    if (input.kind === "tick")
      assert(nextDeadline(this.state) > this.now, "after a tick, no earlier deadline remains");
    const sent = [...this.#take()];
    const { durableIndex, log } = this.state;
    if (durableIndex < log.lastIndex) sent.push(...this.input({ kind: "durable", last: log.last }));
    return sent;
  }

  #take(): readonly Message[] {
    const { messages, ...rest } = drainEffects(this.state);
    const { readsReady, readsFailed, needsSnapshot, snapshotMessages, events } = this.effects;
    this.effects = {
      messages: [],
      readsReady: [...readsReady, ...rest.readsReady],
      readsFailed: [...readsFailed, ...rest.readsFailed],
      needsSnapshot: [...needsSnapshot, ...rest.needsSnapshot],
      snapshotMessages: [...snapshotMessages, ...rest.snapshotMessages],
      events: [...events, ...rest.events],
    };
    return messages;
  }

  receive(message: Message): readonly Message[] {
    return this.input({ kind: "message", message });
  }

  /** Advances the clock and sends a tick. */
  advance(ms: number): readonly Message[] {
    this.now = addMs(this.now, ms);
    return this.input({ kind: "tick" });
  }

  /** Advances the clock to the exact time at which the election timeout expires. */
  triggerElectionTimeout(): readonly Message[] {
    return this.advance(this.state.electionDeadline - this.now);
  }

  propose(text = "x"): readonly Message[] {
    return this.input({ kind: "propose", commands: [encodeUtf8(text)] });
  }

  /** Makes the server start an election and win it with the votes of all other voters. */
  winElection(): readonly Message[] {
    this.triggerElectionTimeout();
    const { me } = this.state.settings;
    const sent: Message[] = [];
    for (const id of this.state.membership.current.voters) {
      if (id !== me) sent.push(...this.receive(voteGranted(id, me, this.state.term)));
    }
    return sent;
  }

  /** The terms of all log entries. */
  get terms(): readonly number[] {
    const terms: number[] = [];
    for (let at = 1; at <= this.state.log.lastIndex; at++) {
      terms.push(this.state.log.termAt(logIndex(at)) ?? 0);
    }
    return terms;
  }
}

// Builders for messages from the other servers.

const link = (from: number, to: number) => ({ from: nodeId(from), to: nodeId(to) });
export const entryId = (index: number, t: number): EntryId => ({
  index: logIndex(index),
  term: term(t),
});

export const voteGranted = (from: number, to: number, t: number): Message => ({
  kind: "vote-response",
  ...link(from, to),
  term: term(t),
  answer: "granted",
});

export const voteRefused = (from: number, to: number, t: number): Message => ({
  kind: "vote-response",
  ...link(from, to),
  term: term(t),
  answer: "already-voted",
});

export const voteRequest = (
  from: number,
  t: number,
  last: EntryId = zeroEntryId,
  reason: "timeout" | "transfer" = "timeout",
): Message => ({ kind: "vote-request", ...link(from, 1), term: term(t), lastEntry: last, reason });

export const preVoteRequest = (from: number, t: number, last: EntryId = zeroEntryId): Message => ({
  kind: "pre-vote-request",
  ...link(from, 1),
  term: term(t),
  lastEntry: last,
});

export const heartbeat = (
  from: number,
  t: number,
  more?: { commitIndex?: number; round?: number; clusterTime?: number },
) =>
  ({
    kind: "heartbeat",
    ...link(from, 1),
    term: term(t),
    commitIndex: logIndex(more?.commitIndex ?? 0),
    round: more?.round ?? 1,
    clusterTime: millis(more?.clusterTime ?? 0),
  }) satisfies Message;

/**
 * Builds a heartbeat response. `last` is the highest index that the follower confirms. The default
 * is high enough to represent a follower that has not lost any entries.
 */
export const heartbeatResponse = (
  from: number,
  t: number,
  round: number,
  last = 1000,
): Message => ({
  kind: "heartbeat-response",
  ...link(from, 1),
  term: term(t),
  round,
  matchIndex: logIndex(last),
});

/** Builds an append request. `entries` lists the terms of the entries that follow `previous`. */
export const appendRequest = (
  from: number,
  t: number,
  parts: { previous?: EntryId; entries?: readonly number[]; commitIndex?: number },
): Message => {
  const previous = parts.previous ?? zeroEntryId;
  return {
    kind: "append-request",
    ...link(from, 1),
    term: term(t),
    previous,
    entries: (parts.entries ?? []).map((of, at) => initialEntry(previous.index + 1 + at, of)),
    commitIndex: logIndex(parts.commitIndex ?? 0),
  };
};

export const appendAccepted = (from: number, t: number, index: number): Message => ({
  kind: "append-response",
  ...link(from, 1),
  term: term(t),
  answer: { kind: "accepted", index: logIndex(index) },
});

export const appendRejected = (
  from: number,
  t: number,
  previous: number,
  hint: EntryId = zeroEntryId,
): Message => ({
  kind: "append-response",
  ...link(from, 1),
  term: term(t),
  answer: { kind: "rejected", previous: logIndex(previous), hint },
});

/**
 * Returns the first message of the given kind. If `to` is set, only messages to that server are
 * considered.
 */
export function onlyMessage<K extends Message["kind"]>(
  sent: readonly Message[],
  kind: K,
  to?: number,
): Extract<Message, { kind: K }> | undefined {
  return messagesOfKind(sent, kind).find((message) => to === undefined || message.to === to);
}

export const messagesOfKind = <K extends Message["kind"]>(sent: readonly Message[], kind: K) =>
  sent.filter((message): message is Extract<Message, { kind: K }> => message.kind === kind);
