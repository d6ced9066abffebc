/** `client elect --observe`: prints the leader and every change of it. */
import { exitCodes, OperatorError } from "../../../base/error.ts";
import { nextRevision, type Revision } from "../../../base/ids.ts";
import {
  formatLockName,
  inQueueOrder,
  isWaiterKey,
  type LockName,
  queuePrefix,
} from "../../../client/lock-queue.ts";
import type { KeyVersion } from "../../../store/command.ts";
import type { Output } from "../../output/output.ts";
import { type OperationScope, throwIfInterrupted } from "./context.ts";
import { formatOwner, queueEntryJson, readLockQueue } from "./lock-show.ts";
import { readChanges } from "./watch.ts";

/** Prints the leader, and every change of the leader in order, until a signal arrives. */
export async function watchLeader(scope: OperationScope, lock: LockName): Promise<void> {
  const queue = await readLockQueue(scope, lock);
  const { connection, context } = scope;
  const prefix = queuePrefix(lock);
  const entries = new Map(queue.entries.map((item) => [item.key, item]));
  let leader = queue.entries[0];
  await printLeader(context.output, lock, { leader, revision: queue.revision });
  const watch = { prefix, from: nextRevision(queue.revision) };
  for await (const update of readChanges(scope, watch)) {
    if (update.kind === "compacted") throw compactedError(lock);
    for (const event of update.events) {
      if (!isWaiterKey(prefix, event.key)) continue;
      if (event.value === null) entries.delete(event.key);
      else entries.set(event.key, event);
      const [first] = inQueueOrder(entries.values());
      if (first?.revision === leader?.revision) continue;
      leader = first;
      await printLeader(context.output, lock, { leader, revision: event.revision });
    }
  }
  throwIfInterrupted(connection);
}

type LeaderState = { readonly leader: KeyVersion | undefined; readonly revision: Revision };

async function printLeader(output: Output, { name }: LockName, { leader, revision }: LeaderState) {
  await output.print({
    text: () =>
      leader === undefined
        ? `${revision}  no leader`
        : `${revision}  leads  ${formatOwner(leader.value)}  (token ${leader.revision})`,
    json: () => ({ revision, name, leader: leader === undefined ? null : queueEntryJson(leader) }),
  });
  await output.flush();
}

const compactedError = (lock: LockName): OperatorError =>
  new OperatorError({
    code: "compacted",
    message: `cannot observe all changes of ${formatLockName(lock)}`,
    reason: "the revisions with the next changes were compacted",
    suggestions: [{ command: `client ${lock.kind}`, args: [lock.name], flags: ["--observe"] }],
    exitCode: exitCodes.negative,
    effect: "some changes of the leader may be missing",
  });
