/**
 * Builds the log entries that give a recovered store its new ID and revision jump
 * (revision-jump.ts). Recovery writes these entries directly into the log, so no client can see the
 * store before the entries are applied.
 */

import { must } from "../base/assert.ts";
import { addToIndex, type FeatureLevel, featureLevel } from "../base/ids.ts";
import type { Random } from "../base/random.ts";
import { firstLevel, previousReleaseLevel } from "../machine/feature-level.ts";
import { hasAuthor } from "../operations/author-header.ts";
import type { Operation, StoreCommand } from "../operations/command.ts";
import { decodeCommand, encodeCommand } from "../operations/encoding.ts";
import { storeLimits } from "../operations/limits.ts";
import { viewPlainPut } from "../operations/plain-put.ts";
import { chooseJump, randomStoreId } from "../operations/revision-jump.ts";
import type { Entry } from "../raft/types.ts";
import { highestSafeLevel } from "./caches/reserved-prefix.ts";
import { createKeyspace, type Keyspace } from "./keys/keyspace.ts";

type Recovery = {
  readonly snapshotRevision: number;
  /** The value of `Leases.idOffset` in the snapshot. */
  readonly snapshotLeaseOffset?: number;
  readonly snapshotHasKeys?: boolean;
  /** The keys in the snapshot, if there is one. */
  readonly snapshot?: Keyspace | undefined;
  readonly unixMs: number;
  readonly random: Random;
};

/**
 * Returns the entries to append to a recovered log. They set the feature level, assign a new store
 * ID, register a session, and jump to a higher revision.
 *
 * If the cluster has ever had named keys, a final entry revokes them all. The lost log entries may
 * have contained revocations, and there is no way to tell which keys were affected.
 */
export function recoveryJumpEntries(
  entries: readonly Entry[],
  recovery: Recovery,
): readonly Entry[] {
  const {
    snapshotRevision,
    snapshotLeaseOffset = 0,
    snapshotHasKeys = false,
    unixMs,
    random,
  } = recovery;
  const { index, term, time } = must(entries.at(-1), "a recovered log ends with its members");
  const highest = entries.reduce(
    (max, entry) => Math.max(max, jumpTarget(entry)),
    snapshotRevision,
  );
  // `knownRevision` must be an upper bound for both lease IDs and revisions. Lease IDs are derived
  // from the log index, so the first argument of `Math.max` bounds the lease IDs. The second
  // argument bounds the revisions by assuming that every entry raised the revision by one.
  const knownRevision = Math.max(snapshotLeaseOffset + index, highest + entries.length);
  const jump = { ...chooseJump({ unixMs, knownRevision }), compactsAlways: true };
  const id = randomStoreId(random);
  const session = id + addToIndex(index, 3);
  const operations: Operation[] = [jump];
  if (snapshotHasKeys || entries.some(createsKey))
    operations.push({ kind: "access", change: { kind: "revoke-all-keys" } });
  const commands: readonly StoreCommand[] = [
    { kind: "store-id", id, leasesAbove: jump.revision, isRecovery: true },
    { kind: "register", nonce: 0 },
    ...operations.map(
      (operation, at) =>
        ({ kind: "request", session, sequence: at + 1, acknowledged: 1, operation }) as const,
    ),
  ];
  return [
    {
      index: addToIndex(index, 1),
      term,
      time,
      kind: "level",
      body: recoveredLevel(entries, recovery),
    },
    ...commands.map(
      (command, at): Entry => ({
        index: addToIndex(index, 2 + at),
        term,
        time,
        kind: "command",
        body: encodeCommand(command),
      }),
    ),
  ];
}

/**
 * Returns the level that the cluster would reach by itself, or its own level if that is higher. A
 * recovery thus does not prevent a rollback to the previous release.
 */
function recoveredLevel(entries: readonly Entry[], { snapshot }: Recovery): FeatureLevel {
  const levels = entries.flatMap((entry) => (entry.kind === "level" ? [entry.body] : []));
  const commands = entries.flatMap((entry) => (entry.kind === "command" ? [entry.body] : []));
  const safe = highestSafeLevel(snapshot ?? createKeyspace(storeLimits), commands);
  const own = Math.max(snapshot?.level ?? firstLevel, ...levels);
  return featureLevel(Math.max(own, Math.min(safe, previousReleaseLevel)));
}

/**
 * Returns true if the last of `entries` revokes all named keys. `entries` must come from
 * `recoveryJumpEntries`.
 */
export const revokesKeys = (entries: readonly Entry[]): boolean =>
  entries.slice(-1).some((entry) => operationIn(entry)?.kind === "access");

/**
 * Decodes the command in a log entry. Returns null for other entries, for plain puts, and for
 * commands with an author.
 */
const commandIn = (entry: Entry): StoreCommand | null =>
  entry.kind !== "command" || hasAuthor(entry.body) || viewPlainPut(entry.body) !== null
    ? null
    : decodeCommand(entry.body);

function operationIn(entry: Entry): Operation | null {
  const command = commandIn(entry);
  return command?.kind === "request" ? command.operation : null;
}

function createsKey(entry: Entry): boolean {
  const operation = operationIn(entry);
  return operation?.kind === "access" && operation.change.kind === "create-key";
}

/**
 * If the entry makes revisions or lease IDs jump ahead, returns the value that they jump to.
 * Otherwise, returns 0.
 */
function jumpTarget(entry: Entry): number {
  const command = commandIn(entry);
  if (command?.kind !== "request") return command?.kind === "store-id" ? command.leasesAbove : 0;
  const { operation } = command;
  if (operation.kind === "restore-begin") return operation.successor?.revision ?? 0;
  return operation.kind === "jump" ? operation.revision : 0;
}
