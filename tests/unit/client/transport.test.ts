/** Tests how the client's transport requests the member list, and how it addresses the nodes. */
import { expect, test } from "bun:test";
import { millis, nodeId } from "../../../src/base/ids.ts";
import { Nodes } from "../../../src/client/nodes.ts";
import { ClientTransport } from "../../../src/client/transport.ts";

const now = millis(0);

function connect() {
  const nodes = new Nodes(
    [1, 2].map((id) => ({ id: nodeId(id), address: { host: "10.0.0.1", port: id } })),
  );
  const transport = new ClientTransport({ cluster: 7, datagramBytesMax: 1200 }, nodes);
  return { transport, nodes };
}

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
  const options = { cluster: 7, datagramBytesMax: 60_000 };
  const transport = new ClientTransport(options, nodes);
  const isStreamedAfterLearning = (host) => {
    const node = nodes.addMember({ id: nodeId(2), address: { host, port: 2 } });
    transport.fitDatagramsToNodes();
    transport.routes.send(node, "request-batch", new Uint8Array(5000));
    return transport.drainDatagrams(now)[0].streamedAt !== undefined;
  };
  expect([isStreamedAfterLearning("127.0.0.2"), transport.isLarge(5000)]).toEqual([false, false]);
  expect(isStreamedAfterLearning("10.0.0.2")).toBe(true);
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
  const options = { cluster: 7, datagramBytesMax: 1200, namedNodes };
  const transport = new ClientTransport(options, nodes);
  const sender = { cluster: 7, node: nodeId(1), incarnation: 1, role: "peer" };
  transport.receive({ kind: "response-batch", body: new Uint8Array(1), from, sender }, now);
  transport.requestMembers(nodes.addMember({ id: nodeId(2), address: { host: "db-2", port: 2 } }));
  expect(transport.drainDatagrams(now)).toMatchObject([{ to: { host: chosen } }]);
});
