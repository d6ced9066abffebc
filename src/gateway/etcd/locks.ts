/**
 * etcd's Lock and Election services. Each waiting client has a key `NAME/LEASE`. The client with the oldest key holds the lock, or
 * leads. etcd's client libraries use the same keys, so both can compete for one lock.
 */

import { maxRevision, nextRevision, revision as toRevision } from "../../base/ids.ts";
import type { ChangeFeed } from "./change-feed.ts";
import { EtcdError, etcdError } from "./errors.ts";
import type { EtcdLeaseId } from "./lease-ids.ts";
import { grantLease } from "./leases.ts";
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
} from "./messages.ts";
import { range } from "./ranges.ts";
import type { EtcdStore } from "./store.ts";
import { transact } from "./transactions.ts";
import type { ResponseWriter } from "./watches.ts";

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
  const prefix = `${name}/`;
  const key = `${prefix}${lease.toString(16)}`;
  const put = requestOp.create({ requestPut: putRequest.create({ key, value, lease }) });
  const get = requestOp.create({ requestRange: rangeRequest.create({ key }) });
  const entered = await ifCreatedAt(store, { key, rev: 0 }, { success: [put], failure: [get] });
  const existing = entered.responses[0]?.responseRange?.kvs[0];
  const leader = { name, key, lease, rev: existing?.createRevision ?? entered.header!.revision };
  const endUse = feed.use(nextRevision(toRevision(entered.header!.revision)));
  try {
    if (existing !== undefined && value.length > 0) await proclaim(store, leader, value);
    for (;;) {
      const { header, kvs } = await listWaiters(store, name);
      if (signal.aborted) throw new EtcdError("cancelled", "the request was cancelled");
      if (kvs.every(({ key: other }) => other !== key))
        throw new EtcdError("unknown", "etcdserver: session is expired");
      if (kvs[0]?.key === key) return { header: header!, leader };
      await changeBelow(feed, prefix, header!, signal);
    }
  } catch (error) {
    // An earlier call with this lease may hold the lock already. If the key cannot be deleted, it ends with its lease.
    if (existing === undefined) await resign(store, leader).catch(() => undefined);
    throw error;
  } finally {
    endUse();
  }
}

/** Resolves when a key with the prefix has changed after the revision of the header, or the caller gives up. */
async function changeBelow(
  feed: ChangeFeed,
  prefix: string,
  { revision }: Header,
  signal: AbortSignal,
): Promise<void> {
  const wake = (): void => feed.wake();
  signal.addEventListener("abort", wake);
  let next = nextRevision(toRevision(revision));
  while (!signal.aborted) {
    const changes = feed.since(next);
    if (changes === null) throw etcdError("noLeader");
    if (changes.changes.some(({ version }) => version.key.startsWith(prefix))) break;
    next = maxRevision(next, changes.next);
    await feed.update();
  }
  signal.removeEventListener("abort", wake);
}

const listWaiters = (store: EtcdStore, name: string) =>
  range(
    store,
    rangeRequest.create({ key: `${name}/`, rangeEnd: `${name}0`, sortTarget: "CREATE" }),
  );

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
  const { header, kvs } = await listWaiters(store, name);
  return { header: header!, kv: kvs[0] ?? null };
}

/** Sends the key of the leader whenever it or its value changes, until the caller gives up. */
export async function observeLeader(
  { store, feed }: { readonly store: EtcdStore; readonly feed: ChangeFeed },
  name: string,
  writer: ResponseWriter<{ readonly header: Header; readonly kv: KeyValue }>,
  signal: AbortSignal,
): Promise<void> {
  const endUse = feed.use(nextRevision(await store.currentRevision()));
  let sent = 0;
  try {
    while (!signal.aborted) {
      const { header, kv } = await findLeader(store, name);
      if (kv !== null && kv.modRevision !== sent) await writer.send({ header, kv });
      sent = kv?.modRevision ?? 0;
      await changeBelow(feed, `${name}/`, header, signal);
    }
  } finally {
    endUse();
  }
}
