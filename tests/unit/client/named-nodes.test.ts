/**
 * Tests that a running client uses a node's host name to find the node after it has moved, even if
 * no other node responds. Also tests a client that knows a node both by name and by IP address.
 */
import { expect, mock, spyOn, test } from "bun:test";
import {
  addMs,
  distantPast,
  type Millis,
  millis,
  revision as toRevision,
} from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { ClientCore } from "../../../src/client/client-core.ts";
import { Nodes } from "../../../src/client/nodes.ts";
import { SplitCheck } from "../../../src/client/stores/split-check.ts";
import { ClientTransport } from "../../../src/client/transport.ts";
import { latestLevel } from "../../../src/machine/feature-level.ts";
import * as levels from "../../../src/operations/levels.ts";
import {
  watchEndSchema,
  watchEventsSchema,
  watchRequestSchema,
} from "../../../src/operations/watch-messages.ts";
import type { DatagramToSend } from "../../../src/protocol/datagram.ts";
import {
  membersRequestId,
  statusResponseSchema,
  stopNoticeSchema,
} from "../../../src/protocol/status-messages.ts";
import { get } from "./support.ts";

type Core = {
  readonly tick: (now: Millis) => void;
  readonly drainOutput: () => { readonly datagrams: readonly DatagramToSend[] };
};

/**
 * Returns the hosts that the client sends datagrams to. The only node, `db-1`, never responds, and
 * moves from 10.0.0.1 to 10.0.0.2 after one second.
 */
function hostsAsked(create: (options: ReturnType<typeof optionsAt>) => Core): ReadonlySet<string> {
  let now = millis(0);
  const core = create(optionsAt(() => (now < 1000 ? "10.0.0.1" : "10.0.0.2")));
  const hosts = new Set<string>();
  for (; now < 5000; now = addMs(now, 10)) {
    core.tick(now);
    for (const { to } of core.drainOutput().datagrams) hosts.add(to.host);
  }
  return hosts;
}

const optionsAt = (currentHost: () => string) => ({
  nodes: [{ id: null, address: { host: "10.0.0.1", port: 7101 } }],
  namedNodes: {
    addresses: [{ host: "db-1", port: 7101 }],
    resolveHost: (host: string) => [host === "db-1" ? currentHost() : host],
  },
  ...{ cluster: 9, datagramBytesMax: 1200 },
  random: seededRandom(1),
});

test("a request follows a node whose host name resolves to a new address", () => {
  const hosts = hostsAsked((options) => {
    const core = new ClientCore(options, millis(0));
    const request = { operation: get, consistency: "linearizable", retryOf: null } as const;
    core.submit({ ...request, deadline: millis(10_000) }, millis(0));
    return core;
  });
  expect([...hosts]).toEqual(["10.0.0.1", "10.0.0.2"]);
});

test("a watch follows a node whose host name resolves to a new address", () => {
  const hosts = hostsAsked((options) => {
    const core = new ClientCore(options, millis(0));
    core.watches.add({ prefix: "", from: toRevision(1) }, millis(0));
    return core;
  });
  expect([...hosts]).toEqual(["10.0.0.1", "10.0.0.2"]);
});

test.each([
  [["10.0.0.1"], 1],
  [["10.0.0.1", "db-1"], 10],
  [["db-1", "10.0.0.1"], 10],
])("with the hosts %j, 5 s take %d rounds of lookups", (hosts, rounds) => {
  const options = optionsAt(() => "10.0.0.1");
  const resolveHost = mock(options.namedNodes.resolveHost);
  const namedNodes = { addresses: hosts.map((host) => ({ host, port: 7101 })), resolveHost };
  hostsAsked(() => new ClientCore({ ...options, namedNodes }, millis(0)));
  expect(resolveHost).toHaveBeenCalledTimes(rounds * hosts.length);
});

const from = { host: "10.0.0.1", port: 7101 };
const nodes = [from, { host: "db-1", port: 7101 }].map((address) => ({ id: 1, address }));
const text = `(node 1 (addresses (1 "db-1:7101")) (supported-level 7) (level 7))`;
const sender = { role: "peer", cluster: 9, node: 1, incarnation: 1 };

test("a read that needs a node's feature level is sent to a node that is also known by name", () => {
  using _ = spyOn(levels, "levelOfOperation").mockReturnValue(latestLevel);
  const current = text.replace("supported-level 7", `supported-level ${latestLevel}`);
  const body = statusResponseSchema.encode({ id: membersRequestId, text: current });
  // The seed decides which of the two entries the client tries first.
  for (let seed = 1; seed <= 8; seed++) {
    const options = { ...optionsAt(() => from.host), nodes, random: seededRandom(seed) };
    const core = new ClientCore(options, millis(0));
    const kindsSent = () => core.drainOutput().datagrams.map(({ kind }) => kind);
    const request = { operation: { kind: "identity" }, consistency: "linearizable", retryOf: null };
    core.submit({ ...request, deadline: millis(10_000) }, millis(0));
    expect(kindsSent()).not.toContain("request-batch");
    core.receive({ from, sender, kind: "status-response", body: body.slice() }, millis(1));
    expect(kindsSent()).toContain("request-batch");
  }
});

test("a node's feature level does not count for another node", () => {
  const other = { id: 2, address: { host: "10.0.0.2", port: 7101 } };
  const known = new Nodes([...nodes, other]);
  const transport = new ClientTransport(
    optionsAt(() => from.host),
    known,
  );
  const body = statusResponseSchema.encode({ id: membersRequestId, text });
  transport.receive({ from, sender, kind: "status-response", body }, millis(1));
  expect(known.all.map(({ supportedLevel }) => supportedLevel === 7)).toEqual([true, true, false]);
});

/** Starts a watch. The seed decides at which of the node's two entries it begins. */
function startWatch(seed: number) {
  const options = { ...optionsAt(() => from.host), nodes, random: seededRandom(seed) };
  const core = new ClientCore(options, millis(0));
  const watch = core.watches.add({ prefix: "", from: toRevision(5) }, millis(0));
  const request = core.drainOutput().datagrams.find(({ kind }) => kind === "watch-request");
  const receive = (kind: string, body: Uint8Array): void => {
    core.receive({ from, sender, kind, body }, millis(1));
    core.drainOutput();
  };
  receive("status-response", statusResponseSchema.encode({ id: membersRequestId, text }));
  return { core, watch, receive, id: watchRequestSchema.decode(request.body).id };
}

const seeds = [1, 2, 3, 4, 5, 6, 7, 8];

test("a watch is accepted by the first response of a node that is also known by name", () => {
  const accepted = seeds.map((seed) => {
    const { watch, receive, id } = startWatch(seed);
    const batch = { id, from: 5, to: 4, current: 4, ageMs: 0, events: [] };
    receive("watch-events", watchEventsSchema.encode(batch));
    return watch.isAccepted;
  });
  expect(accepted).not.toContain(false);
});

test.each([
  [
    "rejects it",
    ({ receive, id }) =>
      receive("watch-end", watchEndSchema.encode({ id, reason: "busy", firstAvailable: 0 })),
  ],
  [
    "stops",
    ({ receive }) =>
      receive("stop-notice", stopNoticeSchema.encode({ leader: null, address: null })),
  ],
])("a watch moves on at once if a node that is also known by name %s", (_, act) => {
  const switches = seeds.map((seed) => {
    const started = startWatch(seed);
    act(started);
    return started.core.watches.counters.nodeSwitches;
  });
  expect(switches).toEqual(seeds.map(() => 1));
});

test.each([
  ["has responded", from.host, false],
  ["is down", from.host, false],
  // Another store can have a node with the same ID.
  ["has responded", "10.0.0.2", true],
  ["is down", "10.0.0.2", true],
])(
  "if 10.0.0.1 %s and the node's name resolves to %s, the search for other stores waits: %p",
  (event, host, waits) => {
    const known = new Nodes(nodes);
    const check = new SplitCheck({
      nodes: known,
      transport: new ClientTransport(
        optionsAt(() => host),
        known,
      ),
      current: () => ({ id: 1, confirmedAt: distantPast }),
      onEnded() {},
    });
    const read = { spec: { kind: "read" }, deadline: 60_000 };
    expect(check.delaysSwitch(read, 0)).toBe(true);
    const node = known.findSender(from, 1);
    if (event === "is down") node.refusedAt = 1;
    else check.onStatus(node, { text, cluster: 9 }, 1);
    check.advance(1);
    expect(check.holds(read, 1)).toBe(waits);
  },
);
