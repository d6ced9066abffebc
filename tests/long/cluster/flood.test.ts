/**
 * Sends random, replayed and mutated datagrams to every node of a cluster under load. No node may
 * crash, the term must not change, and every read must return the right value.
 */

import { afterAll, beforeAll, expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { type Random, seededRandom } from "../../../src/base/random.ts";
import { getOperation, putOperation } from "../../../src/operations/command.ts";
import { systemClock, systemRandom } from "../../../src/platform/system.ts";
import { openUdpSocket } from "../../../src/platform/udp-socket.ts";
import { SecureChannels } from "../../../src/protocol/secure-channels.ts";
import { statusRequestSchema } from "../../../src/protocol/status-messages.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  isSoak,
  keyOf,
  RealCluster,
  request,
} from "../../support/harness/real-cluster.ts";

const datagramsEach = isSoak ? 100_000 : 10_000;
const burst = 50;

let cluster: RealCluster;

beforeAll(async () => {
  await buildExecutable();
  cluster = await RealCluster.up({ size: 3, basePort: await freePorts(), flags: ["--http=off"] });
});

afterAll(() => cluster?.destroy());

/** Records the handshake and request datagrams that a client with a valid key sends. */
async function recordedDatagrams(): Promise<readonly Uint8Array[]> {
  const recorded: Uint8Array[] = [];
  const to = { host: "127.0.0.1", port: cluster.basePort };
  const channel = new SecureChannels({
    ...{ me: { cluster: 0, node: 0, incarnation: 5 }, keys: cluster.keys, random: systemRandom() },
    streams: { sizes: { base: 1200, max: 1200 }, acceptsSegments: false },
    transmit: (datagrams) => {
      recorded.push(...datagrams.map(({ bytes }) => bytes.slice()));
      socket.send(datagrams);
    },
  });
  let answers = 0;
  const socket = await openUdpSocket(
    { host: "127.0.0.1", port: 0 },
    {
      onDatagram: (from, bytes) => {
        answers += channel.receive(systemClock.now(), from, bytes).length;
      },
    },
  );
  await eventually("the node answers 20 requests", () => {
    const body = statusRequestSchema.encode({ id: 1 });
    channel.send(systemClock.now(), [{ to, receiver: 0, kind: "status-request", body }]);
    return answers >= 20 ? true : null;
  });
  socket.close();
  return recorded;
}

/**
 * Returns a copy of a recorded datagram with zero to four bytes changed. One copy in ten is also
 * truncated.
 */
function mutated(originals: readonly Uint8Array[], random: Random): Uint8Array {
  const original = originals[random.below(originals.length)]!;
  let bytes = new Uint8Array(original);
  for (let changes = random.below(5); changes > 0; changes--) {
    bytes[random.below(bytes.length)] = random.below(256);
  }
  if (random.below(10) === 0) bytes = bytes.slice(0, random.below(bytes.length));
  return bytes;
}

function randomBytes(random: Random): Uint8Array {
  const bytes = new Uint8Array(random.below(200));
  for (let offset = 0; offset < bytes.length; offset++) bytes[offset] = random.below(256);
  return bytes;
}

test(`the cluster survives ${datagramsEach} random and ${datagramsEach} recorded or mutated datagrams per node`, async () => {
  const random = seededRandom(4711);
  const client = await cluster.client();
  const before = await cluster.completeStatus();
  const attacker = await openUdpSocket({ host: "127.0.0.1", port: 0 }, { onDatagram: () => {} });
  const key = keyOf("loaded");
  let acknowledged = 0;
  let isAttacking = true;
  const load = (async () => {
    while (isAttacking) {
      const next = acknowledged + 1;
      const condition = { kind: "always" } as const;
      const result = await request(client, putOperation(key, encodeUtf8(`${next}`), { condition }));
      expect(result.kind).toBe("committed");
      acknowledged = next;
      const read = await request(client, getOperation(key));
      expect(read).toMatchObject({ reply: { kind: "found", value: encodeUtf8(`${next}`) } });
    }
  })();
  const originals = await recordedDatagrams();
  // On a busy machine, the flood must last longer for enough writes to complete.
  const needsWrites = (sent: number) => acknowledged <= 100 && sent < 10 * datagramsEach;
  for (let sent = 0; sent < datagramsEach || needsWrites(sent); sent += burst) {
    for (let node = 0; node < cluster.size; node++) {
      const to = { host: "127.0.0.1", port: cluster.basePort + node };
      for (let count = 0; count < burst; count++) {
        attacker.send([
          { to, bytes: randomBytes(random) },
          { to, bytes: mutated(originals, random) },
        ]);
      }
    }
    // Give the nodes time to read, because datagrams that the kernel drops test nothing.
    await Bun.sleep(1);
  }
  isAttacking = false;
  await load;
  attacker.close();
  client.close();
  const after = await cluster.completeStatus();
  expect(after.leader).toBe(before.leader);
  expect(after.nodes.map((node) => node.term)).toEqual(before.nodes.map((node) => node.term));
  expect(after.nodes.map((node) => node.pid)).toEqual(before.nodes.map((node) => node.pid));
  expect(acknowledged).toBeGreaterThan(100);
});
