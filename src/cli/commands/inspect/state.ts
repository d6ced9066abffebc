/**
 * `inspect --at`: prints the store's state after a given entry. The state consists of the keys in
 * byte order, the sessions and the leases. The output contains nothing node-specific, so the states
 * of two nodes can be compared with `diff`. The text format is an s-expression with one item per
 * line.
 */

import { bytesJson, keyJson } from "../../../base/bytes.ts";
import { exitCodes } from "../../../base/error.ts";
import { formatHash } from "../../../base/ids.ts";
import { formatJson } from "../../../base/safe-message.ts";
import { formatSexp } from "../../../base/sexpr.ts";
import type { Session } from "../../../machine/sessions.ts";
import type { Reply } from "../../../operations/command.ts";
import { noLease } from "../../../operations/command.ts";
import { replyToSexp } from "../../../operations/sexpr.ts";
import type { Lease } from "../../../store/leases/leases.ts";
import type { Store } from "../../../store/store.ts";
import type { CommandContext, CommandExit } from "../../command.ts";
import { escapeControl, jsonToSexp } from "../../output/format-values.ts";
import { noColors } from "../../output/output.ts";
import { formatForStdout, type StdoutOptions } from "../../output/sexpr-printer.ts";
import { missingStartError, noSuchEntryError, unreadableCommandError } from "./errors.ts";
import type { LogFiles } from "./log-files.ts";
import { finalEntries, type LogScan, loadMatchingSnapshot, Replay, scanLog } from "./log-reader.ts";

export type StateOptions = {
  readonly index: number | "last";
  /** If set, only this key is printed, and the command exits with 1 if it does not exist. */
  readonly key: string | null;
};

export async function showState(
  log: LogFiles,
  { index, key }: StateOptions,
  context: CommandContext,
): Promise<CommandExit> {
  const scan = scanLog(log);
  const replay = replayUntil(scan, index);
  if (replay.applied > scan.commitIndex) {
    await context.messages.printLine(
      `entry ${replay.applied} may still be replaced: ` +
        `the commit index of ${escapeControl(log.path)} is ${scan.commitIndex}`,
    );
  }
  return printState(context, replay, key);
}

function replayUntil(scan: LogScan, wanted: StateOptions["index"]): Replay {
  const index = wanted === "last" ? Number.POSITIVE_INFINITY : wanted;
  const { path } = scan.log;
  const snapshot = loadMatchingSnapshot(scan);
  const canUseSnapshot = snapshot !== null && snapshot.header.last.index <= index;
  if (!canUseSnapshot && scan.indexBefore > 0)
    throw missingStartError(path, snapshot?.header.last.index ?? scan.indexBefore + 1);
  const replay = new Replay(canUseSnapshot ? snapshot : null, scan.format);
  for (const { entry, record } of finalEntries(scan)) {
    if (replay.applied >= index) break;
    const { kind } = replay.apply(entry, record);
    if (kind === "gap") throw missingStartError(path, entry.index);
    if (kind === "unreadable") throw unreadableCommandError(path, entry.index);
  }
  if (replay.applied === index || (wanted === "last" && scan.error === null)) return replay;
  throw scan.error ?? noSuchEntryError({ path, index, last: replay.applied });
}

/**
 * Prints the state of a replayed store. Items are written one at a time because the full output
 * could exceed the maximum string length.
 */
export async function printState(
  context: CommandContext,
  { store, applied, term, time }: Replay,
  key: string | null,
): Promise<CommandExit> {
  const { output } = context;
  const isJson = output.format === "json";
  const format = (value: object, options: StdoutOptions): string =>
    isJson ? formatJson(value) : formatForStdout(jsonToSexp(value), context, options);
  const [sectionIndent, itemIndent] = output.format === "text" ? ["\n  ", "\n    "] : [" ", " "];
  const { revision, contentHash } = store.keys;
  const head = { index: applied, revision, term, time, hash: formatHash(contentHash) };
  await output.write(format(head, { colors: noColors }).slice(0, -1));
  for (const [name, items] of sectionsOf(store, key)) {
    await output.write(isJson ? `,"${name}":[` : `${sectionIndent}(${name}`);
    let separator = isJson ? "" : itemIndent;
    for (const item of items) {
      await output.write(separator + format(item, { column: 4, trailing: 2 }));
      if (isJson) separator = ",";
    }
    await output.write(isJson ? "]" : ")");
  }
  await output.write(isJson ? "}\n" : ")\n");
  return key === null || store.keys.has(key) ? exitCodes.ok : exitCodes.negative;
}

function* sectionsOf(
  store: Store,
  key: string | null,
): Generator<readonly [name: string, items: Iterable<object>]> {
  yield ["keys", keyItems(store, key)];
  if (key !== null) return;
  yield ["sessions", store.sessions.byId.values().map(sessionJson)];
  yield ["leases", leaseItems(store)];
}

function* leaseItems({ leases: { byId, ttls }, keys }: Store): Generator<object> {
  yield* byId.values().map(leaseJson);
  for (let id = ttls.after(noLease); id !== null; id = ttls.after(id)) {
    const { ttlMs } = ttls.get(id)!;
    const expiresAt = new Date(keys.expiryOf(id)!).toISOString();
    yield { id, origin: "put", ttlMs, expiresAt, keys: [...ttls.keysOf(id)].sort().map(keyJson) };
  }
}

function* keyItems(store: Store, selected: string | null): Generator<object> {
  for (const key of selected === null ? store.keys.keysFrom("") : [selected]) {
    const stored = store.keys.peek(key);
    if (stored === undefined) continue;
    yield { key: keyJson(key), revision: stored.revision, value: bytesJson(stored.value) };
  }
}

const leaseJson = ({ id, origin, ttlMs, deadline, keys }: Lease): object => ({
  id,
  origin,
  ttlMs,
  deadline,
  keys: [...keys].sort().map(keyJson),
});

const sessionJson = ({ id, lastUsed, acknowledged, replies }: Session<Reply>): object => ({
  id,
  lastUsed,
  acknowledged,
  replies: replies
    .entries()
    .map(([sequence, reply]) => ({ sequence, reply: formatSexp(replyToSexp(reply)) })),
});
