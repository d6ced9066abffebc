/**
 * Runs lock clients against a real store, over a network that randomly delays and loses requests,
 * results and watches.
 */
import { expect, test } from "bun:test";
import { logIndex, type Millis, term } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import {
  createLockServices,
  LockClient,
  type LockServices,
} from "../../../src/client/locks/lock-client.ts";
import type { QueueWatchListener } from "../../../src/client/locks/queue-follower.ts";
import type { Request, RequestId, RequestResult } from "../../../src/client/request.ts";
import type { WatchOptions } from "../../../src/client/watches/watch.ts";
import type { KeyVersion, Reply } from "../../../src/operations/command.ts";
import { isReadOperation } from "../../../src/operations/declarations.ts";
import { SimClock } from "../../../src/simulator/clock.ts";
import { expiredLeases } from "../../../src/store/leases/leases.ts";
import { applyCommand, createStore } from "../../../src/store/store.ts";
import { keyVersion } from "../../support/harness/key-versions.ts";

const ttlMs = 3000;
const prefix = "lock/a/";

type Inflight = {
  readonly request: Request;
  readonly onResult: (result: RequestResult) => void;
  readonly requestId: RequestId | null;
  reply: Reply | null;
};

class LockRun {
  readonly random: ReturnType<typeof seededRandom>;
  readonly clients: LockClient[] = [];
  readonly limit: number;
  readonly tokens: number[] = [];
  lossPercent = 20;
  readonly #clock = new SimClock();
  /** Each lock client belongs to one of these processes. */
  readonly #processes: readonly LockServices[];
  /** The open watches. `next` is the first revision that the watch has not reported yet. */
  readonly #watches = new Set<WatchOptions & QueueWatchListener & { next: number }>();
  readonly #events: KeyVersion[] = [];
  readonly #store = createStore();
  readonly #heldSince = new Map<LockClient, number>();
  #index = 0;
  #sequence = 0;
  #inflight: Inflight[] = [];
  /** Requests that the client has stopped waiting for, but that can still be applied. */
  #late: Inflight[] = [];

  constructor(seed: number) {
    this.random = seededRandom(seed);
    this.limit = 1 + (seed % 2) * this.random.below(3);
    this.#apply({ kind: "register", nonce: 1 });
    this.#processes = Array.from({ length: 1 + this.random.below(8) }, () =>
      createLockServices({
        clock: this.#clock,
        submit: (request, onResult) => this.#submit(request, onResult),
        watch: (options, listener) => {
          const watch = { ...options, ...listener, next: options.from };
          this.#watches.add(watch);
          return () => this.#watches.delete(watch);
        },
      }),
    );
  }

  get now(): Millis {
    return this.#clock.now();
  }

  #submit(request: Request, onResult: Inflight["onResult"]): void {
    expect(request.deadline).toBeGreaterThan(this.now);
    const requestId = isReadOperation(request.operation)
      ? null
      : (request.retryOf ?? { session: 1, sequence: ++this.#sequence });
    this.#inflight.push({ request, onResult, requestId, reply: null });
  }

  #serveWatches(): void {
    for (const watch of [...this.#watches]) {
      if (!this.#watches.has(watch) || this.random.below(2) === 0) continue;
      if (this.random.below(400) < this.lossPercent) {
        this.#watches.delete(watch);
        watch.onEnded();
        continue;
      }
      const { next, prefix } = watch;
      watch.next = this.#store.keys.revision + 1;
      watch.onEvents(
        this.#events.filter((one) => one.revision >= next && one.key.startsWith(prefix)),
      );
    }
  }

  #apply(command: Parameters<typeof applyCommand>[2]): Reply {
    this.#index += 1;
    const before = this.queue;
    const reply = applyCommand(
      this.#store,
      { index: logIndex(this.#index), time: this.now },
      command,
    );
    const [after, { revision }] = [this.queue, this.#store.keys];
    for (const key of before)
      if (!after.includes(key)) this.#events.push(keyVersion(key, revision, null));
    for (const key of after)
      if (!before.includes(key)) this.#events.push(keyVersion(key, revision, "x"));
    return reply;
  }

  get queue(): readonly string[] {
    return [...this.#store.keys.keysFrom(prefix)];
  }

  get holders(): readonly LockClient[] {
    return this.clients.filter(
      ({ state, validUntil }) => state.kind === "held" && this.now < validUntil,
    );
  }

  addClient(): void {
    const nonce = this.random.below(2 ** 40);
    const services = this.#processes[this.random.below(this.#processes.length)]!;
    const shouldWait = this.random.below(5) > 0;
    const value = new Uint8Array(1);
    this.clients.push(
      new LockClient({
        prefix,
        nonce,
        value,
        ttlMs,
        shouldWait,
        limit: this.limit,
        services,
        onChange: () => undefined,
      }),
    );
  }

  #execute(sent: Inflight): void {
    const { operation } = sent.request;
    const id = sent.requestId ?? { session: 1, sequence: ++this.#sequence };
    sent.reply = this.#apply({ kind: "request", ...id, acknowledged: 1, operation });
  }

  #finish(sent: Inflight): void {
    const { request, onResult, requestId, reply } = sent;
    const isLost = this.random.below(100) < this.lossPercent;
    const nodes = { requestId, nodes: [] };
    let result: RequestResult;
    if (reply !== null && !isLost) {
      const at = { index: logIndex(this.#index), term: term(1) };
      result = { kind: "committed", reply, ...at, requestId };
    } else if (reply === null && (requestId === null || request.retryOf === null)) {
      result = { kind: "rejected", reason: { kind: "no-leader" }, ...nodes };
    } else {
      result = { kind: "unknown", reason: "deadline", ...nodes };
      if (reply === null) this.#late.push(sent);
    }
    onResult(result);
  }

  step(): void {
    const { random } = this;
    this.#clock.advance(random.below(100));
    const leases = expiredLeases(this.#store.leases, this.now);
    if (leases.length > 0) this.#apply({ kind: "expire", leases });
    for (const client of this.clients) {
      for (const request of client.drainRequests(this.now))
        this.#submit(request, (result) => client.onResult(request, result, this.now));
    }
    for (const sent of this.#inflight)
      if (sent.reply === null && random.below(100) >= 2 * this.lossPercent) this.#execute(sent);
    const late = this.#late.filter(() => random.below(4) === 0);
    this.#late = this.#late.filter((sent) => !late.includes(sent));
    for (const sent of late) this.#execute(sent);
    const finished = this.#inflight.filter(() => random.below(2) === 0);
    this.#inflight = this.#inflight.filter((sent) => !finished.includes(sent));
    for (const sent of finished) this.#finish(sent);
    this.#serveWatches();
    this.#checkHolders();
  }

  #checkHolders(): void {
    expect(this.holders.length).toBeLessThanOrEqual(this.limit);
    for (const client of this.clients) {
      if (client.state.kind !== "held") continue;
      if (!this.#heldSince.has(client)) {
        this.#heldSince.set(client, this.now);
        this.tokens.push(client.state.token);
      }
      if (this.now - this.#heldSince.get(client)! > 500) client.release(this.now);
    }
  }
}

test("a lock never has more than one holder, a semaphore never exceeds its limit, and no waiter gets stuck", () => {
  let held = 0;
  for (let seed = 1; seed <= 80; seed++) {
    const run = new LockRun(seed);
    for (let step = 0; step < 600; step++) {
      if (step < 200 && run.clients.length < 8 && run.random.below(10) === 0) run.addClient();
      if (step === 300) run.lossPercent = 0;
      if (step < 300 && run.random.below(200) === 0) run.clients.at(-1)?.release(run.now);
      run.step();
    }
    const kinds = run.clients.map(({ state }) => state.kind);
    expect(kinds, `seed ${seed}`).toEqual(kinds.map(() => "ended"));
    expect(run.queue, `seed ${seed}`).toEqual([]);
    if (run.limit === 1) expect(run.tokens).toEqual(run.tokens.toSorted((a, b) => a - b));
    held += run.tokens.length;
  }
  expect(held).toBeGreaterThan(300);
});
