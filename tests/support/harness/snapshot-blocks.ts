import type { SectionBlock, StateMachine } from "../../../src/machine/state-machine.ts";

/** Takes a snapshot, and returns copies of its blocks. */
export function snapshotBlocks(machine: Pick<StateMachine, "snapshot">): SectionBlock[] {
  const reader = machine.snapshot(1 << 15);
  const blocks: SectionBlock[] = [];
  for (let block = reader.next(); block !== null; block = reader.next())
    if (block.bytes.length > 0) blocks.push({ ...block, bytes: new Uint8Array(block.bytes) });
  reader.end?.();
  return blocks;
}
