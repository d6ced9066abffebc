/**
 * Adapts a command's cluster connection so that it can be the source of an export or backup, or the
 * destination of an import or restore.
 */
import type { DestinationOptions } from "../../../backup/destination.ts";
import { BackupSource, type CopyProgress } from "../../../backup/source.ts";
import { unreachable } from "../../../base/assert.ts";
import { formatBytes } from "../../../base/byte-size.ts";
import type { ReadConsistency } from "../../../client/request.ts";
import { flag } from "../../args/flag-values.ts";
import { createProgress, formatShare } from "../../output/progress.ts";
import { type OperationScope, throwIfInterrupted } from "./context.ts";
import { replyError } from "./request-errors.ts";
import { execute } from "./run-operation.ts";

/** The flags with which the user accepts that an import or a restore leaves something out. */
export const consentArgs = {
  "skip-existing-queues": flag(
    "Leave out the saved jobs of queues that exist in the store, instead of failing",
  ),
  "without-auth": flag(
    "Write the keys even if etcd authentication or the saved users would be missing afterward",
  ),
} as const;

export function sourceOf(
  scope: OperationScope,
  consistency: ReadConsistency = "linearizable",
): BackupSource {
  const progress = createProgress(scope.context.messages);
  const throwIfAborted = (): void => throwIfInterrupted(scope.connection);
  return new BackupSource({
    read: async (operation) => {
      throwIfAborted();
      return (await execute(scope, { operation, consistency, needsWholeStore: true })).reply;
    },
    nodes: scope.connection.nodes,
    timeoutMs: scope.timeoutMs,
    throwIfAborted,
    onProgress: (state) => progress(() => formatProgress(state)),
  });
}

/**
 * Returns the options for writing to the command's cluster. `name` identifies the operation in
 * messages, for example "the import".
 */
export const destinationOf = (scope: OperationScope, name: string): DestinationOptions => ({
  connection: scope.connection.cluster,
  nodes: scope.connection.nodes,
  timeoutMs: scope.timeoutMs,
  throwIfAborted: () => throwIfInterrupted(scope.connection),
  wording: {
    async send(request, timeoutMs) {
      throwIfInterrupted(scope.connection);
      return (await execute({ ...scope, timeoutMs }, { ...request, name })).reply;
    },
    errorOf: (operation, reply) => replyError({ name, operation, ...scope }, null, reply),
  },
});

function formatProgress(progress: CopyProgress): string {
  switch (progress.kind) {
    case "listing":
      return `${formatBytes(progress.bytes)} of keys and values read`;
    case "waiting":
      return `the revision was compacted by later writes; waiting for a snapshot from node ${progress.node}`;
    case "fetching":
      return `${formatShare(progress.bytes, progress.totalBytes)} of the snapshot read`;
    default:
      return unreachable(progress);
  }
}
