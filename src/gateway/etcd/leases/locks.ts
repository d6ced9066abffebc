/**
 * etcd's Lock and Election services. Each waiting client has a key `NAME/LEASE`. The client with the oldest key holds the lock, or
 * leads. etcd's client libraries use the same keys, so both can compete for one lock.
 */
import { nextRevision, type Revision, revision as toRevision } from "../../../base/ids.ts";
import type { KeyVersion } from "../../../store/operations/command.ts";
import { DeniedError, EtcdError, etcdError } from "../errors.ts";
import { range } from "../keys/ranges.ts";
import { transact } from "../keys/transactions.ts";
import {
  compare,
  deleteRangeRequest,
  type Header,
  type KeyValue,
  type LeaderKey,
  putRequest,
  type RequestOp,
  rangeRequest,
  requestOp,
  type TxnResponse,
  txnRequest,
} from "../messages.ts";
import { type EtcdStore, type Keys, toKeyRange, toKeyValue } from "../store.ts";
import type { ChangeFeed } from "../watches/change-feed.ts";
import type { ResponseWriter, WatchSource } from "../watches/watches.ts";
import type { EtcdLeaseId } from "./lease-ids.ts";
import { grantLease } from "./leases.ts";

/** TTL of the lease for a request without one, in seconds. */
const defaultTtl = 60;

type Waiter = {
  readonly name: string;
  /** 0: a new one. */
  readonly lease: EtcdLeaseId;
  readonly value: Uint8Array;
};

/** Resolves when the waiter holds the lock. If the caller gives up before, the key is deleted. */
export async function acquire(
  { store, feed }: { readonly store: EtcdStore; readonly feed: ChangeFeed },
  { name, lease: requestedLease, value }: Waiter,
  signal: AbortSignal,
): Promise<{ readonly header: Header; readonly leader: LeaderKey }> {
  const lease = requestedLease || (await grantLease(store, { TTL: defaultTtl, ID: 0 })).ID;
  const key = `${name}/${lease.toString(16)}`;
  const put = requestOp.create({ requestPut: putRequest.create({ key, value, lease }) });
  const get = requestOp.create({ requestRange: rangeRequest.create({ key }) });
  const entered = await ifCreatedAt(store, { key, rev: 0 }, { success: [put], failure: [get] });
  const existing = entered.responses[0]?.responseRange?.kvs[0];
  const leader = { name, key, lease, rev: existing?.createRevision ?? entered.header!.revision };
  try {
    if (existing !== undefined && value.length > 0) await proclaim(store, leader, value);
    for (;;) {
      const { revision, queue } = await feed.repeat(
        () => readQueue(store, name),
        () => !signal.aborted,
      );
      if (signal.aborted) throw new EtcdError("cancelled", "the request was cancelled");
      const place = queue.findIndex((waiter) => waiter.key === key);
      if (place < 0) throw new EtcdError("unknown", "etcdserver: session is expired");
      if (place === 0) return { header: store.header(revision), leader };
      // A release wakes one waiter, not all of them.
      await waitForDeletion(feed, [queue[place - 1]!.key, key], revision, signal);
    }
  } catch (error) {
    // An earlier call with this lease may hold the lock already. If the key cannot be deleted, it ends with its lease.
    if (existing === undefined) await resign(store, leader).catch(() => undefined);
    throw error;
  }
}

const queueOf = (name: string): Keys => ({ key: `${name}/`, rangeEnd: `${name}0` });

/** The oldest waiter comes first. Waiters that arrive together share a list. */
const readQueue = (store: EtcdStore, name: string) =>
  store.lockReads.read(`queue ${name}`, async () => {
    const { revision, items } = await store.list(toKeyRange(queueOf(name)), {
      includeValues: false,
    });
    return { revision, queue: items.toSorted((a, b) => a.created - b.created) };
  });

/** Yields the changes of the keys after the revision. Ends if the caller gives up, or if changes were compacted. */
async function* changesAfter(
  feed: ChangeFeed,
  keys: Keys,
  revision: Revision,
  signal: AbortSignal,
): AsyncGenerator<KeyVersion, void> {
  if (signal.aborted) return;
  const reader = feed.open(toKeyRange(keys), nextRevision(revision));
  const close = (): void => reader.close();
  signal.addEventListener("abort", close);
  try {
    for (;;) {
      const update = await reader.read();
      if (update.kind === "closed" && !signal.aborted) throw etcdError("noLeader");
      if (update.kind !== "changes") return;
      yield* update.changes;
    }
  } finally {
    signal.removeEventListener("abort", close);
    close();
  }
}

/** Resolves when one of the keys may have been deleted after the revision, or the caller gives up. */
async function waitForDeletion(
  feed: ChangeFeed,
  keys: readonly string[],
  revision: Revision,
  signal: AbortSignal,
): Promise<void> {
  const done = new AbortController();
  const either = AbortSignal.any([signal, done.signal]);
  const deletions = keys.map(async (key) => {
    for await (const { value } of changesAfter(feed, { key, rangeEnd: "" }, revision, either))
      if (value === null) return;
  });
  await Promise.race(deletions).finally(() => done.abort());
}

/** Executes a branch, depending on whether the key was created at the revision; 0: it does not exist. */
const ifCreatedAt = (
  store: EtcdStore,
  { key, rev }: Pick<LeaderKey, "key" | "rev">,
  branches: { readonly success: readonly RequestOp[]; readonly failure: readonly RequestOp[] },
): Promise<TxnResponse> =>
  transact(
    store,
    txnRequest.create({
      compare: [compare.create({ key, target: "CREATE", createRevision: rev })],
      ...branches,
    }),
  );

export async function proclaim(
  store: EtcdStore,
  leader: LeaderKey,
  value: Uint8Array,
): Promise<Header> {
  const { key, lease } = leader;
  const put = requestOp.create({ requestPut: putRequest.create({ key, value, lease }) });
  const { header, succeeded } = await ifCreatedAt(store, leader, { success: [put], failure: [] });
  if (!succeeded) throw new EtcdError("unknown", "election: not leader");
  return header!;
}

export async function resign(store: EtcdStore, leader: LeaderKey): Promise<Header> {
  const requestDeleteRange = deleteRangeRequest.create({ key: leader.key });
  const success = [requestOp.create({ requestDeleteRange })];
  return (await ifCreatedAt(store, leader, { success, failure: [] })).header!;
}

/** Returns the key of the leader, or null. */
export async function findLeader(
  store: EtcdStore,
  name: string,
): Promise<{ readonly header: Header; readonly kv: KeyValue | null }> {
  const oldest = { sortTarget: "CREATE", sortOrder: "ASCEND", limit: 1 } as const;
  const { header, kvs } = await store.lockReads.read(`leader ${name}`, () =>
    range(store, rangeRequest.create({ ...queueOf(name), ...oldest })),
  );
  return { header: header!, kv: kvs[0] ?? null };
}

/** Sends the key of each new leader, and each value that it proclaims, until the caller gives up. */
export async function observeLeader(
  { store, feed, guard }: WatchSource,
  name: string,
  writer: ResponseWriter<{ readonly header: Header; readonly kv: KeyValue }>,
  signal: AbortSignal,
): Promise<void> {
  const admit = async () => guard?.admit(store, toKeyRange(queueOf(name)));
  const permit = await feed.repeat(admit, () => !signal.aborted);
  if (permit instanceof DeniedError) throw permit;
  // The end of the call aborts the signal.
  using _ = permit?.hold((error) => writer.end(error));
  let sent: KeyValue | null = null;
  const send = async (header: Header, kv: KeyValue): Promise<void> => {
    sent = kv;
    if (permit?.isCurrent === false) await permit.confirm(() => !signal.aborted);
    if (!signal.aborted) await writer.send({ header, kv });
  };
  const isSent = ({ key, modRevision }: KeyValue): boolean =>
    key === sent?.key && modRevision === sent.modRevision;
  while (!signal.aborted) {
    const { header, kv } = await feed.repeat(
      () => findLeader(store, name),
      () => !signal.aborted,
    );
    if (kv !== null && !isSent(kv)) await send(header, kv);
    let leader = kv?.key;
    const keys = leader === undefined ? queueOf(name) : { key: leader, rangeEnd: "" };
    for await (const change of changesAfter(feed, keys, toRevision(header.revision), signal)) {
      leader ??= change.key;
      if (change.key !== leader) continue;
      if (change.value === null) break;
      await send(store.header(change.revision), toKeyValue(change));
    }
  }
}
