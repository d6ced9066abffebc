/** The cluster of the console, and the writes of its views. A write never replaces a change that the user has not seen. */
import { noRevision, type Revision } from "../../base/ids.ts";
import { putKeepingLease } from "../../connection/older-levels.ts";
import {
  type KeyExpiry,
  type LeaseId,
  noLease,
  type Operation,
  putOperation,
  type Reply,
} from "../../store/operations/command.ts";
import { covers, keyInterval } from "../../store/operations/rights.ts";
import type { LiveCluster } from "../live/live-cluster.ts";
import { expectReply } from "../model/reader.ts";
import { source } from "../state.ts";

/** Unlike `currentSource`, it does not render a component again for each message of the nodes. */
export const liveCluster = (): LiveCluster => source.value as LiveCluster;

/** Only decides which controls appear. The nodes check every write. */
export const canWrite = (key: string): boolean =>
  covers(liveCluster().rights.write, keyInterval(key));

export const send = async (operation: Operation): Promise<Reply> =>
  (await liveCluster().requests.send(operation, {})).reply;

/** The version that the user has seen; null: the key did not exist. */
export type Seen = { readonly revision: Revision; readonly lease: LeaseId } | null;

/** Returns the new revision, or null if the key has changed since. By default, the key keeps its lease. */
export async function replaceValue(
  key: string,
  value: Uint8Array,
  seen: Seen,
  changed?: KeyExpiry | null,
): Promise<Revision | null> {
  const { revision = noRevision, lease = noLease } = seen ?? {};
  const condition =
    seen === null ? ({ kind: "absent" } as const) : ({ kind: "revision", revision } as const);
  const expiry = lease === noLease ? null : ({ kind: "lease", lease } as const);
  const reply = await (changed === undefined
    ? putKeepingLease(send, putOperation(key, value, { condition, expiry }))
    : send(putOperation(key, value, { condition, expiry: changed })));
  if (["condition-failed", "absent", "lease-unknown"].includes(reply.kind)) return null;
  return expectReply(reply, "written").revision;
}

/** Returns false if the key has changed since this revision. */
export async function deleteVersion(key: string, revision: Revision): Promise<boolean> {
  const reply = await send({
    kind: "txn",
    compare: { kind: "number", field: "revision", keys: key, relation: "=", operand: revision },
    success: [{ kind: "delete", key }],
    failure: [],
  });
  return expectReply(reply, "transacted").branch === "then";
}

export const changedMeanwhile = (): Error =>
  new Error("the key was changed a moment ago, and the page now shows that change");
