/** Writes the keys of an import or a restore: several batches at a time, each one log entry, with new leases. */

import { assert } from "../base/assert.ts";
import { OperatorError } from "../base/error.ts";
import { pluralize } from "../base/plural.ts";
import { chooseJump } from "../store/jump.ts";
import {
  type Compare,
  firstLevelLimits,
  type LeaseId,
  noLease,
  type Operation,
  putOperation,
  type Reply,
  type TxnOperation,
} from "../store/operations/command.ts";
import type { SavedLease } from "./export-format.ts";
import type { BackupSource } from "./source.ts";

/** The cluster that is written. Its user words the errors. */
export type Destination = {
  readonly source: BackupSource;
  /** Throws if there is no reply. `timeouts`: the multiple of the usual timeout that the request may take. */
  send(operation: Operation, timeouts?: number): Promise<Reply>;
  /** The error for a reply that the writer cannot use. */
  errorOf(operation: Operation, reply: Reply): Error;
};

/** `value` null: the key is deleted. */
export type KeyChange = {
  readonly key: string;
  readonly value: Uint8Array | null;
  readonly lease?: SavedLease | undefined;
};

/** Maximum bytes of keys and values in a batch. A larger value is the only one in its batch. */
const batchBytesMax = 256 * 1024;
const inFlightMax = 4;

/** Groups changes into batches. */
export class Batches {
  #changes: KeyChange[] = [];
  #bytes = 0;

  /** If the change begins a new batch, returns the previous one. */
  add(change: KeyChange): readonly KeyChange[] | null {
    const bytes = change.key.length + (change.value?.length ?? 0);
    const { length } = this.#changes;
    const isFull =
      length === firstLevelLimits.txnOperationsMax ||
      (length > 0 && this.#bytes + bytes > batchBytesMax);
    const previous = isFull ? this.take() : null;
    this.#changes.push(change);
    this.#bytes += bytes;
    return previous;
  }

  take(): readonly KeyChange[] {
    const changes = this.#changes;
    [this.#changes, this.#bytes] = [[], 0];
    return changes;
  }
}

type InFlight = { readonly keys: ReadonlySet<string>; readonly counted: Promise<void> };

export class BatchWriter {
  /** Counts a batch when it and all before it are written. `line` is that of the last one. */
  readonly done = { keys: 0, entries: 0, line: 0, revision: 0 };
  /** Keys that were not written, because they exist and `onlyAdds` is set. */
  keptKeys = 0;
  readonly #destination: Destination;
  readonly #onlyAdds: boolean;
  readonly #name: string;
  #inFlight: InFlight[] = [];
  #failure: { readonly error: unknown } | null = null;
  /** The highest revision of the input that a jump has passed. */
  #jumpedOver = -1;
  #isLevelTooLow = false;
  /** The lease in the cluster for each saved one. null: it has expired. */
  readonly #leases = new Map<LeaseId, Promise<LeaseId | null>>();
  #liveLeases: Promise<ReadonlyMap<LeaseId, number>> | null = null;
  #expiredKeys = 0;

  /** `name` is for messages: "the import". `onlyAdds`: no key that exists is written. All changes must then be puts, in key order. */
  constructor(destination: Destination, name: string, { onlyAdds = false } = {}) {
    this.#onlyAdds = onlyAdds;
    this.#destination = destination;
    this.#name = name;
  }

  get warnings(): readonly string[] {
    const expired = pluralize(this.#expiredKeys, "key");
    return [
      ...(this.#isLevelTooLow
        ? [
            "at feature level 1, revisions do not jump, so fencing tokens can be lower than before; run `cluster upgrade`, and repeat this command",
          ]
        : []),
      ...(this.#expiredKeys > 0 ? [`the leases of ${expired} expired during ${this.#name}`] : []),
      ...(this.keptKeys > 0
        ? [
            `${this.#name} has left ${pluralize(this.keptKeys, "key")} as clients wrote them meanwhile`,
          ]
        : []),
    ];
  }

  /** Lets revisions and lease ids continue above all that the saved cluster can have given out. Call it before each write. */
  async jumpOver(knownRevision: number): Promise<void> {
    if (knownRevision <= this.#jumpedOver || this.#isLevelTooLow) return;
    const operation = chooseJump({ unixMs: Date.now(), knownRevision });
    this.#jumpedOver = Math.max(knownRevision, operation.revision - 1);
    try {
      const reply = await this.#destination.send(operation);
      if (reply.kind !== "jumped") throw this.#destination.errorOf(operation, reply);
    } catch (error) {
      if (!(error instanceof OperatorError && error.details.code === "level-too-low")) throw error;
      this.#isLevelTooLow = true;
    }
  }

  /** Resolves when the batch is sent. Throws if an earlier one has failed. `cluster` is the one that was saved, if known. */
  async write(
    changes: readonly KeyChange[],
    { line = 0, cluster }: { readonly line?: number; readonly cluster: number | null },
  ): Promise<void> {
    // Batches can overtake each other, but the last value of a key must win.
    const overlaps = ({ keys }: InFlight): boolean => changes.some(({ key }) => keys.has(key));
    while (this.#inFlight.length >= inFlightMax || this.#inFlight.some(overlaps))
      await this.#inFlight.shift()?.counted;
    if (this.#failure !== null) await this.finish();
    const previous = this.#inFlight.at(-1)?.counted;
    const sent = this.#send(changes, cluster).then(
      (revision) => ({ revision }),
      (error: unknown) => ({ error }),
    );
    const counted = Promise.all([sent, previous]).then(([result]) => {
      if ("error" in result) this.#failure ??= result;
      if ("error" in result || this.#failure !== null) return;
      const { done } = this;
      done.keys += changes.length;
      done.entries += Number(result.revision > 0);
      done.revision = Math.max(done.revision, result.revision);
      done.line = line;
    });
    this.#inFlight.push({ keys: new Set(changes.map(({ key }) => key)), counted });
  }

  /** Waits for all batches. Returns whether they are written. */
  async settle(): Promise<boolean> {
    await this.#inFlight.at(-1)?.counted;
    this.#inFlight = [];
    return this.#failure === null;
  }

  /** Throws the error of the first batch that has failed. */
  async finish(): Promise<void> {
    if (!(await this.settle())) throw this.#failure?.error;
  }

  /** Returns the revision of the write; 0 if there was nothing to write. */
  async #send(changes: readonly KeyChange[], cluster: number | null): Promise<number> {
    // The batches share the network, so each one can take as long as all that are in flight.
    const timeouts = this.#inFlight.length + 1;
    for (let rest = changes; ; ) {
      const leases = rest.some(({ lease }) => lease !== undefined)
        ? await Promise.all(rest.map(({ lease }) => lease && this.#leaseFor(lease, cluster)))
        : [];
      const operations = rest.flatMap((change, at) =>
        leases[at] === null ? [] : [toOperation(change, leases[at])],
      );
      this.#expiredKeys += rest.length - operations.length;
      rest = rest.filter((_, at) => leases[at] !== null);
      if (rest.length === 0) return 0;
      const joined = joinOperations(operations);
      const operation = this.#onlyAdds ? ifAbsent(joined, rest) : joined;
      const reply = await this.#destination.send(operation, timeouts);
      if (reply.kind === "condition-failed") this.keptKeys += 1;
      if (reply.kind === "absent" || reply.kind === "condition-failed") return 0;
      if (reply.kind === "transacted" && reply.branch === "else") {
        // Halves the batch until the keys that exist are alone.
        const half = rest.length >> 1;
        const first = await this.#send(rest.slice(0, half), cluster);
        return Math.max(first, await this.#send(rest.slice(half), cluster));
      }
      if (reply.kind === "transacted" || reply.kind === "written" || reply.kind === "deleted")
        return reply.revision;
      // A key whose lease has ended would be deleted by now.
      const isRefused = reply.kind === "txn-refused" && reply.reason === "no-such-lease";
      const at = isRefused ? reply.operationIndex : reply.kind === "lease-unknown" ? 0 : -1;
      const ended = rest[at]?.lease;
      if (ended === undefined) throw this.#destination.errorOf(operation, reply);
      this.#leases.set(ended.id, Promise.resolve(null));
    }
  }

  #leaseFor(saved: SavedLease, cluster: number | null): Promise<LeaseId | null> {
    const lease = this.#leases.get(saved.id) ?? this.#findOrGrant(saved, cluster);
    this.#leases.set(saved.id, lease);
    return lease;
  }

  /** A lease that is still alive in the saved cluster gets its keys back, because its owner renews it. */
  async #findOrGrant({ id, ttlMs }: SavedLease, cluster: number | null): Promise<LeaseId> {
    const { source } = this.#destination;
    this.#liveLeases ??= source
      .clusterId()
      .then((own) => (own !== null && own === cluster ? source.leaseTtls() : new Map()));
    if ((await this.#liveLeases).get(id) === ttlMs) return id;
    const operation = { kind: "lease-grant", ttlMs, lease: noLease } as const;
    const reply = await this.#destination.send(operation);
    if (reply.kind !== "lease-granted") throw this.#destination.errorOf(operation, reply);
    return reply.lease;
  }
}

function toOperation({ key, value }: KeyChange, lease: LeaseId | undefined): TxnOperation {
  if (value === null) return { kind: "delete", key };
  return putOperation(key, value, lease === undefined ? {} : { expiry: { kind: "lease", lease } });
}

/** A single operation is sent alone, because a value of the maximum size does not fit into a transaction. */
function joinOperations(operations: readonly TxnOperation[]): Operation {
  const [only] = operations;
  if (only !== undefined && operations.length === 1) return only;
  return { kind: "txn", compare: { kind: "and", operands: [] }, success: operations, failure: [] };
}

/** Adds the condition that no key exists from the first change to the last one. A transaction has too few comparisons for one per key. */
function ifAbsent(operation: Operation, changes: readonly KeyChange[]): Operation {
  if (operation.kind === "put") return { ...operation, condition: { kind: "absent" } };
  assert(operation.kind === "txn", "a writer that only adds deletes no key");
  const [from, to] = [changes[0]!.key, changes.at(-1)!.key];
  const operands: readonly Compare[] = [
    { kind: "exists", keys: { prefix: "", from, to } },
    { kind: "exists", keys: to },
  ];
  return { ...operation, compare: { kind: "not", operand: { kind: "or", operands } } };
}
