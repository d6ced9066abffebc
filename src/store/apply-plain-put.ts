/** Applies a plain put (operations/plain-put.ts) from its encoded bytes, with the same results as on the general path. */

import type { Millis } from "../base/ids.ts";
import { nextRevision } from "../base/ids.ts";
import { cacheReply, lookupRequest } from "../machine/sessions.ts";
import type { Actor } from "./access/access-table.ts";
import { refuseGrowth, refuseWrites } from "./keys/quota.ts";
import { limitHistory } from "./keys/retention.ts";
import { detachKey } from "./leases/leases.ts";
import { noLease, type Reply } from "./operations/command.ts";
import { itemBytes } from "./operations/limits.ts";
import { decodePutKey, decodePutValue, type EncodedPut } from "./operations/plain-put.ts";
import { queuesPrefix } from "./operations/queue-keys.ts";
import { coversKeyBytes } from "./operations/rights.ts";
import type { Store } from "./store.ts";
import { markTime } from "./time/revision-times.ts";

/** Two bytes of `queuesPrefix`, so that other keys need not be decoded. */
const queueInitial = queuesPrefix.charCodeAt(0);
const slash = queuesPrefix.charCodeAt(queuesPrefix.length - 1);

export const mayWritePlainPut = ({ rights }: Actor, put: EncodedPut): boolean =>
  coversKeyBytes(rights.write, { bytes: put.bytes, from: put.keyFrom, to: put.keyTo });

/** Like `applyPlainPut`, for the holder of a named key. Returns null, and changes nothing, unless the put is permitted. */
export function applyNamedPut(
  store: Store,
  time: Millis,
  put: EncodedPut,
  serial: number,
): Reply | null {
  const actor = store.access.bySerial.get(serial);
  if (actor === undefined || !mayWritePlainPut(actor, put)) return null;
  if (store.sessions.byId.get(put.session)?.owner !== actor.owner) return null;
  return applyPlainPut(store, time, put, actor);
}

/** Fast path of `applyCommand` for a plain put (no condition, TTL or lease). The result is the same. */
export function applyPlainPut(
  store: Store,
  time: Millis,
  put: EncodedPut,
  actor: Actor | null = null,
): Reply {
  store.time = time;
  store.keys.author = actor?.author ?? 0;
  store.keyQuota = actor?.quota ?? null;
  markTime(store);
  limitHistory(store);
  const lookup = lookupRequest(store.sessions, put, time);
  if (lookup.kind === "reply") return lookup.reply;
  const reply = refusePlainPut(store, put) ?? writePlainPut(store, put);
  cacheReply(store.sessions, lookup, put.sequence, reply);
  return reply;
}

/** The old value is looked up only if the store has no room for both. */
function refusePlainPut(store: Store, put: EncodedPut): Reply | null {
  const bytes = itemBytes(put.keyTo - put.keyFrom, put.valueTo - put.valueFrom);
  if (refuseGrowth(store, bytes) === null) return null;
  return refuseWrites(store, [[decodePutKey(put), { value: decodePutValue(put), lease: noLease }]]);
}

function writePlainPut(store: Store, put: EncodedPut): Reply {
  const { keys } = store;
  const { bytes, keyFrom, keyTo, valueFrom, valueTo } = put;
  const { size } = keys;
  const revision = nextRevision(keys.revision);
  if (bytes[keyFrom] === queueInitial && bytes[keyFrom + queuesPrefix.length - 1] === slash)
    store.queues.beforeWrite(decodePutKey(put), decodePutValue(put));
  const previousLease = keys.putBytes(
    { bytes, from: keyFrom, to: keyTo },
    { bytes, from: valueFrom, to: valueTo },
    { revision, lease: noLease },
  );
  if (keys.size > size) store.keyLengths += keyTo - keyFrom;
  // A put without a lease removes the key from the lease that it had.
  if (previousLease !== noLease) detachKey(store.leases, previousLease, decodePutKey(put));
  return { kind: "written", revision, lease: noLease };
}
