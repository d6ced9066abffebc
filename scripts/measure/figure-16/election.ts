/**
 * The experiment of figure 16 of the Raft paper (dissertation 9.5), repeated with src/raft in
 * simulated time: how long a cluster of five has no leader after its leader crashes.
 *
 * As in the paper, the leader sends its last heartbeats to all servers at once and crashes at a
 * uniformly random moment of its heartbeat interval, which is half of the minimum election timeout.
 * The logs of the four remaining servers have different lengths, so two of them can never win. The
 * measured time ends when the new leader's first heartbeat has reached all other servers.
 *
 * Elections also wait for disks: see disk.ts.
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
 * Duration of a sync in the paper's cluster, derived from the line that depends least on timers:
 * with timeouts of 12 to 24 ms, 1 % of the trials ended within 17 ms. Without disk delays, 1 % end
 * within 8.9 ms here. The remaining 8.1 ms are three syncs. The other lines use the same value.
 */
export const syncMs = 2.7;

/** One-way delay through a gigabit switch and an RPC library, in microseconds. */
const latencyUs = { min: 250, max: 750 } as const;

const crashed = nodeId(5);
const survivors = [1, 2, 3, 4].map(nodeId);
const firstTerm = term(1);
/** With fixed timeouts there may never be a leader. */
const trialMsMax = 60_000;

/** Milliseconds without a leader; infinite if the time limit was reached. */
export function downtimeMs(experiment: Experiment, seed: number): number {
  return new Trial(experiment, seed).run();
}

class Trial {
  readonly clock = new SimClock();
  readonly random: Random;
  readonly #servers = new Map<NodeId, Survivor>();
  readonly #crashMs: number;
  /** Servers that have received a heartbeat of the new leader, by its term. */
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

  /** Called when a server has processed a heartbeat of the new leader. */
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
