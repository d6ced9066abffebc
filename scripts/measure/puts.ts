/** Generates the log entries that one client session would produce by writing random keys. */

import { type LogIndex, logIndex, millis, type Term, term } from "../../src/base/ids.ts";
import { type Random, seededRandom } from "../../src/base/random.ts";
import { benchKey } from "../../src/cli/commands/client/load-generator.ts";
import type { StoreCommand } from "../../src/operations/command.ts";
import { putOperation } from "../../src/operations/command.ts";
import { encodeCommand } from "../../src/operations/encoding.ts";
import type { Entry } from "../../src/raft/types.ts";

/** The session ID. It is the index of the first log entry, which registers the session. */
const session = 1;

export const firstTerm: Term = term(1);

export type PutsOptions = {
  readonly keys: number;
  readonly valueBytes: number;
  /**
   * How keys are chosen. "chance" always picks a random key. "each-once-first" first writes every
   * key once, so that all of them exist, and then picks at random.
   */
  readonly order: "chance" | "each-once-first";
};

/** Generates a session registration followed by an endless sequence of puts. */
export class Puts {
  readonly #options: PutsOptions;
  readonly #value: Uint8Array;
  readonly #random: Random = seededRandom(7);
  #made = 0;

  constructor(options: PutsOptions) {
    this.#options = options;
    this.#value = new Uint8Array(options.valueBytes).fill(0x76);
  }

  get next(): LogIndex {
    return logIndex(this.#made + 1);
  }

  command(): StoreCommand {
    this.#made += 1;
    if (this.#made === session) return { kind: "register", nonce: 7 };
    const sequence = this.#made - session;
    const operation = putOperation(this.#key(sequence), this.#value);
    return { kind: "request", session, sequence, acknowledged: sequence, operation };
  }

  entry(): Entry {
    const index = this.next;
    const body = encodeCommand(this.command());
    return { index, term: firstTerm, time: millis(index), kind: "command", body };
  }

  entries(count: number): Entry[] {
    return Array.from({ length: count }, () => this.entry());
  }

  #key(sequence: number): string {
    const { keys, order } = this.#options;
    const inTurn = order === "each-once-first" && sequence <= keys;
    const number = inTurn ? sequence - 1 : this.#random.below(keys);
    return benchKey(number, keys);
  }
}
