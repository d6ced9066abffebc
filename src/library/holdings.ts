/** The locks and the leases of one client. */

import type { LockName } from "../client/lock-queue.ts";
import { noLease } from "../store/command.ts";
import { checkFields } from "./arguments.ts";
import { type CallOptions, type Calls, callOptions, withStackOfCall } from "./calls.ts";
import { encodeKey, encodeValue } from "./entry.ts";
import { BoatError, replyError } from "./errors.ts";
import { Lease } from "./lease.ts";
import { type Held, Lock, type LockOptions, lockLostError } from "./lock.ts";
import { isTraced, traced } from "./tracing.ts";

const lockOptions: readonly (keyof LockOptions)[] = ["ttlMs", "waitMs", "signal"];

/** @internal */
export class Holdings {
  readonly #calls: Calls;

  constructor(calls: Calls) {
    this.#calls = calls;
  }

  async hold<T>(
    { limit = 1, candidate = "", ...name }: LockName & { limit?: number; candidate?: string },
    options: LockOptions,
    work: ((held: Held) => T | Promise<T>) | undefined,
  ): Promise<T | Lock> {
    checkFields(options, lockOptions);
    if (encodeKey(name.name) === "")
      throw new BoatError("the name of a lock is empty", { code: "name-empty", applied: "no" });
    if (!Number.isSafeInteger(limit) || limit < 1) {
      const text = `the limit of a semaphore is a number from 1, not ${limit}`;
      throw new BoatError(text, { code: "invalid-limit", applied: "no" });
    }
    this.#calls.checkCall(options);
    const acquire = (): Promise<Lock> =>
      Lock.acquire({
        ...options,
        client: this.#calls.client,
        machine: this.#calls.machine,
        name,
        limit,
        value: encodeValue(candidate),
        timeoutMs: this.#calls.timeoutMs,
        closed: this.#calls.closed,
        hint: this.#calls.hint,
      });
    let lock: Lock;
    try {
      lock = await (isTraced() ? traced(name.kind, name.name, acquire) : acquire());
    } catch (error) {
      throw withStackOfCall(error);
    }
    if (work === undefined) return lock;
    let wasHeld = false;
    let result: T;
    try {
      result = await work(lock);
    } finally {
      wasHeld = await lock.end();
    }
    if (!wasHeld) throw lockLostError(name);
    return result;
  }

  async lease(options: CallOptions & { readonly ttlMs: number }): Promise<Lease> {
    checkFields(options, ["ttlMs", ...callOptions]);
    const { ttlMs } = options;
    const requestedAt = this.#calls.client.now;
    const { reply } = await this.#calls.send(
      { kind: "lease-grant", ttlMs, lease: noLease },
      options,
    );
    if (reply.kind !== "lease-granted") throw replyError(reply);
    const { lease: id } = reply;
    const revoke = (): Promise<unknown> =>
      this.#calls.send({ kind: "lease-revoke", lease: id }, {});
    const closed = this.#calls.closed;
    return new Lease({ client: this.#calls.client, id, ttlMs, requestedAt, revoke, closed });
  }
}
