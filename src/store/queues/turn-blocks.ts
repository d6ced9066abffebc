/**
 * Encodes and decodes the snapshot section that holds each queue's round-robin state (`Turns` in
 * job-index.ts), at feature level 5 and above.
 */
import { array, byteString, struct } from "../../protocol/schema.ts";
import { storeLimits } from "../operations/limits.ts";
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
 * state can change while the snapshot's keys are being written, so this function copies the state
 * immediately.
 */
export function serializeTurns({ queues }: { readonly queues: QueueTable }): Iterator<Uint8Array> {
  const saved = [...queues.byName.values()]
    .flatMap(({ name: queue, index }) => (index === null ? [] : { queue, ...index.turns }))
    .filter(({ dueUntil, lastStarts }) => dueUntil !== "" || lastStarts.some((one) => one.stamp))
    .sort((a, b) => (a.queue < b.queue ? -1 : 1));
  return (function* () {
    for (const turns of saved) {
      const sorted = turns.lastStarts.toSorted((a, b) => (a.group < b.group ? -1 : 1));
      for (let at = 0; at < sorted.length; at += groupsPerBlock)
        yield blockSchema.encode({ ...turns, lastStarts: sorted.slice(at, at + groupsPerBlock) });
    }
  })();
}

export function deserializeTurns(
  { queues }: { readonly queues: QueueTable },
  block: Uint8Array,
): boolean {
  const turns = blockSchema.decode(block);
  if (turns !== null) queues.loadedTurns.push(turns);
  return turns !== null;
}

/**
 * Applies the loaded round-robin state to the queues. Must be called after all keys are loaded.
 * Returns false if the snapshot has state for a queue without groups.
 */
export const restoreTurns = ({ queues }: { readonly queues: QueueTable }): boolean =>
  queues.loadedTurns.splice(0).every((turns) => {
    const index = queues.indexOf(turns.queue);
    index?.restoreTurns(turns);
    return index !== null;
  });
