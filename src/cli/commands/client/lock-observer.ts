/** `client elect --observe`: prints an election's current leader and every leadership change. */
import { exitCodes, OperatorError } from "../../../base/error.ts";
import { nextRevision } from "../../../base/ids.ts";
import { formatLockName, type LeaderChange } from "../../../client/locks/lock-queue.ts";
import type { LockName } from "../../../operations/lock-keys.ts";
import type { Output } from "../../output/output.ts";
import { type OperationScope, throwIfInterrupted } from "./context.ts";
import { formatOwner, queueEntryJson, readLockQueue } from "./lock-show.ts";
import { readChanges } from "./watch.ts";

/**
 * Prints the election's current leader, then each leadership change as it happens, until a signal
 * arrives.
 */
export async function watchLeader(scope: OperationScope, lock: LockName): Promise<void> {
  const queue = await readLockQueue(scope, lock);
  const { connection, context } = scope;
  const { prefix, first: leader, revision } = queue;
  await printLeader(context.output, lock, { leader, revision });
  for await (const update of readChanges(scope, { prefix, from: nextRevision(revision) })) {
    if (update.kind === "compacted") throw compactedError(lock);
    for (const change of queue.apply(update.events))
      await printLeader(context.output, lock, change);
  }
  throwIfInterrupted(connection);
}

async function printLeader(output: Output, { name }: LockName, { leader, revision }: LeaderChange) {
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
    message: `cannot observe all changes to ${formatLockName(lock)}`,
    reason: "the revisions that contain the next changes have been compacted",
    suggestions: [
      { command: `client ${lock.kind}`, args: [lock.name], options: { observe: true } },
    ],
    exitCode: exitCodes.negative,
    effect: "some leader changes may be missing",
  });
