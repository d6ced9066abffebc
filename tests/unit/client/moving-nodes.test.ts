/** Tests which addresses a long-lived client keeps while the nodes move, as restarted pods do. */
import { expect, test } from "bun:test";
import { seededRandom } from "../../../src/base/random.ts";
import { isGiven } from "../../../src/client/address-book.ts";
import { ClientCore } from "../../../src/client/client-core.ts";
import { Nodes } from "../../../src/client/nodes.ts";
import { clientLimits, clientTiming } from "../../../src/client/timing.ts";
import { membersRequestId, statusResponseSchema } from "../../../src/protocol/status-messages.ts";
import { get } from "./support.ts";

const names = ["db-1", "db-2", "db-3"];
const at = (host: string) => ({ host, port: 7101 });
/** The hosts of the three nodes after `round` rolling restarts. */
const hostsOf = (round: number): string[] => [1, 2, 3].map((id) => `10.0.${round}.${id}`);

/** Starts a client that was configured with `given`, which resolved to the hosts of round 0. */
function start(given: readonly string[], { isFromGateway = false } = {}) {
  const world = { now: 0, dns: hostsOf(0) };
  const resolveHost = (host: string): string[] =>
    names.includes(host) ? world.dns.filter((_, index) => names[index] === host) : [host];
  const core = new ClientCore(
    {
      nodes: hostsOf(0).map((host) => ({ id: null, address: at(host), isFromGateway })),
      namedNodes: { addresses: given.map(at), resolveHost },
      ...{ cluster: 9, datagramBytesMax: 1200, random: seededRandom(1) },
    },
    0,
  );
  /** Lets time pass, and returns the hosts to which the client sends datagrams. */
  const pass = (ms: number): string[] => {
    world.now += ms;
    core.tick(world.now);
    return core.drainOutput().datagrams.map(({ to }) => to.host);
  };
  /** Delivers a member list once a second. */
  const list = (hosts: string[], { from = hosts[0], node = 1, fields = "", times = 5 } = {}) => {
    const members = hosts.map((host, index) => `(${index + 1} "${host}:7101")`).join(" ");
    const text = `(node ${node} (addresses ${members}) (store (revision 5)) (level 7) ${fields})`;
    const sender = { role: "peer", cluster: 9, node, incarnation: 1 };
    for (let count = 0; count < times; count++) {
      pass(1000);
      const body = statusResponseSchema.encode({ id: membersRequestId, text });
      core.receive({ from: at(from), sender, kind: "status-response", body }, world.now);
    }
  };
  /** Returns the hosts that a read tries while no node responds. */
  const tried = (consistency = "linearizable"): string[] => {
    pass(0);
    const request = { operation: get, consistency, retryOf: null, deadline: world.now + 30_000 };
    core.submit(request, world.now);
    return [...new Set(Array.from({ length: 300 }, () => pass(100)).flat())].sort();
  };
  const known = (): string[] => core.addresses.map(({ address }) => address.host).sort();
  return { world, pass, list, tried, known };
}

test.each([
  ["host names", names, false, []],
  ["IP addresses", hostsOf(0), false, hostsOf(0)],
  ["a gateway", [], true, []],
])(
  "after 40 rolling restarts, a client of %s tries only current and configured addresses",
  (_, given, isFromGateway, kept) => {
    const { world, list, tried } = start(given, { isFromGateway });
    for (let round = 0; round <= 40; round++) {
      world.dns = hostsOf(round);
      list(hostsOf(round));
    }
    expect(tried()).toEqual([...kept, ...hostsOf(40)]);
    expect(tried("stale")).toEqual([...kept, ...hostsOf(40)]);
  },
);

test("addresses do not pile up while no node responds", () => {
  const { world, list, pass, tried } = start(names);
  list(hostsOf(0));
  for (let round = 1; round <= 40; round++) {
    world.dns = hostsOf(round);
    pass(1000);
  }
  expect(tried()).toEqual([...hostsOf(0), ...hostsOf(40)]);
});

test.each([0, 2])("the configured addresses stay if only %d of 3 names resolve", (count) => {
  const { world, list, known } = start(names);
  world.dns = hostsOf(0).slice(0, count);
  list(hostsOf(1), { from: "10.0.0.1" });
  expect(known()).toEqual([...hostsOf(0), ...hostsOf(1)]);
});

test("a gateway's addresses stay if they may belong to another store", () => {
  const { list, known } = start([], { isFromGateway: true });
  list(["10.0.0.1"]);
  expect(known()).toEqual(hostsOf(0));
});

test("a member that is listed by name keeps its latest IP address", () => {
  const { world, list, tried } = start([], { isFromGateway: true });
  list(hostsOf(0));
  list(hostsOf(1), { times: 1 });
  world.dns = [];
  list(names, { from: "10.0.1.1" });
  expect(tried()).toEqual([...hostsOf(1), ...names]);
});

test.each([
  ["is cut off", { fields: "(unheard 2 3)" }, true],
  ["is replaying its log", { fields: "(role replaying)" }, true],
  ["has been removed", { node: 4 }, true],
  ["has sent its list for only two seconds", { times: 3 }, true],
  ["hears a majority", { fields: "(unheard 3)", times: 4 }, false],
])("if a node that %s (%j) omits an address, the address stays: %p", (_, how, stays) => {
  const { list, known } = start(hostsOf(0));
  list(hostsOf(1), { from: "10.0.0.1" });
  list(hostsOf(0), how);
  expect(known().includes("10.0.1.2")).toBe(stays);
});

const member = (host: string) => ({ id: 1, address: at(host) });

test.each([
  ["responds", (nodes, node) => nodes.onDatagram(node, 1, 1)],
  ["is listed by another node", (nodes, node) => nodes.onMembers([node], 1)],
])("a former address stays if it %s", (_, use) => {
  const members = [member("10.0.0.1")];
  const nodes = new Nodes(members);
  const former = nodes.addMember(member("10.0.1.1"));
  for (const now of [0, clientTiming.formerMs]) {
    if (now > 0) use(nodes, former);
    nodes.onMembers(members, now);
    nodes.forgetFormer(members, now);
  }
  expect(nodes.all).toContain(former);
});

test.each([
  ["may be about to respond", { waitingSince: 0 }, true],
  ["has a node of another cluster", { otherCluster: 3 }, true],
  ["has timed out", { waitingSince: 0, timeouts: 1 }, false],
])("if a name leaves an address that %s (%j), the address stays: %p", (_, state, stays) => {
  const nodes = new Nodes([{ id: null, address: at("10.0.0.1") }]);
  const node = Object.assign(nodes.all[0], state);
  nodes.onResolved([at("10.0.1.1")], { isComplete: true });
  expect(nodes.all.includes(node)).toBe(stays);
});

test("a full list keeps its configured address, takes a name's new one, and reuses indexes", () => {
  const nodes = new Nodes([member("10.0.0.1")]);
  for (let round = 1; round <= 100; round++) nodes.onMembers([member(`10.0.${round}.1`)], round);
  nodes.onResolved([at("10.1.0.1")], { isComplete: false });
  const given = nodes.all.filter(isGiven);
  expect(given.map(({ address }) => address.host)).toEqual(["10.0.0.1", "10.1.0.1"]);
  expect(nodes.all.length).toBeLessThanOrEqual(clientLimits.nodesMax);
});

test("a response from a name's new address does not count for the node's former address", () => {
  const nodes = new Nodes([member("10.0.0.1"), member("db-1")]);
  const resolve = ({ address }) => (address.host === "db-1" ? at("10.0.1.1") : address);
  expect(nodes.findSender(at("10.0.1.1"), 1, resolve).address.host).toBe("db-1");
  expect(nodes.findSender(at("10.0.1.1"), 2, resolve)).toBeNull();
});

test("a lookup keeps an address that is only being queried, and never overfills the list", () => {
  const nodes = new Nodes([member("10.0.0.1")]);
  const queried = nodes.getOrAdd(at("10.1.0.1"));
  const addresses = Array.from({ length: 100 }, (_, index) => at(`10.0.${index}.1`));
  nodes.onResolved(addresses, { isComplete: true });
  expect(nodes.all).toContain(queried);
  expect(nodes.all).toHaveLength(clientLimits.nodesMax);
});

test("the addresses from a gateway displace each other, but no member", () => {
  const addressOf = (port) => ({ host: "10.0.0.1", port });
  const nodes = new Nodes([{ id: 1, address: addressOf(1), isFromGateway: true }]);
  for (let port = 2; port <= 1000; port += 2)
    nodes.addUnconfirmed([1, port, port + 1].map(addressOf));
  const found = [1, 2, 1000, 1001].map((port) => nodes.findByAddress(addressOf(port))?.isListed);
  expect(found).toEqual([true, undefined, false, false]);
});

test("a hint adds the leader's new address even after the suspicion of the old one has ended", () => {
  const nodes = new Nodes([member("10.0.0.1")]);
  const [outdated] = nodes.all;
  const hint = { leader: 1, address: "10.0.1.1:7101" };
  nodes.addFromHint(hint, 0);
  expect(nodes.all).toHaveLength(1);
  // A watch tries the outdated address, and reaches a removed node only some time later.
  nodes.onRequestSent(outdated, 0);
  nodes.markSuspect(outdated, 500);
  expect(nodes.addFromHint(hint, 5000)).toBe(outdated);
  expect(nodes.nextAvailable(outdated, 5000)).toMatchObject(member("10.0.1.1"));
});
