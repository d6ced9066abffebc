/**
 * Tests how the client's transport receives responses that are larger than a datagram, and how it
 * requests the member list.
 */
import { expect, test } from "bun:test";
import { millis, noDeadline, nodeId } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { Nodes } from "../../../src/client/nodes.ts";
import { ClientTransport } from "../../../src/client/transport.ts";
import { ReliableTransfer, type TransferMessage } from "../../../src/protocol/reliable-transfer.ts";
import { statusResponseSchema } from "../../../src/protocol/status-messages.ts";

const now = millis(0);

function connect() {
  const random = seededRandom(1);
  const nodes = new Nodes(
    [1, 2].map((id) => ({ id: nodeId(id), address: { host: "10.0.0.1", port: id } })),
  );
  const transport = new ClientTransport({ cluster: 7, datagramBytesMax: 1200, random }, nodes);
  const node = nodes.all[1]!;
  const server = new ReliableTransfer({ group: "client", chunkBodyBytes: 1100, random });
  const body = statusResponseSchema.encode({ id: 1, text: "x".repeat(1500) }).slice();
  server.enqueue(0, { kind: "status-response", body });
  const receive = (message: TransferMessage, cluster = 7) =>
    transport.receive(
      {
        ...message,
        from: node.address,
        sender: { cluster, node: nodeId(2), incarnation: 1, role: "peer" },
      },
      now,
    )?.message.kind;
  return { transport, nodes, node, receive, chunks: server.drainDatagrams(now) };
}

test("the chunks of a response are reported as progress and acknowledged immediately to the node that sent them", () => {
  const { transport, node, receive, chunks } = connect();
  expect(transport.routes.nextDeadline()).toBe(noDeadline);
  expect(chunks.map((chunk) => receive(chunk))).toEqual(["chunk", "node-response"]);
  expect(transport.routes.nextDeadline()).toBeLessThanOrEqual(now);
  expect(transport.drainDatagrams(now)).toMatchObject([
    { to: node.address, kind: "client-chunk-ack" },
  ]);
});

test("a malformed chunk is not reported as progress", () => {
  expect(connect().receive({ kind: "client-chunk", body: new Uint8Array(1) })).toBe("dropped");
});

test("chunks from a different cluster are acknowledged but not delivered", () => {
  const { transport, node, receive, chunks } = connect();
  for (const chunk of chunks) expect(receive(chunk, 8)).toBe("other-cluster");
  expect(node.otherCluster).toBe(8);
  expect(transport.drainDatagrams(now)).toMatchObject([{ cluster: 0, kind: "client-chunk-ack" }]);
});

test("every responding node is asked for the member list once a second, even if another node always responds first", () => {
  const { transport, nodes } = connect();
  const askedAt = (ms: number): number[] => {
    for (const { id, address: from } of nodes.all) {
      const sender = { cluster: 7, node: id!, incarnation: 1, role: "peer" } as const;
      transport.receive(
        { from, sender, kind: "response-batch", body: Uint8Array.of(0x90) },
        millis(ms),
      );
    }
    return transport.drainDatagrams(millis(ms)).map(({ to }) => to.port);
  };
  expect([0, 999, 1000, 1999, 2000].map(askedAt)).toEqual([[], [], [1, 2], [], [1, 2]]);
});

test("a client that starts on loopback uses small datagrams once it learns of another host", () => {
  const nodes = new Nodes([{ id: nodeId(1), address: { host: "127.0.0.1", port: 1 } }]);
  const options = { cluster: 7, datagramBytesMax: 60_000, random: seededRandom(1) };
  const transport = new ClientTransport(options, nodes);
  const largestAfterLearning = (host) => {
    const node = nodes.addMember({ id: nodeId(2), address: { host, port: 2 } });
    transport.fitDatagramsToNodes();
    transport.routes.send(node, "request-batch", new Uint8Array(5000));
    return Math.max(...transport.drainDatagrams(now).map(({ body }) => body.length));
  };
  expect([largestAfterLearning("127.0.0.2"), transport.isLarge(5000)]).toEqual([5000, false]);
  expect(largestAfterLearning("10.0.0.2")).toBeWithin(1000, 1200);
  expect(transport.isLarge(5000)).toBe(true);
});

test.each([
  ["10.0.0.1", ["fd00::2", "10.0.0.2"], "10.0.0.2"],
  ["fd00::1", ["10.0.0.2", "fd00::2"], "fd00::2"],
  ["10.0.0.1", ["fd00::2"], "fd00::2"],
])("after an answer from %s, a name with the addresses %j stands for %s", (host, hosts, chosen) => {
  const from = { host, port: 1 };
  const nodes = new Nodes([{ id: nodeId(1), address: from }]);
  const namedNodes = { addresses: [], resolveHost: (name) => (name === "db-2" ? hosts : [name]) };
  const options = { cluster: 7, datagramBytesMax: 1200, random: seededRandom(1), namedNodes };
  const transport = new ClientTransport(options, nodes);
  const sender = { cluster: 7, node: nodeId(1), incarnation: 1, role: "peer" };
  transport.receive({ kind: "client-chunk", body: new Uint8Array(1), from, sender }, now);
  transport.requestMembers(nodes.addMember({ id: nodeId(2), address: { host: "db-2", port: 2 } }));
  expect(transport.drainDatagrams(now)).toMatchObject([{ to: { host: chosen } }]);
});
