/**
 * Estimates the time that the store spends on requests, both before and after it runs them. A
 * replica uses these estimates to share its time among clients (replica/admission/). Unlike those
 * in costs.ts, they cover reads and scans, and have no effect on when snapshots are taken.
 */
import { unreachable } from "../base/assert.ts";
import type { MachineWork } from "../machine/state-machine.ts";
import type {
  Compare,
  KeyRange,
  Operation,
  ReadOperation,
  StoreCommand,
} from "../operations/command.ts";
import { queuePrefixOf, queuesPrefix } from "../operations/queues/names-in-keys.ts";
import { queueOfTake } from "../operations/queues/queue-keys.ts";
import { isQuestionTopic, type QueueQuery } from "../operations/queues/queue-operations.ts";
import { countInRange } from "./keys/count.ts";
import { measuredKeysMax } from "./keys/prefix-sizes.ts";
import { sweepPageLimits } from "./queues/sweep.ts";
import type { Store } from "./store.ts";

/** The estimated cost of each unit of work, in microseconds. */
const prices = {
  request: 5,
  /** Copying, encrypting and storing one byte of a command or a reply. */
  byte: 0.01,
  change: 10,
  /** Removing one key of a range or a lease. */
  removal: 3,
  /** Changing a key of a queue, which also updates the queue's index. */
  queueChange: 40,
  transaction: 30,
  lookup: 2,
  /** Scanning one group, queue or lease. */
  scannedItem: 0.1,
} as const;

/** The usual number of lookups for these topics of a "queue-query". */
const questionLookups = { job: 5, counts: 25, summary: 60 } as const;

/** A request with a limit up to this is assumed to reach the limit, which saves counting keys. */
const uncountedKeysMax = 16;

export class StoreWork implements MachineWork<StoreCommand, ReadOperation> {
  readonly #store: Store;
  readonly #scale: number;
  #addedUs = 0;

  constructor(store: Store, scale = 1) {
    this.#scale = scale;
    this.#store = store;
  }

  get spentUs(): number {
    const { keys, queues } = this.#store;
    const countedUs =
      keys.lookups * prices.lookup +
      queues.advancedLanes * prices.change +
      queues.skippedBytes * prices.byte;
    return this.#scale * (this.#addedUs + countedUs);
  }

  addCommand(bytes: number): void {
    this.#addedUs += prices.request + bytes * prices.byte;
  }

  /** `removed` of the `count` changes have removed a key. */
  addChanges(count: number, removed: number): void {
    this.#addedUs += Math.max(0, count - removed) * prices.change + removed * prices.removal;
  }

  addScannedItem(): void {
    this.#addedUs += prices.scannedItem;
  }

  messageUs(bytes: number): number {
    return this.#scale * (prices.request + bytes * prices.byte);
  }

  commandUs(command: StoreCommand | null, bytes: number): number {
    const operationUs = command?.kind === "request" ? this.#operationUs(command.operation) : 0;
    return this.messageUs(bytes) + this.#scale * operationUs;
  }

  queryUs(query: ReadOperation): number {
    return this.#scale * (prices.request + this.#operationUs(query));
  }

  /** `isUnbounded` is true inside a transaction that may delete ranges of any size. */
  #operationUs(operation: Operation, isUnbounded = false): number {
    const { keys, leases } = this.#store;
    switch (operation.kind) {
      case "txn": {
        const { compare, success, failure } = operation;
        const hasNoLimit = isUnbounded || operation.isUnbounded === true;
        const stepsUs = Math.max(
          this.#stepsUs(success, hasNoLimit),
          this.#stepsUs(failure, hasNoLimit),
        );
        return prices.transaction + this.#compareUs(compare) + stepsUs;
      }
      case "put":
      case "delete":
        return changeUs(operation.key);
      case "tagged-put":
        return (1 + operation.tags.length) * changeUs(operation.key);
      case "publish":
        return (operation.keepMs === undefined ? 2 : 3) * prices.change;
      case "get":
      case "cache-check":
        return prices.lookup;
      case "list":
        return this.#count(operation, operation.limit) * prices.lookup;
      case "sizes":
        return this.#count(operation, measuredKeysMax) * prices.lookup;
      case "count": {
        // A count at an earlier revision looks at the changes since then.
        const { revision } = operation;
        const isPast = revision > 0 && revision >= keys.compactRevision && revision < keys.revision;
        const changes = isPast ? keys.changesEnd - keys.findChange(revision) : 0;
        return this.#count(operation, Math.min(changes, keys.limits.countKeysMax)) * prices.lookup;
      }
      case "queue-query":
        return this.#queueQueryUs(operation);
      case "delete-range": {
        const count = countInRange(keys, operation);
        const { rangeKeysMax } = keys.limits;
        const isRefused = count > rangeKeysMax && !isUnbounded && operation.isUnbounded !== true;
        if (isRefused) return rangeKeysMax * prices.lookup;
        const isQueue = operation.prefix.startsWith(queuesPrefix);
        return count * (isQueue ? prices.queueChange : prices.removal);
      }
      case "schedule":
        return prices.queueChange;
      case "take": {
        const queue = queueOfTake(operation);
        const prefix = queue === undefined ? operation.prefix : queuePrefixOf(queue);
        // A job moves from one key to another.
        return (1 + 2 * this.#count(below(prefix), operation.limit)) * prices.queueChange;
      }
      case "sweep":
        return this.#count(below(operation.prefix), sweepPageLimits.writes) * prices.queueChange;
      case "lease-revoke":
        return prices.change + (leases.byId.get(operation.lease)?.keys.size ?? 0) * prices.removal;
      case "lease-keys":
        return (leases.byId.get(operation.lease)?.keys.size ?? 0) * prices.lookup;
      case "leases":
        return operation.limit * prices.lookup + leases.byId.size * prices.scannedItem;
      case "leases-keep-alive":
        return operation.leases.length * prices.lookup;
      case "history":
      case "access-read":
      case "identity":
      case "time":
      case "update":
      case "cas":
      case "incr":
      case "abort":
      case "admit":
      case "lease-grant":
      case "lease-keep-alive":
      case "access":
      case "compact":
      case "jump":
      case "keep-history":
      case "restore-begin":
      case "restore-end":
      case "noop":
        return prices.change;
      default:
        return unreachable(operation);
    }
  }

  #stepsUs(steps: readonly Operation[], isUnbounded: boolean): number {
    let sum = 0;
    for (const step of steps) sum += this.#operationUs(step, isUnbounded);
    return sum;
  }

  #compareUs(compare: Compare): number {
    if (compare.kind === "not") return this.#compareUs(compare.operand);
    if ("operands" in compare)
      return compare.operands.reduce((sum, operand) => sum + this.#compareUs(operand), 0);
    const { keys } = compare;
    if (typeof keys === "string" || compare.kind === "exists") return prices.lookup;
    return this.#count(keys, this.#store.keys.limits.comparedKeysMax) * prices.lookup;
  }

  /** The number of keys is an upper bound on the number of groups or queues that a query scans. */
  #queueQueryUs({ prefix, group, limit, topic }: QueueQuery): number {
    if (topic === "job" || topic === "counts") return questionLookups[topic] * prices.lookup;
    const keys = countInRange(this.#store.keys, below(prefix));
    if (topic === "summary")
      return questionLookups.summary * prices.lookup + keys * prices.scannedItem;
    const isScan =
      group === "" && topic !== "waiting" && topic !== "suspects" && !isQuestionTopic(topic);
    return Math.min(keys, limit) * prices.lookup + (isScan ? keys * prices.scannedItem : 0);
  }

  #count(range: KeyRange, limit: number): number {
    if (limit <= uncountedKeysMax) return limit;
    return Math.min(limit, countInRange(this.#store.keys, range));
  }
}

const below = (prefix: string): KeyRange => ({ prefix, from: "", to: "" });

const changeUs = (key: string): number =>
  key.startsWith(queuesPrefix) ? prices.queueChange : prices.change;
