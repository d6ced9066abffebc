/**
 * `lock NAME --show`, `elect NAME --show` and `elect NAME --observe`: prints the holder of a lock and
 * the processes that wait for it (docs/cli.md).
 */
import { emptyBytes } from "../../../base/bytes.ts";
import { exitCodes, OperatorError } from "../../../base/error.ts";
import { nextRevision, noRevision, type Revision } from "../../../base/ids.ts";
import {
  formatLockName,
  inQueueOrder,
  isWaiterKey,
  type LockName,
  queuePrefix,
} from "../../../client/lock-queue.ts";
import { type KeyVersion, listAllKeys } from "../../../store/command.ts";
import { bytesJson, formatValue, keyJson } from "../../output/format-values.ts";
import type { Output } from "../../output/output.ts";
import { type OperationScope, throwIfInterrupted } from "./context.ts";
import { readPages } from "./read-commands.ts";
import { readChanges } from "./watch.ts";

export const formatHolder = ({ value, revision }: Pick<KeyVersion, "value" | "revision">): string =>
  `${formatOwner(value)} (token ${revision})`;

/** The text that the owner passed with `--as`. */
const formatOwner = (value: Uint8Array | null): string =>
  value === null || value.length === 0 ? "unnamed" : formatValue(value);

type LockQueueState = {
  /** In queue order: the first entry holds the lock. */
  readonly entries: readonly KeyVersion[];
  /** Revision at which the queue was read. */
  readonly revision: Revision;
};

type LockQuery = {
  readonly lock: LockName;
  /** Number of holders at the same time. */
  readonly limit: number;
  readonly timeoutMs: number;
};

async function readLockQueue(
  scope: OperationScope,
  { lock, timeoutMs }: LockQuery,
): Promise<LockQueueState> {
  const prefix = queuePrefix(lock);
  const operation = { ...listAllKeys, prefix, includeValues: true };
  const entries: KeyVersion[] = [];
  let revision = noRevision;
  for await (const page of readPages(scope, { operation, timeoutMs })) {
    for (const item of page.items) if (isWaiterKey(prefix, item.key)) entries.push(item);
    revision = page.revision ?? revision;
  }
  return { entries: inQueueOrder(entries), revision };
}

/** Fails with exit code 1 if the lock is not held. */
export async function printLockQueue(scope: OperationScope, query: LockQuery): Promise<void> {
  const queue = await readLockQueue(scope, query);
  const { lock, limit } = query;
  const holders = queue.entries.slice(0, limit);
  const waiting = queue.entries.slice(limit);
  const [holder] = holders;
  if (holder === undefined) throw notHeldError(query);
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

const queueEntryJson = ({ key, revision, lease, value }: KeyVersion) => ({
  token: revision,
  lease,
  owner: bytesJson(value ?? emptyBytes),
  key: keyJson(key),
});

/** `client lock build --limit 3 --show`. */
export const suggestLockCommand = (
  { lock, limit }: Pick<LockQuery, "lock" | "limit">,
  ...flags: readonly string[]
) => ({
  command: `client ${lock.kind === "elect" ? "elect" : "lock"}`,
  args: [lock.name],
  flags: [...(lock.kind === "semaphore" ? ["--limit", `${limit}`] : []), ...flags],
});

const notHeldError = (query: LockQuery): OperatorError => {
  const { lock } = query;
  return new OperatorError({
    code: "not-held",
    message:
      lock.kind === "elect"
        ? `election ${JSON.stringify(lock.name)} has no leader`
        : `${formatLockName(lock)} is not held`,
    reason: "no process holds it or waits for it",
    suggestions: [suggestLockCommand(query, ...(lock.kind === "elect" ? [] : ["--", "COMMAND"]))],
    exitCode: exitCodes.negative,
    effect: "nothing to show",
  });
};

/** Prints the leader, and every change of the leader in order, until a signal arrives. */
export async function watchLeader(scope: OperationScope, query: LockQuery): Promise<void> {
  const queue = await readLockQueue(scope, query);
  const { connection, context } = scope;
  const { lock, timeoutMs } = query;
  const prefix = queuePrefix(lock);
  const entries = new Map(queue.entries.map((item) => [item.key, item]));
  let leader = queue.entries[0];
  await printLeader(context.output, lock, { leader, revision: queue.revision });
  const watch = { prefix, from: nextRevision(queue.revision), timeoutMs };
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
