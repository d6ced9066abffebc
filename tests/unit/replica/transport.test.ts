/** Tests how a server sends and receives messages that are larger than a datagram. */

import { edenGC, fullGC } from "bun:jsc";
import { expect, test } from "bun:test";
import { logIndex, millis, nodeId, term } from "../../../src/base/ids.ts";
import { storeCodec } from "../../../src/operations/messages.ts";
import type { Message } from "../../../src/raft/message.ts";
import { Counters } from "../../../src/replica/counters.ts";
import { type IncomingMessage, ReplicaTransport } from "../../../src/replica/transport.ts";

const [one, two] = [nodeId(1), nodeId(2)];
const addresses = new Map([one, two].map((id) => [id, { host: "10.0.0.1", port: 7100 + id }]));

const transportOf = (
  me: typeof one,
  { servesClients = true, counters = new Counters(), joinAddresses = [] } = {},
): ReplicaTransport =>
  new ReplicaTransport({
    codec: storeCodec,
    settings: {
      ...{ me, cluster: 7, incarnation: me, addresses, joinAddresses },
      datagramBytesMax: 1200,
    },
    incarnations: new Map(),
    configuration: { voters: [one, two], outgoing: [], learners: [] },
    counters,
    report: () => {},
    servesClients,
  });

test("each address of a silent peer gets an append with a body of its own, which its stream frees", () => {
  const sender = transportOf(one, { joinAddresses: [{ host: "10.0.0.9", port: 7102 }] });
  const previous = { index: 0, term: 0 };
  sender.sendMessage({
    kind: "append-request",
    from: one,
    to: two,
    term: 1,
    commitIndex: 0,
    previous,
    entries: [],
  });
  const [first, second] = sender.drainDatagrams(millis(0));
  expect(second.body).toEqual(first.body);
  expect(second.body.buffer).not.toBe(first.body.buffer);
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
