/**
 * Encodes and decodes the snapshot section that holds each queue's round-robin state (`Turns` in
 * job-index.ts), at feature level 5 and above.
 */

import { storeLimits } from "../../operations/limits.ts";
import { array, byteString, struct } from "../../protocol/schema.ts";
import type { QueueTable } from "./queue-table.ts";

const name = byteString(storeLimits.keyBytesMax);
const stamp = name.where((text) => /^([0-9a-f]{12}-[0-9a-f]{12}-[0-9a-f]{4})?$/.test(text));
const blockSchema = struct({
  queue: name,
  dueUntil: name,
  lastStarts: array(struct({ group: name, stamp }), Number.POSITIVE_INFINITY),
});

const groupsPerBlock = 500;

/**
 * Returns the snapshot blocks for the round-robin state, with queues and groups sorted by name. The
 * state can change while the snapshot's keys are being written, so this function encodes the state
 * immediately.
 */
export function serializeTurns({ queues }: { readonly queues: QueueTable }): Iterator<Uint8Array> {
  const blocks: Uint8Array[] = [];
  for (const { name: queue, index } of queues.byName.inOrder(({ hasTurns }) => hasTurns)) {
    const { dueUntil, lastStarts: all } = index!.turns;
    const lastStarts: { group: string; stamp: string }[] = [];
    let hasState = dueUntil !== "";
    for (const start of all) {
      hasState ||= start.stamp !== "";
      if (lastStarts.push(start) === groupsPerBlock)
        blocks.push(blockSchema.encode({ queue, dueUntil, lastStarts: lastStarts.splice(0) }));
    }
    if (hasState && lastStarts.length > 0)
      blocks.push(blockSchema.encode({ queue, dueUntil, lastStarts }));
  }
  return blocks.values();
}

export function deserializeTurns(
  { queues }: { readonly queues: QueueTable },
  block: Uint8Array,
): boolean {
  queues.loadedTurns.push(new Uint8Array(block));
  return blockSchema.decode(block) !== null;
}

/**
 * Applies the loaded round-robin state to the queues. Must be called after all keys are loaded.
 * Returns false if the snapshot has state for a queue without groups.
 */
export const restoreTurns = ({ queues }: { readonly queues: QueueTable }): boolean =>
  queues.loadedTurns.splice(0).every((block) => {
    const turns = blockSchema.decode(block)!;
    const index = queues.indexOf(turns.queue);
    index?.restoreTurns(turns);
    return index !== null;
  });
