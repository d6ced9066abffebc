/**
 * The disk models for the figure 16 experiment.
 *
 * - "locked" models LogCabin, which the paper measured. It holds a lock during each disk write, and
 *   syncs term and vote changes separately. An election therefore needs three consecutive syncs:
 *   one on the candidate, one for the voter's new term, and one for its vote.
 * - "gated" models rusty-boat. A server keeps running during a sync, the term and vote are synced
 *   together, and only messages that depend on durable state have to wait.
 */
import { assert, unreachable } from "../../../src/base/assert.ts";
import { addMs, type Millis } from "../../../src/base/ids.ts";
import type { Message } from "../../../src/raft/message.ts";
import type { RaftState } from "../../../src/raft/state.ts";
import { DurabilityGate } from "../../../src/replica/persister.ts";
import type { SimClock } from "../../../src/simulator/clock.ts";
import type { JournalPosition } from "../../../src/storage/journal.ts";

export type DiskDiscipline = "locked" | "gated";

export type Vote = Pick<RaftState, "term" | "votedFor">;

export interface ElectionDisk {
  /** Returns the earliest time at which the server can receive a message, or null if it can now. */
  readonly freeAt: (now: Millis) => Millis | null;
  /** Called after each step with the term and vote from before the step. */
  readonly changed: (before: Vote) => void;
  /** Sends a step's messages, either immediately or after the disk write completes. */
  readonly send: (messages: readonly Message[]) => void;
}

type Parts = {
  readonly state: RaftState;
  readonly clock: SimClock;
  readonly syncMs: number;
  readonly send: (message: Message) => void;
};

export function makeDisk(discipline: DiskDiscipline, parts: Parts): ElectionDisk {
  switch (discipline) {
    case "locked":
      return new LockedDisk(parts);
    case "gated":
      return new GatedDisk(parts);
    default:
      return unreachable(discipline);
  }
}

/**
 * A disk that holds a lock while writing, so the server cannot send or receive until it is done.
 */
class LockedDisk implements ElectionDisk {
  readonly #parts: Parts;
  #busyUntil: Millis;

  constructor(parts: Parts) {
    this.#parts = parts;
    this.#busyUntil = parts.clock.now();
  }

  freeAt(now: Millis): Millis | null {
    return this.#busyUntil > now ? this.#busyUntil : null;
  }

  changed(before: Vote): void {
    const { state, clock, syncMs } = this.#parts;
    const moved = state.term !== before.term;
    const campaigns = moved && state.votedFor === state.settings.me;
    const votes = state.votedFor !== null && (moved || before.votedFor === null);
    const syncs = campaigns ? 1 : Number(moved) + Number(votes);
    this.#busyUntil = addMs(clock.now(), syncs * syncMs);
  }

  send(messages: readonly Message[]): void {
    if (messages.length === 0) return;
    this.#parts.clock.scheduleAt(this.#busyUntil, () => {
      for (const message of messages) this.#parts.send(message);
    });
  }
}

/** A disk that uses the replica's real durability gate, with at most one sync in progress. */
class GatedDisk implements ElectionDisk {
  readonly #parts: Parts;
  readonly #gate: DurabilityGate;
  #position = 0 as JournalPosition;
  #durable = 0 as JournalPosition;
  #syncing: boolean = false;

  constructor(parts: Parts) {
    this.#parts = parts;
    this.#gate = new DurabilityGate(parts.state.term);
  }

  freeAt(): null {
    return null;
  }

  changed(before: Vote): void {
    const { term, votedFor, log } = this.#parts.state;
    const isSame = term === before.term && votedFor === before.votedFor;
    if (log.drainUnrecorded().length === 0 && isSame) return;
    this.#position = (this.#position + 1) as JournalPosition;
    if (!isSame) this.#gate.onTermRecorded(term, this.#position);
  }

  send(messages: readonly Message[]): void {
    const position = this.#position;
    const durable = this.#durable;
    for (const message of this.#gate.holdBack(messages, { position, durable })) {
      this.#parts.send(message);
    }
    this.#sync();
  }

  #sync(): void {
    if (this.#syncing || this.#durable === this.#position) return;
    this.#syncing = true;
    const covered = this.#position;
    const { clock, syncMs } = this.#parts;
    clock.scheduleAt(addMs(clock.now(), syncMs), () => {
      assert(covered > this.#durable, "a sync makes new records durable");
      this.#syncing = false;
      this.#durable = covered;
      for (const message of this.#gate.release(covered)) this.#parts.send(message);
      this.#sync();
    });
  }
}
