/**
 * Answers a passed read from the store's history, if its marker read (marker-read.ts) has not. Each
 * key is read at the marker's revision. The read fails if that revision has been compacted.
 */
import { addMs, type Millis, type Revision } from "../../base/ids.ts";
import { getOperation, type TxnOperationReply } from "../../operations/command.ts";
import { type Call, createCall, type OnEnded } from "../call.ts";
import type { RequestResult } from "../request.ts";
import { backlogLimits } from "./backlog.ts";
import { keysOf } from "./marker.ts";

type Options = {
  readonly marker: Call;
  readonly revision: Revision;
  readonly now: Millis;
  readonly submit: (get: Call, onEnded: OnEnded) => void;
  /** Called with the result of the read. If it has failed, further calls may follow. */
  readonly onResult: (result: RequestResult) => void;
};

const overwritten: RequestResult = {
  kind: "rejected",
  reason: { kind: "overwritten" },
  requestId: null,
  nodes: [],
};

export function readAtRevision(read: Call, options: Options): void {
  const { marker, revision, now, submit, onResult } = options;
  const pin = read.pin ?? {};
  pin.store ??= marker.store ?? undefined;
  const isFixed = read.timeout !== "default";
  const deadline = isFixed ? read.deadline : addMs(now, backlogLimits.defaultTimeoutMs);
  const keys = keysOf(read);
  const replies = new Array<TxnOperationReply>(keys.length);
  let missingCount = keys.length;
  for (const [at, key] of keys.entries()) {
    const get = createCall(getOperation(key, revision), deadline, { pin });
    get.timeout = isFixed ? "fixed" : "default";
    submit(get, (result) => {
      if (result.kind !== "committed") return onResult(result);
      const { reply } = result;
      if (reply.kind !== "found" && reply.kind !== "absent") return onResult(overwritten);
      if (read.operation.kind === "get") return onResult(result);
      // The steps of a transaction do not report when their keys were changed.
      replies[at] = reply.kind === "found" ? { ...reply, changedAt: undefined } : reply;
      missingCount -= 1;
      if (missingCount > 0) return;
      onResult({ ...result, reply: { kind: "transacted", revision, branch: "then", replies } });
    });
  }
}
