/**
 * Tests servers with more than one address. If a process listens on all interfaces, the kernel
 * picks the source address of its responses, which may differ from the address that the request was
 * sent to.
 */
import { expect, test } from "bun:test";
import { seededRandom } from "../../../src/base/random.ts";
import { keysOf } from "../../../src/protocol/encryption.ts";
import { SecureChannels } from "../../../src/protocol/secure-channels.ts";
import { addressOf, secretOf, Wire } from "./wire.ts";

test.each([
  ["client", undefined, "request-batch", "response-batch"],
  ["server", 2, "heartbeat", "heartbeat-response"],
] as const)(
  "a %s sees responses as coming from the address that it sent the request to",
  (_, node, ask, answer) => {
    const wire = new Wire();
    const server = wire.start(1, { node: 1 });
    wire.addAddress(server, 5);
    const other = wire.start(9, { ...(node && { node }) });
    other.send(addressOf(5), node ? 1 : 0, ask);
    wire.deliver();
    const { from } = server.received[0]!;
    server.send(from, node ?? 0, answer);
    server.stream(from, node ?? 0, answer, new Uint8Array(5000));
    wire.deliver();
    expect(other.received.map(({ from }) => from)).toEqual([addressOf(5), addressOf(5)]);
    expect(wire.recorded.map(({ to }) => to)).not.toContainEqual(addressOf(1));
  },
);

test("a secret mismatch is reported for the address that the request was sent to", () => {
  const wire = new Wire();
  const server = wire.start(1, { node: 1 });
  const dropped: unknown[] = [];
  const client = new SecureChannels({
    ...{ me: { cluster: 0, node: 0, incarnation: 1 }, keys: keysOf(secretOf(8)) },
    random: seededRandom(1),
    streams: { sizes: { base: 1200, max: 1200 }, acceptsSegments: false },
    transmit: ([hello]) => server.receive({ from: addressOf(9), bytes: hello!.bytes }),
    onDropped: (...drop) => dropped.push(drop),
  });
  client.send(wire.now, [
    { to: addressOf(5), receiver: 0, kind: "request-batch", body: new Uint8Array(1) },
  ]);
  client.receive(wire.now, addressOf(1), wire.sent[0]!.bytes);
  expect(dropped).toEqual([["wrong-key", addressOf(5)]]);
});
