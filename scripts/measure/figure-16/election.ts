/**
 * Reproduces the experiment in figure 16 of the Raft paper (dissertation 9.5) with src/raft, in
 * simulated time. It measures how long a five-node cluster is without a leader after a crash.
 *
 * As in the paper, the leader sends its last heartbeat to all servers simultaneously. It then
 * crashes at a uniformly random time within the heartbeat interval, which is half the minimum
 * election timeout. The four remaining servers have logs of different lengths, so two of them can
 * never win. The measurement ends when the new leader's first heartbeat has reached all others.
 *
 * Elections also wait for disk writes, which disk.ts models.
 */

import { encodeUtf8 } from "../../../src/base/bytes.ts";
import {
  addMs,
  logIndex,
  type Millis,
  millis,
  type NodeId,
  nodeId,
  term,
} from "../../../src/base/ids.ts";
import { type Random, seededRandom } from "../../../src/base/random.ts";
import { zeroEntryId } from "../../../src/raft/log.ts";
import type { Message } from "../../../src/raft/message.ts";
import { drainEffects, nextDeadline, type RaftInput, step } from "../../../src/raft/raft.ts";
import { createRaftState, type RaftState } from "../../../src/raft/state.ts";
import type { Entry } from "../../../src/raft/types.ts";
import { SimClock } from "../../../src/simulator/clock.ts";
import { type DiskDiscipline, type ElectionDisk, makeDisk } from "./disk.ts";

export type Range = { readonly min: number; readonly max: number };

const initialEntry = (index: number, entryTerm: number): Entry => ({
  ...{ index: logIndex(index), term: term(entryTerm), time: millis(0) },
  ...{ kind: "command", body: encodeUtf8(`old ${index}`) },
});

export type Experiment = {
  readonly timeoutMs: Range;
  readonly preVote: boolean;
  readonly disk: DiskDiscipline;
  readonly syncMs: number;
};

/**
 * The estimated duration of a sync in the paper's cluster, used for all lines of the figure.
 *
 * It is derived from the line that depends least on timers. With timeouts of 12 to 24 ms, the
 * fastest 1% of the paper's trials finished within 17 ms. Without disk delays, the fastest 1%
 * finish within 8.9 ms here. The difference of 8.1 ms is attributed to three syncs.
 */
export const syncMs = 2.7;

/**
 * One-way delay through a gigabit switch and an RPC library, in microseconds. The paper's broadcast
 * time of "roughly 15 ms" cannot be exact: with timeouts of 12 to 24 ms, no election could then
 * finish in less than 21 ms, but a tenth of the paper's elections did.
 */
const latencyUs = { min: 250, max: 750 } as const;

const crashed = nodeId(5);
const survivors = [1, 2, 3, 4].map(nodeId);
const firstTerm = term(1);
/** Time limit for a trial. With a fixed election timeout, a leader may never be elected. */
const trialMsMax = 60_000;

/** Runs one trial and returns the milliseconds without a leader, or Infinity if it timed out. */
export function downtimeMs(experiment: Experiment, seed: number): number {
  return new Trial(experiment, seed).run();
}

class Trial {
  readonly clock = new SimClock();
  readonly random: Random;
  readonly #servers = new Map<NodeId, Survivor>();
  readonly #crashMs: number;
  /** For each term, the servers that have received a heartbeat from that term's leader. */
  readonly #informed = new Map<number, Set<NodeId>>();
  #endedAt: Millis | null = null;

  constructor(experiment: Experiment, seed: number) {
    this.random = seededRandom(seed);
    const heartbeatUs = (experiment.timeoutMs.min / 2) * 1000;
    this.#crashMs = this.random.below(heartbeatUs) / 1000;
    for (const id of survivors) {
      this.#servers.set(id, new Survivor(id, experiment, this));
    }
  }

  run(): number {
    for (const [id, server] of this.#servers) {
      server.receive({ kind: "start" });
      this.send(lastHeartbeat(id));
    }
    while (this.#endedAt === null && this.clock.now() < trialMsMax) this.clock.runNext();
    return (this.#endedAt ?? Number.POSITIVE_INFINITY) - this.#crashMs;
  }

  /** Sends a message between two servers. Messages to the crashed server are lost. */
  send(message: Message): void {
    const { min, max } = latencyUs;
    const latencyMs = (min + this.random.below(max - min + 1)) / 1000;
    this.clock.scheduleAt(addMs(this.clock.now(), latencyMs), () => {
      this.#servers.get(message.to)?.receive({ kind: "message", message });
    });
  }

  /** Called when a server has processed a heartbeat from the new leader. */
  onLeaderHeartbeat(id: NodeId, leaderTerm: number): void {
    const informed = this.#informed.get(leaderTerm) ?? new Set();
    this.#informed.set(leaderTerm, informed.add(id));
    if (informed.size === survivors.length - 1) this.#endedAt ??= this.clock.now();
  }
}

const lastHeartbeat = (to: NodeId): Message => ({
  kind: "heartbeat",
  clusterTime: millis(0),
  from: crashed,
  to,
  term: firstTerm,
  commitIndex: logIndex(0),
  round: 1,
});

class Survivor {
  readonly #state: RaftState;
  readonly #trial: Trial;
  readonly #disk: ElectionDisk;
  readonly #inbox: RaftInput[] = [];
  #cancelWake: () => void = () => {};

  constructor(id: NodeId, experiment: Experiment, trial: Trial) {
    const { timeoutMs, preVote } = experiment;
    const timing = {
      heartbeatMs: timeoutMs.min / 2,
      electionMsMin: timeoutMs.min,
      electionMsMax: timeoutMs.max,
    };
    // n1 has the longest log and n4 the shortest: n1 and n2 can win, n3 and n4 cannot.
    const length = survivors.length + 1 - id;
    const recovered = {
      hardState: { term: firstTerm, votedFor: crashed },
      base: zeroEntryId,
      entries: Array.from({ length }, (_, at) => initialEntry(at + 1, firstTerm)),
      configuration: { voters: [...survivors, crashed], outgoing: [], learners: [] },
      commitIndex: zeroEntryId.index,
    };
    const settings = { me: id, timing, appendBytesMax: 10_000, preVote };
    this.#state = createRaftState(settings, recovered, trial.random);
    this.#trial = trial;
    const { disk, syncMs: takesMs } = experiment;
    this.#disk = makeDisk(disk, {
      state: this.#state,
      clock: trial.clock,
      syncMs: takesMs,
      send: (message) => trial.send(message),
    });
  }

  receive(input: RaftInput): void {
    this.#inbox.push(input);
    this.#work();
  }

  #work(): void {
    while (this.#inbox.length > 0) {
      const freeAt = this.#disk.freeAt(this.#trial.clock.now());
      if (freeAt !== null) {
        this.#trial.clock.scheduleAt(freeAt, () => this.#work());
        return;
      }
      this.#take(this.#inbox.shift()!);
    }
    this.#cancelWake();
    this.#cancelWake = this.#trial.clock.scheduleAt(nextDeadline(this.#state), () => {
      this.receive({ kind: "tick" });
    });
  }

  #take(input: RaftInput): void {
    const state = this.#state;
    const { term: before, votedFor } = state;
    const now = this.#trial.clock.now();
    step(state, now, input);
    step(state, now, { kind: "flush" });
    this.#disk.changed({ term: before, votedFor });
    this.#disk.send(drainEffects(state).messages);
    if (input.kind !== "message" || input.message.kind !== "heartbeat") return;
    const { term: sent } = input.message;
    if (sent > firstTerm && sent === state.term)
      this.#trial.onLeaderHeartbeat(state.settings.me, sent);
  }
}
