/**
 * Writes the keys of an import or a restore in batches and replaces their saved leases with new
 * leases. Each batch is normally one log entry, and several batches are in flight at a time.
 */

import { exitCodes, OperatorError } from "../base/error.ts";
import { noRevision, noStore, type Revision, type StoreId } from "../base/ids.ts";
import { pluralize } from "../base/plural.ts";
import {
  type LeaseId,
  noLease,
  type Operation,
  putOperation,
  type Reply,
} from "../operations/command.ts";
import { chooseJump, jumpedRevisionMin } from "../operations/revision-jump.ts";
import type { KeyChange } from "./batches.ts";
import type { Destination } from "./destination.ts";
import { JobKeys } from "./job-keys.ts";
import { hasRevision, type LiveKeys } from "./live-keys.ts";
import { NewLeases } from "./new-leases.ts";
import { expiryOf, SavedExpiry } from "./saved-expiry.ts";

const inFlightMax = 4;

/**
 * The state of a batch that is being sent. `entries` is the number of log entries written for the
 * batch so far, and `revision` is the revision of the last of those entries.
 */
type Batch = {
  readonly cluster: number | null;
  readonly timeouts: number;
  entries: number;
  revision: number;
};

type InFlight = { readonly keys: ReadonlySet<string>; readonly counted: Promise<void> };

/** The store that the data of an import or a restore comes from. */
export type SavedStore = {
  /** `noStore` if the data does not name its store, and null if it comes from another system. */
  readonly store: StoreId | null;
  /** The highest revision that the data mentions. */
  readonly lastRevision: number;
};

export class BatchWriter {
  /**
   * Progress so far. A batch is counted once it and all earlier batches have been written. `line`
   * is the input line of the last counted batch.
   */
  readonly done = { keys: 0, entries: 0, line: 0, revision: 0 };
  /** Number of keys that were skipped because they already exist and `onlyAdds` is set. */
  keptKeys = 0;
  /** The revisions of the writes that had an `ifRevision`. */
  readonly conditionalRevisions = new Set<number>();
  /** Called for each key that is skipped because it does not have its `ifRevision`. */
  readonly #onKept: ((change: KeyChange) => void) | undefined;
  readonly #destination: Destination;
  readonly #onlyAdds: boolean;
  readonly leases: NewLeases;
  readonly expiry: SavedExpiry;
  #inFlight: InFlight[] = [];
  #failure: { readonly error: unknown } | null = null;
  /**
   * A revision that the store is known to have passed, initially -1. `jumpOver` does not need to
   * raise the store's revision if its argument is at or below this value.
   */
  #jumpedOver = -1;
  #knownRevision = 0;
  #expiredKeys = 0;
  readonly #live: LiveKeys | undefined;
  readonly jobKeys: JobKeys;

  /**
   * If `onlyAdds` is set, existing keys are never overwritten or deleted. Pass
   * `live` to protect keys that belong to running applications, such as lock entries and queues.
   */
  constructor(
    destination: Destination,
    {
      onlyAdds = false,
      live,
      onKept,
    }: {
      onlyAdds?: boolean;
      live?: LiveKeys | undefined;
      onKept?: ((change: KeyChange) => void) | undefined;
    } = {},
  ) {
    this.#onKept = onKept;
    this.#live = live;
    this.jobKeys = new JobKeys(destination);
    this.#onlyAdds = onlyAdds;
    this.#destination = destination;
    this.leases = new NewLeases(destination);
    this.expiry = new SavedExpiry(destination, this.leases);
  }

  get warnings(): readonly string[] {
    const { name } = this.#destination;
    const expired = pluralize(this.#expiredKeys, "key");
    return [
      ...(this.#live?.warnings ?? []),
      ...this.expiry.warnings,
      ...(this.#expiredKeys > 0 ? [`the leases of ${expired} expired during ${name}`] : []),
      ...(this.keptKeys > 0
        ? [`${name} skipped ${pluralize(this.keptKeys, "key")} that clients wrote in the meantime`]
        : []),
    ];
  }

  /**
   * Raises the destination store's revision and next lease ID, so that the destination does not
   * reuse a revision or lease ID that the source cluster has already issued. Call this method
   * before each write. Throws if the caller may not raise a revision that is too low.
   */
  async jumpOver(saved: SavedStore): Promise<void> {
    const knownRevision = saved.lastRevision;
    this.#knownRevision = Math.max(this.#knownRevision, knownRevision);
    if (knownRevision <= this.#jumpedOver) return;
    const destination = this.#destination;
    const operation = chooseJump({ unixMs: destination.unixMs(), knownRevision });
    this.#jumpedOver = Math.max(knownRevision, operation.revision - 1);
    try {
      await destination.expect(operation);
    } catch (error) {
      // Raising the revision affects the whole store, so a caller with a named key may lack the
      // permission.
      if (!(error instanceof OperatorError && error.details.code === "not-permitted")) throw error;
      this.#jumpedOver = await this.#checkRevision(saved);
    }
  }

  /** Throws if `jumpOver` would refuse a named key, but changes nothing. */
  async checkJump(saved: SavedStore): Promise<void> {
    if (await this.#destination.source.hasNamedKey()) await this.#checkRevision(saved);
  }

  /**
   * Returns the store's revision, and throws if it needs a jump. Another store kept issuing tokens
   * after its data was saved, so passing the saved revision with ordinary writes is not enough.
   */
  async #checkRevision({ store, lastRevision }: SavedStore): Promise<Revision> {
    const destination = this.#destination;
    const current = await destination.source.currentRevision();
    const refuse = (problem: string): OperatorError =>
      lowerTokensError(destination.name, {
        problem,
        jump: chooseJump({ unixMs: destination.unixMs(), knownRevision: lastRevision }).revision,
      });
    if (current < lastRevision)
      throw refuse(`the store is at revision ${current}, below the saved revision ${lastRevision}`);
    if (store === null || current >= jumpedRevisionMin) return current;
    if (store === (await destination.source.identity()).id) return current;
    const origin = store === noStore ? "does not name its store" : "comes from another store";
    throw refuse(`the data ${origin}, which may have issued tokens above revision ${current}`);
  }

  /**
   * Sends a batch without waiting for it to commit. Throws if an earlier batch has failed.
   * `from.cluster` is the ID of the cluster that the data came from, or null if it is unknown.
   * `from.revision` is the revision at which the data was saved.
   */
  async write(
    given: readonly KeyChange[],
    from: {
      readonly line?: number;
      readonly cluster: number | null;
      readonly revision?: number;
      readonly leadMs?: number;
    },
  ): Promise<void> {
    const { line = 0, cluster, revision = this.#knownRevision } = from;
    const remaining = await this.expiry.remaining(given, cluster);
    const { changes: all, names } = await this.jobKeys.correct(remaining, from.leadMs ?? 0);
    const nameOf = (key: string): string => names.get(key) ?? key;
    const sorted = await this.#live?.sort(all, {
      revision,
      nameOf,
      isOwn: () => this.leases.isOwn(cluster),
    });
    const ordinary = sorted?.rest ?? all;
    for (const change of ordinary) if (change.ifRevision === null) this.#keep(change);
    const wanted = ordinary.filter(
      ({ exists, ifRevision }) => ifRevision !== null && !(this.#onlyAdds && exists),
    );
    const changes = wanted.map((change) =>
      names.has(change.key) ? { ...change, key: nameOf(change.key) } : change,
    );
    this.jobKeys.onWritten([...(sorted?.written ?? []), ...changes]);
    if (sorted !== undefined) {
      this.done.keys += sorted.written.length;
      this.done.entries += sorted.revisions.length;
      this.done.revision = Math.max(this.done.revision, ...sorted.revisions);
    }
    // Batches can commit out of order, but each key must end up with its last value in the input.
    // If an earlier batch writes any of the same keys, this batch therefore waits for the earlier
    // batch to finish.
    const overlaps = ({ keys }: InFlight): boolean => changes.some(({ key }) => keys.has(key));
    while (this.#inFlight.length >= inFlightMax || this.#inFlight.some(overlaps))
      await this.#inFlight.shift()?.counted;
    if (this.#failure !== null) await this.finish();
    const previous = this.#inFlight.at(-1)?.counted;
    // The batches share the network, so the timeout scales with the number of batches in flight.
    const batch: Batch = { cluster, timeouts: this.#inFlight.length + 1, entries: 0, revision: 0 };
    const sent = this.#send(changes, batch).then(
      () => batch,
      (error: unknown) => ({ error }),
    );
    const counted = Promise.all([sent, previous]).then(([result]) => {
      if ("error" in result) this.#failure ??= result;
      if ("error" in result || this.#failure !== null) return;
      const { done } = this;
      done.keys += changes.length;
      done.entries += result.entries;
      done.revision = Math.max(done.revision, result.revision);
      done.line = line;
    });
    this.#inFlight.push({ keys: new Set(changes.map(({ key }) => key)), counted });
  }

  /** Waits for all batches in flight. Returns true if every batch was written. */
  async settle(): Promise<boolean> {
    await this.#inFlight.at(-1)?.counted;
    this.#inFlight = [];
    return this.#failure === null;
  }

  /** Waits for all batches in flight, and throws the error of the first one that failed. */
  async finish(): Promise<void> {
    if (!(await this.settle())) throw this.#failure?.error;
  }

  async end(): Promise<void> {
    await this.finish();
    await this.#live?.finish();
    await this.jobKeys.wakeWorkers();
  }

  /**
   * Writes a batch. The first key of each new lease is written individually, which creates that
   * lease. The remaining keys are then written in one transaction.
   */
  async #send(changes: readonly KeyChange[], batch: Batch): Promise<void> {
    // A key can appear more than once in an import, and its last value must win.
    const distinct = [...new Map(changes.map((change) => [change.key, change])).values()];
    for (let rest = distinct; rest.length > 0;) {
      const leases = rest.some(({ lease }) => lease !== undefined)
        ? await allOrFirstError(rest.map((change) => this.#leaseFor(change, batch)))
        : [];
      this.#expiredKeys += leases.filter((lease) => lease === null).length;
      const joined = rest.flatMap((change, at) => {
        const lease = leases[at];
        return lease === null || lease === "created" ? [] : { change, lease };
      });
      rest = joined.map(({ change }) => change);
      if (rest.length === 0) return;
      const operations = joined.map(({ change, lease }) => toOperation(change, lease));
      const { operation, reply } = await this.#execute(rest, operations, batch);
      if (reply.kind === "transacted" && reply.branch === "else" && rest.length > 1) {
        // The transaction failed because clients have written some of the keys. Split the batch in half
        // recursively, so that the other keys are still written. The halves have no key in common,
        // so they are sent concurrently.
        const half = rest.length >> 1;
        const halves = [rest.slice(0, half), rest.slice(half)];
        await allOrFirstError(halves.map((part) => this.#send(part, batch)));
        return;
      }
      if (doneKinds.has(reply.kind)) return;
      const isRefused = reply.kind === "txn-refused" && reply.reason === "no-such-lease";
      const ended =
        joined[isRefused ? reply.operationIndex : reply.kind === "lease-unknown" ? 0 : -1];
      if (ended?.lease === undefined) throw this.#destination.errorOf(operation, reply);
      this.leases.onEnded(ended.change.lease!, ended.lease);
    }
  }

  async #leaseFor(change: KeyChange, batch: Batch) {
    const { key, value, lease } = change;
    if (lease === undefined || value === null) return undefined;
    return this.leases.find(lease, batch.cluster, async () => {
      const put = putOperation(key, value!, { expiry: expiryOf(lease) });
      const { operation, reply } = await this.#execute([change], [put], batch);
      if (!doneKinds.has(reply.kind)) throw this.#destination.errorOf(operation, reply);
      return reply.kind === "written" ? reply.lease : noLease;
    });
  }

  #keep(change: KeyChange): void {
    if (this.#onKept === undefined) this.keptKeys += 1;
    else this.#onKept(change);
  }

  /** `operations` has one operation for each change. */
  async #execute(changes: readonly KeyChange[], operations: readonly KeyOperation[], batch: Batch) {
    const revisions = changes.map(({ ifRevision }) =>
      this.#onlyAdds ? noRevision : (ifRevision ?? undefined),
    );
    const operation = joinOperations(operations, revisions);
    const reply = await this.#destination.send(operation, batch.timeouts);
    const isElse = reply.kind === "transacted" && reply.branch === "else";
    if (reply.kind === "condition-failed" || (isElse && changes.length === 1))
      this.#keep(changes[0]!);
    const isThen = reply.kind === "transacted" && reply.branch === "then";
    if (isThen || reply.kind === "written" || reply.kind === "deleted") {
      if (changes[0]!.ifRevision !== undefined) this.conditionalRevisions.add(reply.revision);
      batch.entries += 1;
      batch.revision = Math.max(batch.revision, reply.revision);
    }
    return { operation, reply };
  }
}

const lowerTokensError = (
  name: string,
  { problem, jump }: { readonly problem: string; readonly jump: number },
): OperatorError =>
  new OperatorError({
    code: "not-permitted",
    message: `${name} would lower the fencing tokens`,
    reason: `${problem}, and this key may not raise the revision`,
    suggestions: [
      "run the command with a client key, an operator key or the secret",
      `raise the revision with such a key first, then run this command again: echo '(jump ${jump})' | rusty-boat client --nodes HOST:PORT --secret-file FILE`,
    ],
    exitCode: exitCodes.negative,
    applied: "no",
    effect: "nothing was written",
  });

const doneKinds: ReadonlySet<Reply["kind"]> = new Set([
  "transacted",
  "written",
  "deleted",
  "absent",
  "condition-failed",
]);

/**
 * Like `Promise.all`, but waits for all promises to settle, so that no write is still in flight
 * when it rejects.
 */
async function allOrFirstError<Result>(calls: readonly Promise<Result>[]): Promise<Result[]> {
  await Promise.allSettled(calls);
  return Promise.all(calls);
}

type KeyOperation = Extract<Operation, { readonly kind: "put" | "delete" }>;

function toOperation({ key, value }: KeyChange, lease: LeaseId | undefined): KeyOperation {
  if (value === null) return { kind: "delete", key };
  return putOperation(key, value, lease === undefined ? {} : { expiry: { kind: "lease", lease } });
}

/**
 * Combines the operations into one transaction. A single operation is left unwrapped, because a
 * value of the maximum size does not fit into a transaction. `revisions` has the revision that each
 * key must have, if any.
 */
function joinOperations(
  operations: readonly KeyOperation[],
  revisions: readonly (Revision | undefined)[],
): Operation {
  const [only] = operations;
  const [revision] = revisions;
  if (only !== undefined && operations.length === 1) {
    if (revision === undefined) return only;
    if (only.kind === "put")
      return {
        ...only,
        condition: revision === noRevision ? { kind: "absent" } : { kind: "revision", revision },
      };
  }
  const operands = operations.flatMap(({ key }, at) =>
    revisions[at] === undefined ? [] : hasRevision(key, revisions[at]),
  );
  return { kind: "txn", compare: { kind: "and", operands }, success: operations, failure: [] };
}
