/**
 * Runs clients that send put, get and compare-and-set requests for a few keys, one request at a
 * time, and records their history for the linearizability checker.
 *
 * A rejected write is left out of the history, so the check fails if it had any effect. A write
 * with an unknown outcome may take effect at any time after its call, or never.
 */
import { assert } from "../../src/base/assert.ts";
import { encodeUtf8, toBinaryString } from "../../src/base/bytes.ts";
import { getOperation, putOperation } from "../../src/operations/command.ts";
import type { SimClient, SimRequest } from "../../src/simulator/client.ts";
import {
  type SingleKeyOperation,
  toRegisterAction,
} from "../support/simulator/checkers/client-history.ts";
import { checkHistory, formatResult } from "../support/simulator/linearizability/check.ts";
import type { HistoryOperation } from "../support/simulator/linearizability/model.ts";
import type { Lab } from "./lab.ts";

export type LoadOptions = {
  readonly clients: number;
  /** The number of keys, which all clients share. */
  readonly keys: number;
  readonly withinMs?: number;
};

/** The average delay between a response and the next request, in milliseconds. */
const restMs = 15;

type Worker = {
  readonly number: number;
  readonly client: SimClient;
  pending: SimRequest | null;
  dueAt: number;
  /** The last known value of each key. */
  readonly lastValues: Map<string, string>;
};

export class KvLoad {
  readonly counts = { committed: 0, rejected: 0, unknown: 0 };
  readonly history: HistoryOperation[] = [];
  readonly #lab: Lab;
  readonly #options: LoadOptions;
  readonly #workers: readonly Worker[];
  #written = 0;

  constructor(lab: Lab, options: LoadOptions) {
    this.#lab = lab;
    this.#options = options;
    this.#workers = Array.from({ length: options.clients }, (_, number) => ({
      number,
      client: lab.client().client,
      pending: null,
      dueAt: 0,
      lastValues: new Map(),
    }));
  }

  /** Runs all clients for `ms` of simulated time. */
  run(ms: number): void {
    const step = 5;
    for (let passed = 0; passed < ms; passed += step) {
      for (const worker of this.#workers) this.#work(worker);
      this.#lab.sleep(step);
    }
  }

  /**
   * Stops sending requests and waits for the pending ones, which complete by their deadline at the
   * latest.
   */
  finish(): void {
    const open = this.#workers.flatMap(({ pending }) => (pending === null ? [] : [pending]));
    const settled = this.#lab.settle(open, 15_000);
    assert(settled, "every request is completed at its deadline");
    for (const worker of this.#workers) this.#look(worker);
  }

  /** Returns the result of the linearizability checker. */
  verdict(): string {
    return formatResult(checkHistory(this.history));
  }

  #work(worker: Worker): void {
    this.#look(worker);
    const { now } = this.#lab.cluster.clock;
    if (worker.pending !== null || now() < worker.dueAt) return;
    const { withinMs = 2000 } = this.#options;
    worker.pending = worker.client.submit(this.#choose(worker), { timeoutMs: withinMs });
  }

  #look(worker: Worker): void {
    const { pending } = worker;
    if (pending === null || pending.result === null) return;
    worker.pending = null;
    worker.dueAt = this.#lab.cluster.clock.now() + this.#lab.random.below(2 * restMs);
    this.#record(worker, pending);
  }

  #choose({ lastValues }: Worker): SingleKeyOperation {
    const { random } = this.#lab;
    const key = toBinaryString(encodeUtf8(`key-${random.below(this.#options.keys)}`));
    const known = lastValues.get(key);
    const kind = random.below(3);
    if (kind === 0) return getOperation(key);
    this.#written += 1;
    const value = encodeUtf8(`v${this.#written}`);
    if (kind === 1 || known === undefined) {
      return putOperation(key, value);
    }
    return { kind: "cas", key, expected: encodeUtf8(known), value };
  }

  #record(worker: Worker, asked: SimRequest): void {
    const { startedAt: called, completedAt, result } = asked;
    if (result === null || result.kind === "node-response") return;
    this.counts[result.kind] += 1;
    if (result.kind === "rejected") return;
    // The cast is safe because `#choose` created the operation.
    const operation = asked.operation as SingleKeyOperation;
    const action = toRegisterAction(operation, result.kind === "committed" ? result.reply : null);
    if (action === null) return;
    const returned = result.kind === "unknown" ? null : completedAt;
    const { key } = operation;
    this.history.push({ process: worker.number, operation: { key, action }, called, returned });
    if ((action.kind === "read" || action.kind === "write") && action.value !== null)
      worker.lastValues.set(key, action.value);
  }
}
