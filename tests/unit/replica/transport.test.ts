/** Tests how a server sends and receives messages that are larger than a datagram. */

import { edenGC, fullGC } from "bun:jsc";
import { expect, test } from "bun:test";
import { logIndex, millis, noDeadline, nodeId, term } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { storeCodec } from "../../../src/operations/messages.ts";
import {
  ReliableTransfer,
  senderLimits,
  senderTiming,
  type TransferMessage,
} from "../../../src/protocol/reliable-transfer.ts";
import { statusRequestSchema } from "../../../src/protocol/status-messages.ts";
import type { Message } from "../../../src/raft/message.ts";
import { Counters } from "../../../src/replica/counters.ts";
import { type IncomingMessage, ReplicaTransport } from "../../../src/replica/transport.ts";

const [one, two] = [nodeId(1), nodeId(2)];
const addresses = new Map([one, two].map((id) => [id, { host: "10.0.0.1", port: 7100 + id }]));

const transportOf = (
  me: typeof one,
  { servesClients = true, counters = new Counters() } = {},
): ReplicaTransport =>
  new ReplicaTransport({
    codec: storeCodec,
    settings: {
      ...{ me, cluster: 7, incarnation: me, addresses },
      datagramBytesMax: 1200,
    },
    incarnations: new Map(),
    configuration: { voters: [one, two], outgoing: [], learners: [] },
    random: seededRandom(me),
    counters,
    report: () => {},
    servesClients,
  });

test("a large append arrives intact even if other messages are encoded while it is being sent", () => {
  const [sender, receiver] = [transportOf(one), transportOf(two)];
  const body = new Uint8Array(50_000).map((_, at) => at % 251);
  const id = { index: logIndex(1), term: term(1) };
  const envelope = { from: one, to: two, term: term(1) };
  const append: Message = {
    ...{ kind: "append-request", ...envelope, commitIndex: logIndex(0) },
    previous: { index: logIndex(0), term: term(0) },
    entries: [{ ...id, time: millis(5), kind: "command", body }],
  };
  // This message is encoded in the same buffer as the append.
  const other: Message = {
    kind: "heartbeat-response",
    ...envelope,
    round: 1,
    matchIndex: id.index,
  };
  sender.sendMessage(append);
  const received: IncomingMessage[] = [];
  for (let now = 0; now < 1000; now += 10) {
    sender.sendMessage(other);
    for (const [from, to] of [
      [sender, receiver],
      [receiver, sender],
    ] as const) {
      const node = from === sender ? one : two;
      for (const { kind, body } of from.drainDatagrams(millis(now))) {
        const messages = to.receive(millis(now), {
          ...{ from: addresses.get(node)!, kind, body: body.slice() },
          sender: { cluster: 7, node, incarnation: node, role: "peer" },
        });
        if (to === receiver) received.push(...messages);
      }
    }
  }
  const appends = received.flatMap((one) =>
    one.kind === "message" && one.message.kind === "append-request" ? [one.message] : [],
  );
  expect(appends).toEqual([append as never]);
});

const start = millis(0);
const client = { host: "fe80::1", port: 5000 };
const sentKinds = (transport: ReplicaTransport) =>
  transport.drainDatagrams(start).map(({ kind }) => kind);
const clientEndpoint = () =>
  new ReliableTransfer({ group: "client", chunkBodyBytes: 1100, random: seededRandom(9) });

const receiveFromClient = (transport: ReplicaTransport, message: TransferMessage, from = client) =>
  transport.receive(start, {
    ...message,
    from,
    sender: { cluster: 7, node: 0, incarnation: 0, role: "operator" },
  });

function sendToPeer(transport: ReplicaTransport, bytes: number): void {
  const answer = { kind: "snapshot-chunk", offset: 0, chunk: new Uint8Array(bytes) } as const;
  transport.sendRepairResponse(two, { round: 1, availableSnapshot: null, answer });
}

test("at most four large messages are queued for a peer, and small messages overtake them", () => {
  const counters = new Counters();
  const transport = transportOf(one, { counters });
  for (let count = 0; count < 5; count++) sendToPeer(transport, 1500);
  sendToPeer(transport, 10);
  expect(counters.get("chunked-appends")).toBe(4);
  expect(counters.get("chunked-appends-dropped")).toBe(1);
  expect(sentKinds(transport)).toEqual(["repair-response", "peer-chunk", "peer-chunk"]);
  expect(sentKinds(transport)).toEqual([]);
  expect(transport.nextDeadline()).toBe(millis(senderTiming.firstTimeoutMs));
});

test("chunks from a peer that has restarted with a different data folder cannot complete a message", () => {
  const counters = new Counters();
  const [sender, receiver] = [transportOf(one), transportOf(two, { counters })];
  sendToPeer(sender, 1500);
  const received = sender.drainDatagrams(start).flatMap(({ kind, body }, at) =>
    receiver.receive(start, {
      from: addresses.get(one)!,
      kind,
      body,
      sender: { cluster: 7, node: one, incarnation: 1 + at, role: "peer" },
    }),
  );
  expect(received).toMatchObject([{ kind: "new-peer" }]);
  expect(counters.get("dropped-wrong-incarnation")).toBe(1);
});

test("a response that exceeds a datagram is sent in chunks, or rejected if too many are already queued", () => {
  const counters = new Counters();
  const transport = transportOf(one, { counters });
  const send = (excess: number) =>
    transport.clients.send(
      client,
      "response-batch",
      new Uint8Array(transport.bodyBytesMax + excess),
    );
  for (let count = 0; count < senderLimits.transfersPerDestinationMax; count++)
    expect(send(1)).toBe(true);
  expect([send(1), send(0)]).toEqual([false, true]);
  expect(counters.get("chunked-responses-refused")).toBe(1);
  expect(sentKinds(transport)).toEqual(["response-batch", "client-chunk", "client-chunk"]);
});

test("a large status response is retransmitted until the right client acknowledges it, even during a repair", () => {
  const transport = transportOf(one, { servesClients: false });
  const endpoint = clientEndpoint();
  transport.sendStatus({ to: client, id: 1, text: "x".repeat(1500) });
  for (const chunk of transport.drainDatagrams(start)) {
    expect(chunk.to).toEqual(client);
    endpoint.receive(0, chunk, start);
  }
  const [ack] = endpoint.drainDatagrams(start);
  receiveFromClient(transport, ack!, { ...client, port: 5001 });
  expect(transport.nextDeadline()).toBe(millis(senderTiming.firstTimeoutMs));
  receiveFromClient(transport, ack!);
  expect(transport.nextDeadline()).toBe(noDeadline);
});

test("chunks from a client are acknowledged only if the server is serving clients", () => {
  const endpoint = clientEndpoint();
  endpoint.enqueue(0, { kind: "status-request", body: statusRequestSchema.encode({ id: 1 }) });
  const [chunk] = endpoint.drainDatagrams(start);
  for (const servesClients of [true, false]) {
    const transport = transportOf(one, { servesClients });
    receiveFromClient(transport, chunk!);
    expect(sentKinds(transport)).toEqual(servesClients ? ["client-chunk-ack"] : []);
  }
});

test("sent responses do not survive a young-generation garbage collection [slow]", () => {
  const transport = transportOf(one);
  const client = { host: "10.0.0.9", port: 5000 };
  const turn = (): void => {
    for (let id = 0; id < 64; id++) transport.respond(client, { id, outcome: { kind: "busy" } });
    transport.drainDatagrams(millis(0));
  };
  const survivingBytes = (): number => {
    turn();
    fullGC();
    const before = edenGC();
    for (let count = 0; count < 1000; count++) turn();
    return edenGC() - before;
  };
  // The responses total 4 MB. Use the best of three runs, because the heap also holds compiled
  // code, which can grow during a measurement.
  expect(Math.min(survivingBytes(), survivingBytes(), survivingBytes())).toBeLessThan(1_000_000);
});
