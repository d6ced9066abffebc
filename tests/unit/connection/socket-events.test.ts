/** Tests how a client reacts to the events that its socket reports about a node. */
import { afterEach, expect, test } from "bun:test";
import { seededRandom } from "../../../src/base/random.ts";
import { Client } from "../../../src/connection/client.ts";
import * as sockets from "../../../src/platform/secure-socket.ts";
import { restoreStubs, stub } from "../../support/harness/stubs.ts";
import { address, ManualClock } from "../library/calls/support.ts";

afterEach(restoreStubs);

const node = address(1);

/**
 * Returns a client that has sent a status request to its only node and is waiting for the response.
 */
async function waitingClient() {
  const clock = new ManualClock();
  const sent = [];
  const socket = { send: (datagrams) => sent.push(...datagrams), close() {}, streamTo: () => null };
  const openSocket = stub(sockets, "openSecureSocket", async () => socket);
  const client = await Client.open({
    nodes: [{ id: 1, address: node }],
    cluster: 7,
    keys: { of: () => [] },
    datagramBytesMax: 1200,
    machine: { clock, random: () => seededRandom(1) },
  });
  void client.submitToNode({ address: node, deadline: 9000, query: { kind: "status" } });
  await clock.advance();
  expect(sent.splice(0)).not.toEqual([]);
  return { client, clock, sent, events: openSocket.mock.lastCall[2] };
}

test.each([
  ["onConnectionRefused", [node], { kind: "refused" }],
  ["onConnectionRefused", [], { kind: "refused" }],
  ["onDropped", ["wrong-key", node], { kind: "other-secret" }],
  ["onDropped", ["replayed", node], { kind: "not-asked" }],
])("after %s is called with %j, the node is reported as %j", async (event, given, reachability) => {
  const { client, events } = await waitingClient();
  events[event](...given);
  expect(client.report()[0].reachability).toEqual(reachability);
});

test("a request is resent immediately every time its channel is lost", async () => {
  const { clock, sent, events } = await waitingClient();
  for (const _ of ["first loss", "second loss"]) {
    events.onChannelLost(node);
    await clock.advance();
    expect(sent.splice(0)).not.toEqual([]);
  }
});

test("a refused connection is handled immediately, not at the next timeout", async () => {
  const { clock, events } = await waitingClient();
  events.onConnectionRefused(node);
  expect(clock.delays).toContain(0);
});
