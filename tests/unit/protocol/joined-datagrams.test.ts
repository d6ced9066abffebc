/**
 * Tests the merging of adjacent bursts into one buffer. Merging must save system calls without
 * changing the datagrams that the kernel splits the buffer into.
 */
import { expect, test } from "bun:test";
import { segmentLimits } from "../../../src/base/network.ts";
import { addSegments } from "../../../src/protocol/joined-datagrams.ts";
import { fc } from "../../support/harness/properties.ts";

const addresses = [1, 2].map((port) => ({ host: "127.0.0.1", port }));
const memories = [new ArrayBuffer(1 << 20), new ArrayBuffer(1 << 20)];

const datagramsOf = ({ to, bytes, segmentBytes }) =>
  Array.from({ length: Math.ceil(bytes.length / segmentBytes) }, (_, at) => [
    ...[to.port, memories.indexOf(bytes.buffer), bytes.byteOffset + at * segmentBytes],
    Math.min(segmentBytes, bytes.length - at * segmentBytes),
  ]);

function send(
  sizes: readonly {
    to: number;
    memory: number;
    gap: number;
    segmentBytes: number;
    length: number;
  }[],
) {
  let offset = 0;
  const bursts = sizes.map(({ to, memory, gap, segmentBytes, length }) => {
    offset += gap + length;
    return {
      to: addresses[to],
      bytes: new Uint8Array(memories[memory], offset - length, length),
      segmentBytes,
    };
  });
  const outgoing = [];
  for (const burst of bursts) addSegments(outgoing, burst);
  return { bursts, outgoing };
}

const rarely = fc.constantFrom(0, 0, 0, 0, 1);

test("merging bursts does not change the datagrams that are sent", async () => {
  const burst = fc.record({
    ...{ to: rarely, memory: rarely, gap: rarely },
    ...{ segmentBytes: fc.constantFrom(4, 4, 4, 6), length: fc.constantFrom(12, 12, 24, 5) },
  });
  await fc.assert(
    fc.property(fc.array(burst, { maxLength: 8 }), (sizes) => {
      const { bursts, outgoing } = send(sizes);
      expect(outgoing.flatMap(datagramsOf)).toEqual(bursts.flatMap(datagramsOf));
    }),
    { seed: 1, numRuns: 300 },
  );
});

test.each([
  ["datagrams", 10, segmentLimits.countMax],
  ["bytes", 4000, Math.floor(segmentLimits.bytesMax / 4000)],
])(
  "adjacent bursts are merged until a buffer holds the maximum number of %s",
  (_, segmentBytes, count) => {
    const one = { to: 0, memory: 0, gap: 0, segmentBytes, length: segmentBytes };
    const { outgoing } = send(Array(3 * count + 1).fill(one));
    expect(outgoing.map(({ bytes }) => bytes.length / segmentBytes)).toEqual([
      count,
      count,
      count,
      1,
    ]);
  },
);
