/**
 * Implements `--show` for `client lock` and `client elect`, which prints the lock holders and the
 * waiting processes.
 */

import { bytesJson, emptyBytes, keyJson } from "../../../base/bytes.ts";
import type { CommandOptions, SuggestedCommand } from "../../../base/command-line.ts";
import { exitCodes, OperatorError } from "../../../base/error.ts";
import {
  formatLockName,
  LockQueue,
  listQueueOperation,
  queuePrefix,
} from "../../../client/locks/lock-queue.ts";
import type { ListedReply } from "../../../client/pages.ts";
import { joinPages, readPages } from "../../../connection/pages.ts";
import type { KeyVersion, ListOperation } from "../../../operations/command.ts";
import type { LockName } from "../../../operations/lock-keys.ts";
import { formatValue } from "../../output/format-values.ts";
import type { OperationScope } from "./context.ts";
import { readResult } from "./run-operation.ts";

type ShownLock = { readonly lock: LockName; readonly limit: number };

export const formatHolder = ({ value, revision }: Pick<KeyVersion, "value" | "revision">): string =>
  `${formatOwner(value)} (token ${revision})`;

/** Formats the name of a lock holder or waiter, as set with `--as`. */
export const formatOwner = (value: Uint8Array | null): string =>
  value === null || value.length === 0 ? "unnamed" : formatValue(value);

export async function readLockQueue(scope: OperationScope, lock: LockName): Promise<LockQueue> {
  const prefix = queuePrefix(lock);
  const read = (operation: ListOperation): Promise<ListedReply> => readResult(scope, { operation });
  return new LockQueue(prefix, await joinPages(readPages(read, listQueueOperation(prefix))));
}

/** Prints a lock's holders and waiters. Fails with exit code 1 if the lock is not held. */
export async function printLockQueue(scope: OperationScope, options: ShownLock): Promise<void> {
  const { lock, limit } = options;
  const queue = await readLockQueue(scope, lock);
  const holders = queue.entries().slice(0, limit);
  const waiting = queue.entries().slice(limit);
  const [holder] = holders;
  if (holder === undefined) throw notHeldError(options);
  const role = lock.kind === "elect" ? "leads" : "holds";
  const format = ({ revision, value }: KeyVersion, state: string): string =>
    `${revision}  ${state}  ${formatOwner(value)}`;
  await scope.context.output.print({
    text: () =>
      [
        ...holders.map((entry) => format(entry, role)),
        ...waiting.map((entry) => format(entry, "waits")),
      ].join("\n"),
    json: () => ({
      ok: true,
      name: lock.name,
      ...(lock.kind === "semaphore"
        ? { holders: holders.map(queueEntryJson) }
        : { holder: queueEntryJson(holder) }),
      waiting: waiting.map(queueEntryJson),
      revision: queue.revision,
    }),
  });
}

export const queueEntryJson = ({ key, revision, lease, value }: KeyVersion) => ({
  token: revision,
  lease,
  owner: bytesJson(value ?? emptyBytes),
  key: keyJson(key),
});

/** Builds a suggested command line for a lock, such as `client lock build --limit 3 --show`. */
export const suggestLockCommand = (
  { lock, limit }: ShownLock,
  options: CommandOptions,
): SuggestedCommand => ({
  command: `client ${lock.kind === "elect" ? "elect" : "lock"}`,
  args: [lock.name],
  options: { ...(lock.kind === "semaphore" && { limit: `${limit}` }), ...options },
});

const notHeldError = (options: ShownLock): OperatorError => {
  const { lock } = options;
  return new OperatorError({
    code: "not-held",
    message:
      lock.kind === "elect"
        ? `election ${JSON.stringify(lock.name)} has no leader`
        : `${formatLockName(lock)} is not held`,
    reason: "no process is holding it or waiting for it",
    suggestions: [suggestLockCommand(options, lock.kind === "elect" ? {} : { "": "COMMAND" })],
    exitCode: exitCodes.negative,
    effect: "nothing to show",
  });
};
