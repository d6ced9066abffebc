/**
 * The subset of `Boat` methods that higher-level features (such as queues and transactions) use to
 * access keys. The CLI implements the same interface on top of its own requests.
 */
import type { RemovalRequests } from "../connection/queue-removal.ts";
import type { QueueQuery, SweepStep, SweptReply } from "../operations/queues/queue-operations.ts";
import { CallContext, type ContextSettings } from "./call-context.ts";
import type { CallOptions, ReadOptions, Requests } from "./calls.ts";
import { type JobTransaction, sweepQueueIf, transactEach } from "./conditional-requests.ts";
import type { Entry, Listed, ListedKey } from "./entry.ts";
import {
  type Query,
  type QueryReply,
  queryQueue,
  removalRequests,
  sweepQueue,
} from "./queue-requests.ts";
import type { Range } from "./range.ts";
import {
  count,
  get,
  type ListOptions,
  list,
  type PagesOptions,
  pages,
  readClock,
  readTime,
} from "./reads.ts";
import type { Progress } from "./running-calls.ts";
import {
  type AnyTxnResult,
  type AnyTxnStep,
  type Transaction,
  type TxnCondition,
  transact,
} from "./transaction.ts";

/** @internal */
export type KeyCalls = {
  /** Identifies the client. All calls that are derived from each other have the same object. */
  readonly origin: object;
  /** These three methods are described in call-context.ts. */
  within(settings: ContextSettings): KeyCalls;
  run<T>(name: string, options: CallOptions, work: (calls: KeyCalls) => Promise<T>): Promise<T>;
  report(progress: Progress): void;
  get(key: string, options?: ReadOptions): Promise<Entry | null>;
  list(range: Range, options: ListOptions & { keysOnly: true }): Promise<Listed<ListedKey>>;
  list(range: Range, options?: ListOptions): Promise<Listed>;
  pages(range: Range, options?: PagesOptions): AsyncIterable<Listed>;
  count(range: Range, options?: ReadOptions): Promise<number>;
  txn(transaction: Transaction<AnyTxnStep>, options?: CallOptions): Promise<AnyTxnResult>;
  readClock(key: string, options?: CallOptions): Promise<number>;
  /** Reads the store's time. */
  readTime(
    options?: CallOptions,
    fields?: { readonly withShifts?: true },
  ): ReturnType<typeof readTime>;
  /** Queries the jobs, groups or space usage of queues. */
  queryQueue<Topic extends QueueQuery["topic"]>(
    query: Query<Topic>,
    options: CallOptions,
  ): Promise<QueryReply<Topic>>;
  /** Runs one step of a bulk change to a queue. */
  sweepQueue(step: SweepStep): Promise<SweptReply>;
  removalRequests(): RemovalRequests;
  sweepQueueIf(conditions: readonly TxnCondition[], step: SweepStep): Promise<SweptReply | null>;
  txnEach(transactions: readonly JobTransaction[], options?: CallOptions): Promise<number>;
};

/** @internal */
export const keyCallsOf = (requests: Requests, origin: object = requests): KeyCalls =>
  callsIn(new CallContext(requests, null), origin);

const callsIn = (requests: CallContext, origin: object): KeyCalls => ({
  origin,
  within: (settings) => callsIn(requests.within(settings), origin),
  run: (name, options, work) =>
    requests.run(name, options, (context) => work(callsIn(context, origin))),
  report: (progress) => requests.report(progress),
  get: (key, options = {}) => get(requests, key, options),
  list: (range: Range, options: ListOptions = {}) =>
    list(requests, range, options) as Promise<Listed>,
  pages: (range, options = {}) => pages(requests, range, options) as AsyncIterable<Listed>,
  count: (range, options = {}) => count(requests, range, options),
  txn: (transaction, options = {}) => transact(requests, transaction, options),
  readClock: (key, options = {}) => readClock(requests, key, options),
  readTime: (options = {}, fields = {}) => readTime(requests, options, fields),
  queryQueue: (query, options) => queryQueue(requests, query, options),
  sweepQueue: (step) => sweepQueue(requests, step),
  removalRequests: () => removalRequests(requests),
  sweepQueueIf: (conditions, step) => sweepQueueIf(requests, conditions, step),
  txnEach: (transactions, options) => transactEach(requests, transactions, options),
});
