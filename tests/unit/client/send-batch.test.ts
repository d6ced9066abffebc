/** Checks how the two lanes of writes share a stream that has space for one write at a time. */
import { expect, test } from "bun:test";
import { SendBatch } from "../../../src/client/core/send-batch.ts";

const transport = { routes: { pendingBytesTo: () => 0, routeTo: () => ({ windowBytes: 5000 }) } };
const body = { kind: "write", command: new Uint8Array(5000) };

test("small writes take turns with the large writes that were queued before them", () => {
  const queue = new Set(
    ["large", "large", "large", "small", "small"].map((writeLane) => ({ writeLane, body })),
  );
  const sent = [];
  let isSmallNext = false;
  for (let turn = 0; turn < 5; turn++) {
    const batch = new SendBatch(transport, 1, isSmallNext);
    for (const write of queue) {
      if (!batch.hasSpace({}, write)) continue;
      batch.admit(write);
      queue.delete(write);
      sent.push(write.writeLane);
    }
    isSmallNext = batch.isSmallNext;
  }
  expect(sent).toEqual(["large", "small", "large", "small", "large"]);
});
