/** The jump (jump.ts) of a recovered cluster. It is written into the log, so no client can see the store before it. */
import { must } from "../base/assert.ts";
import { addToIndex } from "../base/ids.ts";
import { latestLevel } from "../machine/feature-level.ts";
import type { Entry } from "../raft/types.ts";
import { decodeCommand, encodeCommand } from "./encoding.ts";
import { chooseJump } from "./jump.ts";
import { viewPlainPut } from "./plain-put.ts";

/** Returns the entries to append to `entries`: the feature level that has the jump, a session, and the jump. */
export function recoveryJumpEntries(
  entries: readonly Entry[],
  { snapshotRevision, unixMs }: { readonly snapshotRevision: number; readonly unixMs: number },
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
  return [
    { index: addToIndex(index, 1), term, time, kind: "level", body: latestLevel },
    { index: session, term, time, kind: "command", body: register },
    { index: addToIndex(index, 3), term, time, kind: "command", body: jump },
  ];
}

/** 0 if the entry is no jump. */
function jumpTarget(entry: Entry): number {
  if (entry.kind !== "command" || viewPlainPut(entry.body) !== null) return 0;
  const command = decodeCommand(entry.body);
  if (command?.kind !== "request" || command.operation.kind !== "jump") return 0;
  return command.operation.revision;
}
