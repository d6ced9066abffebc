/**
 * A workload that sends put, get, compare-and-set and delete requests for a few shared keys, and
 * records their history for the linearizability checker.
 *
 * Timeouts are short, so that a leader crash leaves some requests with an unknown outcome. Those
 * requests are not retried. They may take effect at any time after they were sent, or never.
 */
import { assert } from "../../../src/base/assert.ts";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import type { Random } from "../../../src/base/random.ts";
import type { RequestResult } from "../../../src/client/request.ts";
import type { Client } from "../../../src/connection/client.ts";
import { getOperation, putOperation } from "../../../src/operations/command.ts";
import { type SingleKeyOperation, toRegisterAction } from "../simulator/checkers/client-history.ts";
import { checkHistory, formatResult } from "../simulator/linearizability/check.ts";
import type { HistoryOperation, RegisterValue } from "../simulator/linearizability/model.ts";
import { keyOf, request } from "./real-cluster.ts";

export type SharedKeysOptions = {
  readonly client: Client;
  readonly random: Random;
  readonly keys: number;
  readonly workers: number;
  /** The timeout for each request. */
  readonly withinMs: number;
  /** The maximum time that a worker sleeps between requests. */
  readonly restMsMax: number;
};

export class SharedKeys {
  readonly counts = { committed: 0, rejected: 0, unknown: 0 };
  readonly #options: SharedKeysOptions;
  readonly #history: HistoryOperation[] = [];
  /**
   * The last known value of each key. Compare-and-set requests expect this value, so that some of
   * them succeed.
   */
  readonly #lastValues = new Map<string, RegisterValue>();
  #running = true;
  readonly #workers: readonly Promise<void>[];
  /** A logical clock that orders the history. It advances whenever a request starts or returns. */
  #moment = 0;
  #written = 0;

  constructor(options: SharedKeysOptions) {
    this.#options = options;
    this.#workers = Array.from({ length: options.workers }, (_, number) => this.#work(number));
  }

  /**
   * Stops the workers and checks the history. Returns the checker's result as a string, which
   * includes a counterexample if the history is not linearizable.
   */
  async verdict(): Promise<string> {
    this.#running = false;
    await Promise.all(this.#workers);
    return formatResult(checkHistory(this.#history));
  }

  async #work(number: number): Promise<void> {
    const { client, random, withinMs, restMsMax } = this.#options;
    while (this.#running) {
      const operation = this.#drawOperation();
      this.#moment += 1;
      const called = this.#moment;
      const result = await request(client, operation, { withinMs });
      this.#moment += 1;
      this.#recordResult({ process: number, operation, called }, result);
      await Bun.sleep(random.below(restMsMax + 1));
    }
  }

  #drawOperation(): SingleKeyOperation {
    const { random, keys } = this.#options;
    const key = keyOf(`shared-${random.below(keys)}`);
    const known = this.#lastValues.get(key) ?? null;
    const kind = random.below(10);
    if (kind < 4) return getOperation(key);
    if (kind < 5) return { kind: "delete", key };
    this.#written += 1;
    const value = encodeUtf8(`v${this.#written}`);
    if (kind < 8 && known !== null) return { kind: "cas", key, expected: encodeUtf8(known), value };
    const condition = kind < 9 ? ({ kind: "always" } as const) : ({ kind: "absent" } as const);
    return putOperation(key, value, { condition });
  }

  #recordResult(
    call: { process: number; operation: SingleKeyOperation; called: number },
    result: RequestResult,
  ): void {
    assert(
      result.kind !== "node-response",
      "a request for an operation is not answered with a status",
    );
    this.counts[result.kind] += 1;
    // Leave rejected requests out of the history, so that the check fails if one of them took
    // effect.
    if (result.kind === "rejected") return;
    const { process, operation, called } = call;
    const { key } = operation;
    const action = toRegisterAction(operation, result.kind === "committed" ? result.reply : null);
    if (action === null) return;
    const returned = result.kind === "committed" ? this.#moment : null;
    this.#history.push({ process, operation: { key, action }, called, returned });
    if (action.kind === "read" || action.kind === "write") this.#lastValues.set(key, action.value);
  }
}
