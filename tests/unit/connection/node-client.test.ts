/** Tests status requests over a real socket. */

import { afterEach, expect, test } from "bun:test";
import type { Address } from "../../../src/base/address.ts";
import { millis, nodeId } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { queryStatus } from "../../../src/connection/node-client.ts";
import { storeCodec } from "../../../src/operations/messages.ts";
import {
  openSecureSocket,
  type SecureSocket,
  thisMachine,
} from "../../../src/platform/secure-socket.ts";
import { wellKnownKeys } from "../../../src/protocol/encryption.ts";
import { emptyConfiguration } from "../../../src/raft/membership.ts";
import { Counters } from "../../../src/replica/counters.ts";
import { ReplicaTransport } from "../../../src/replica/transport.ts";

const sockets: SecureSocket[] = [];
afterEach(() => {
  for (const socket of sockets.splice(0)) socket.close();
});

/**
 * Starts a node that answers status requests with `text`. Its datagrams are limited to 1,200 bytes,
 * as on a real network.
 */
async function startNode(text: string): Promise<Address> {
  const me = { cluster: 7, node: nodeId(1), incarnation: 1 };
  const transport = new ReplicaTransport({
    codec: storeCodec,
    settings: { ...me, me: me.node, addresses: new Map(), datagramBytesMax: 1200 },
    ...{ incarnations: new Map(), configuration: emptyConfiguration },
    ...{ random: seededRandom(1), counters: new Counters(), servesClients: true, report: () => {} },
  });
  const socket = await openSecureSocket(
    thisMachine,
    { host: "127.0.0.1", port: 0 },
    {
      ...{ me, keys: wellKnownKeys, datagramBytesMax: 1200 },
      onDatagram(datagram) {
        const now = millis(performance.now());
        for (const message of transport.receive(now, datagram)) {
          if (message.kind !== "status-request") continue;
          transport.sendStatus({ to: datagram.from, id: message.id, text });
        }
        socket.send(transport.drainDatagrams(now));
      },
    },
  );
  sockets.push(socket);
  return socket.address;
}

const access = { keys: wellKnownKeys, timeoutMs: 10_000 };

test("a status that is larger than a datagram is received in full", async () => {
  const text = `(node 1 (counters ${"(x 1) ".repeat(2_000)}))`;
  const [result] = await queryStatus({ ...access, nodes: [await startNode(text)] });
  expect(result).toMatchObject({ kind: "answered", text, cluster: 7 });
});

test("a closed port is reported for the right node without waiting for the timeout", async () => {
  const first = await startNode("(node 1)");
  const closed = await startNode("(node 2)");
  sockets.pop()?.close();
  const unknown = { host: "no-such-host.invalid", port: 1 };
  const startedAt = performance.now();
  const results = await queryStatus({ ...access, nodes: [closed, first, unknown] });
  expect(results.map(({ kind }) => kind)).toEqual(["refused", "answered", "unresolved"]);
  expect(performance.now() - startedAt).toBeLessThan(access.timeoutMs);
});
