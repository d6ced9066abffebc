/** The jump (jump.ts) of a recovered cluster. It is written into the log, so no client can see the store before it. */

import { must } from "../base/assert.ts";
import { addToIndex } from "../base/ids.ts";
import { latestLevel } from "../machine/feature-level.ts";
import type { Entry } from "../raft/types.ts";
import { chooseJump } from "./jump.ts";
import { hasAuthor } from "./operations/authored.ts";
import type { Operation } from "./operations/command.ts";
import { decodeCommand, encodeCommand } from "./operations/encoding.ts";
import { viewPlainPut } from "./plain-put.ts";

type Recovery = {
  readonly snapshotRevision: number;
  readonly snapshotHasKeys?: boolean;
  readonly unixMs: number;
};

/**
 * Returns the entries to append to `entries`: the feature level that has the jump, a session, and the jump. If the cluster has had
 * named keys, a last one revokes them all: the entries that were lost may have revoked any of them.
 */
export function recoveryJumpEntries(
  entries: readonly Entry[],
  { snapshotRevision, snapshotHasKeys = false, unixMs }: Recovery,
): readonly Entry[] {
  const { index, term, time } = must(entries.at(-1), "a recovered log ends with its members");
  const highest = entries.reduce(
    (max, entry) => Math.max(max, jumpTarget(entry)),
    snapshotRevision,
  );
  // Lease ids follow the log index, and each entry can have added a revision.
  const knownRevision = Math.max(index, highest + entries.length);
  const operation = { ...chooseJump({ unixMs, knownRevision }), compactsAlways: true };
  const session = addToIndex(index, 2);
  const register = encodeCommand({ kind: "register", nonce: 0 });
  const jump = encodeCommand({ kind: "request", session, sequence: 1, acknowledged: 1, operation });
  const revocation = encodeCommand({
    kind: "request",
    ...{ session, sequence: 2, acknowledged: 1 },
    operation: { kind: "access", change: { kind: "revoke-all-keys" } },
  });
  const last: Entry = {
    index: addToIndex(index, 4),
    term,
    time,
    kind: "command",
    body: revocation,
  };
  return [
    { index: addToIndex(index, 1), term, time, kind: "level", body: latestLevel },
    { index: session, term, time, kind: "command", body: register },
    { index: addToIndex(index, 3), term, time, kind: "command", body: jump },
    ...(snapshotHasKeys || entries.some(createsKey) ? [last] : []),
  ];
}

/** Whether the last of the entries from `recoveryJumpEntries` revokes the named keys. */
export const revokesKeys = (entries: readonly Entry[]): boolean =>
  entries.slice(-1).some((entry) => operationIn(entry)?.kind === "access");

/** Only those of role keys, and no plain put. */
function operationIn(entry: Entry): Operation | null {
  if (entry.kind !== "command" || hasAuthor(entry.body) || viewPlainPut(entry.body) !== null)
    return null;
  const command = decodeCommand(entry.body);
  return command?.kind === "request" ? command.operation : null;
}

function createsKey(entry: Entry): boolean {
  const operation = operationIn(entry);
  return operation?.kind === "access" && operation.change.kind === "create-key";
}

/** 0 if the entry is no jump. */
function jumpTarget(entry: Entry): number {
  const operation = operationIn(entry);
  return operation?.kind === "jump" ? operation.revision : 0;
}
