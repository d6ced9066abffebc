/**
 * A cluster of Raft states whose steps are recorded so that they can be checked against the
 * specification. A script chooses the inputs of each turn, so it can reach combinations that are
 * rare in simulated runs.
 */

import { must } from "../../src/base/assert.ts";
import { addMs, millis, nodeId, noIndex, term } from "../../src/base/ids.ts";
import { seededRandom } from "../../src/base/random.ts";
import { zeroEntryId } from "../../src/raft/log.ts";
import { emptyConfiguration } from "../../src/raft/membership.ts";
import type { Message } from "../../src/raft/message.ts";
import { type RaftInput, step } from "../../src/raft/raft.ts";
import { defaultRaftTiming, type RaftEffects } from "../../src/raft/state.ts";
import { Server } from "../support/harness/server.ts";
import {
  RaftRecorder,
  type RaftTrace,
  type RecordedServer,
  type RecordedWorld,
} from "../support/spec/raft-recorder.ts";

type Options = {
  /**
   * The number of initial voters, which are the first servers. The other servers can be added
   * later.
   */
  readonly voters: number;
  readonly servers: number;
  readonly step?: typeof step;
};

type Member = RecordedServer & { readonly server: Server };

export class RecordedCluster {
  inFlight: Message[] = [];
  /**
   * The servers that sync only when they get the input "sync". All other servers sync after every
   * turn.
   */
  readonly slowDisks = new Set<number>();
  readonly members: readonly Member[];
  readonly #recorder: RaftRecorder;
  readonly #downReasons: RecordedWorld["downReasons"] = new Map();
  #now = millis(0);

  constructor(options: Options) {
    this.members = Array.from({ length: options.servers }, (_, at) =>
      createMember(at + 1, options),
    );
    this.#recorder = new RaftRecorder({
      plan: {
        servers: options.voters,
        start: { ...zeroEntryId, time: millis(0) },
        preVote: false,
        steps: 1,
      },
      steps: 0,
      servers: this.members,
      durableStates: new Map(this.members.map(({ id, server }) => [id, syncedDisk(server)])),
      downReasons: this.#downReasons,
      safety: { exempt: new Set() },
    });
    for (const { id } of this.members) this.turn(id, [{ kind: "start" }]);
  }

  get trace(): RaftTrace {
    return this.#recorder.trace;
  }

  /** Marks a server as wiped, so that its later steps are not recorded. */
  markAsWiped(id: number): void {
    this.#downReasons.set(nodeId(id), "wiped");
  }

  wait(ms: number): void {
    this.#now = addMs(this.#now, ms);
  }

  /** Makes a server handle the inputs, followed by one flush. Returns the resulting effects. */
  turn(id: number, inputs: readonly (RaftInput | "sync")[]): RaftEffects {
    const { server, runRaftStep, hooks } = must(this.members[id - 1], `n${id} exists`);
    for (const input of [...inputs, { kind: "flush" } as const])
      runRaftStep(server.live, this.#now, input === "sync" ? this.#sync(server) : input);
    for (const { afterStep } of hooks) afterStep?.();
    const { free, effects } = server.drainEffects();
    this.inFlight.push(...free);
    if (server.pendingWrites > 0 && !this.slowDisks.has(id)) this.turn(id, ["sync"]);
    return effects;
  }

  #sync(server: Server): RaftInput {
    const { last, freed } = server.completeWrite();
    this.inFlight.push(...freed);
    return { kind: "durable", last };
  }

  /**
   * Removes the in-flight messages of one kind that are addressed to a server, and returns them as
   * inputs.
   */
  take(to: number, kind: Message["kind"]): readonly RaftInput[] {
    const taken = this.inFlight.filter((m) => m.to === to && m.kind === kind);
    this.inFlight = this.inFlight.filter((m) => !taken.includes(m));
    return taken.map((message) => ({ kind: "message", message }));
  }

  /** Delivers all messages and their responses until the network is empty. */
  exchange(): void {
    for (let message = this.inFlight.shift(); message; message = this.inFlight.shift())
      this.turn(message.to, [{ kind: "message", message }]);
  }

  electFirstServer(): void {
    this.wait(defaultRaftTiming.electionMsMax);
    this.turn(1, [{ kind: "tick" }]);
    this.exchange();
  }
}

function createMember(number: number, options: Options): Member {
  const id = nodeId(number);
  const voters = Array.from({ length: options.voters }, (_, at) => nodeId(at + 1));
  const server = new Server({
    settings: { me: id, timing: defaultRaftTiming, appendBytesMax: 10_000, preVote: false },
    configuration: voters.includes(id)
      ? { voters, outgoing: [], learners: [] }
      : emptyConfiguration,
    random: seededRandom(id),
    disk: {
      hardState: { term: term(0), votedFor: null },
      commitIndex: noIndex,
      snapshot: null,
      entries: [],
    },
  });
  server.restart();
  const replica = { state: server.live };
  return { id, server, replica, repairer: null, hooks: [], runRaftStep: options.step ?? step };
}

const syncedDisk = (server: Server) => ({
  refresh: (): void => {},
  termAt: (index: number) => server.durableTermAt(index),
  get lastIndex() {
    return server.disk.entries.length;
  },
  get hardState() {
    return server.disk.hardState;
  },
});
