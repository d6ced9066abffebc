/**
 * Applies a plain put (operations/plain-put.ts) directly from its encoded bytes. The result is the
 * same as on the general path.
 */

import type { LogIndex, Revision } from "../base/ids.ts";
import { nextRevision } from "../base/ids.ts";
import { cacheReply, lookupRequest } from "../machine/sessions.ts";
import type { EntryPosition } from "../machine/state-machine.ts";
import { cacheCheckLevel } from "../operations/cache-check.ts";
import { cachesPrefix } from "../operations/cache-keys.ts";
import { noLease, type Reply } from "../operations/command.ts";
import { decodePutKey, decodePutValue, type EncodedPut } from "../operations/plain-put.ts";
import { queuesPrefix } from "../operations/queues/names-in-keys.ts";
import { coversKeyBytes } from "../operations/rights.ts";
import { itemBytes } from "../operations/sizes/size-rules.ts";
import type { Actor } from "./access/access-table.ts";
import { limitHistory } from "./keys/retention.ts";
import { detachKey } from "./leases/leases.ts";
import { admitWrite, type SingleWrite } from "./space/admit-write.ts";
import { trimCaches, usageOf } from "./space/eviction.ts";
import { fitsQuotas } from "./space/quota.ts";
import type { Store } from "./store.ts";
import { markTime } from "./time/revision-times.ts";

/**
 * The first and last byte of `queuesPrefix`. Checking these two bytes rules out most non-queue keys
 * without decoding them.
 */
const queueInitial = queuesPrefix.charCodeAt(0);
const slash = queuesPrefix.charCodeAt(queuesPrefix.length - 1);

const mayBeQueueKey = ({ bytes, keyFrom }: EncodedPut): boolean =>
  bytes[keyFrom] === queueInitial && bytes[keyFrom + queuesPrefix.length - 1] === slash;

const cacheInitial = cachesPrefix.charCodeAt(0);

export const mayBeCacheKey = ({ bytes, keyFrom }: EncodedPut): boolean =>
  bytes[keyFrom] === cacheInitial;

export const mayWritePlainPut = ({ rights }: Actor, put: EncodedPut): boolean =>
  coversKeyBytes(rights.write, { bytes: put.bytes, from: put.keyFrom, to: put.keyTo });

/**
 * Like `applyPlainPut`, but for a put sent with a named key. If the put is not permitted, returns
 * null and changes nothing.
 */
export function applyNamedPut(
  store: Store,
  position: EntryPosition,
  put: EncodedPut,
  serial: number,
): Reply | null {
  const actor = store.access.bySerial.get(serial);
  if (actor === undefined || !mayWritePlainPut(actor, put)) return null;
  if (store.sessions.byId.get(put.session)?.owner !== actor.owner) return null;
  return applyPlainPut(store, position, put, actor);
}

/**
 * Fast path of `applyCommand` for a plain put (no condition, TTL or lease). Both paths produce the
 * same result.
 */
export function applyPlainPut(
  store: Store,
  { index, time }: EntryPosition,
  put: EncodedPut,
  actor: Actor | null = null,
): Reply {
  store.time = time;
  store.keys.author = actor?.author ?? 0;
  store.keyQuota = actor?.quota ?? null;
  markTime(store);
  limitHistory(store);
  const revision = nextRevision(store.keys.revision);
  const usage = usageOf(store);
  const reply = applyOnce(store, put, { index, revision });
  trimCaches(store, usage, revision);
  return reply;
}

function applyOnce(
  store: Store,
  put: EncodedPut,
  { index, revision }: { readonly index: LogIndex; readonly revision: Revision },
): Reply {
  const lookup = lookupRequest(store.sessions, put, store.time);
  if (lookup.kind === "reply") return lookup.reply;
  const entryKey = entryKeyOf(store, put);
  if (entryKey !== null && store.level >= cacheCheckLevel)
    store.cacheWrites.add({ prefix: entryKey, isExact: true }, index);
  const full =
    entryKey === null && fitsAsNewKey(store, put)
      ? null
      : admitWrite(store, toSingleWrite(put, entryKey ?? decodePutKey(put)), revision);
  const reply = full ?? writePlainPut(store, put, revision);
  cacheReply(store.sessions, lookup, put.sequence, reply);
  return reply;
}

/** Returns the put's key if it is a cache entry's, and otherwise null. */
function entryKeyOf({ keys }: Store, put: EncodedPut): string | null {
  if (!mayBeCacheKey(put)) return null;
  const key = decodePutKey(put);
  return keys.isEntry(key) ? key : null;
}

/**
 * A quick check that needs no key lookup. If it fails, `admitWrite` also counts the space freed by
 * overwriting the old value.
 */
const fitsAsNewKey = (store: Store, put: EncodedPut): boolean =>
  !mayBeQueueKey(put) &&
  fitsQuotas(store, itemBytes(put.keyTo - put.keyFrom, put.valueTo - put.valueFrom));

const toSingleWrite = ({ bytes, valueFrom, valueTo }: EncodedPut, key: string): SingleWrite => ({
  key,
  value: bytes.subarray(valueFrom, valueTo),
  lease: noLease,
});

function writePlainPut(store: Store, put: EncodedPut, revision: Revision): Reply {
  const { keys } = store;
  const { bytes, keyFrom, keyTo, valueFrom, valueTo } = put;
  const { size } = keys;
  if (mayBeQueueKey(put)) store.queues.beforeWrite(decodePutKey(put), decodePutValue(put));
  const previousLease = keys.putBytes(
    { bytes, from: keyFrom, to: keyTo },
    { bytes, from: valueFrom, to: valueTo },
    { revision, lease: noLease },
  );
  if (keys.size > size) store.keyLengths += keyTo - keyFrom;
  // A put without a lease detaches the key from its previous lease.
  if (previousLease !== noLease) detachKey(store.leases, previousLease, decodePutKey(put));
  return { kind: "written", revision, lease: noLease };
}
