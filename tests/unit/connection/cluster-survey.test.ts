/** Tests that every way of asking a cluster tries all addresses of a name, and lists a node once. */
import { afterEach, describe, expect, test } from "bun:test";
import * as os from "node:os";
import { formatAddress } from "../../../src/base/address.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { ClusterObserver } from "../../../src/connection/cluster-observer.ts";
import { NodeClient, queryCluster, runAdminRequest } from "../../../src/connection/node-client.ts";
import { queryStatus } from "../../../src/library/status.ts";
import { discoverClusterId } from "../../../src/node/join.ts";
import { mockNameServer } from "../../support/harness/name-server.ts";
import { restoreStubs, stub } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

const ids = [1, 2, 3];
const at = (host: string) => ({ host, port: 7101 });
const target = (host: string, id = null) => ({ id, address: at(host), pid: null });
const access = { clusterId: 0, keys: {}, timeoutMs: 500 };

/**
 * Plays three nodes. Like real ones, each lists itself by name and its peers by IP address. The
 * running node with the highest ID is the leader, and `boat.test` has the addresses of all nodes.
 */
function playCluster({ down = [], listsNames = false, errorAt = () => null } = {}) {
  const server = mockNameServer({});
  const world = { ...server, hosts: {}, down, strangers: {}, asked: [], open: new Set(), move };
  function move(id: number, host: string): void {
    world.hosts[id] = host;
    server.names[`n${id}.test`] = [host];
    server.names["boat.test"] = Object.values(world.hosts);
  }
  for (const id of ids) move(id, `10.0.0.${id}`);
  function respond(host: string, kind: string) {
    world.asked.push(host);
    const running = ids.filter((id) => !world.down.includes(id));
    const id = running.find((one) => world.hosts[one] === host);
    if (id === undefined && !(host in world.strangers)) return null;
    const leader = running.at(-1);
    const hostOf = (one) => (one === id || listsNames ? `n${one}.test` : world.hosts[one]);
    const list = ids.map((one) => `(${one} "${hostOf(one)}:7101")`).join(" ");
    const text =
      world.strangers[host] ??
      `(node ${id} (role ${id === leader ? "leader" : "follower"}) (term 1) (leader ${leader}) (commit 5) (log (last 5)) (members (voters 1 2 3)) (addresses ${list}))`;
    const redirect = { kind: "not-leader", address: `${hostOf(leader)}:7101` };
    const activity = { status: text, startedAt: id ?? 0, now: 0, next: 0, events: [], entries: [] };
    return {
      kind,
      text,
      cluster: 7,
      activity,
      outcome: id === leader ? { kind: "done" } : redirect,
    };
  }
  stub(NodeClient, "open", async ({ host }) => {
    const client = {
      refusal: errorAt(host),
      reachability: { kind: "silent" },
      ask: async ({ kind }) => respond(host, kind),
      close: () => world.open.delete(client),
    };
    world.open.add(client);
    return client;
  });
  return world;
}

const states = (rows) => rows.map(({ id, node = id, error }) => [node, error === null]);
const expected = (down) => ids.map((id) => [id, !down.includes(id)]);
const withoutMembers = (id) =>
  `(node ${id} (role follower) (term 0) (commit 0) (log (last 0)) (members (voters)))`;

async function status(nodes, namedNodes?) {
  const result = await queryCluster({ ...access, nodes, namedNodes }, 500);
  return result.nodes.map((node) => ({ ...node, address: formatAddress(node.address) }));
}

async function observeTwice(nodes, namedNodes?) {
  const observer = new ClusterObserver({ ...access, nodes, namedNodes });
  const first = await observer.observe();
  expect(states(await observer.observe())).toEqual(states(first));
  return first;
}

describe.each([
  ["the status", status],
  ["an observer", observeTwice],
])("%s", (_, ask) => {
  test.each([[[]], [[1]], [[2]], [[3]], [[1, 2]]])(
    "lists each node once if %j are down",
    async (down) => {
      for (const listsNames of [false, true]) {
        await using _world = playCluster({ down, listsNames });
        for (const hosts of [
          ["boat.test"],
          ["n1.test", "n2.test", "n3.test"],
          ["10.0.0.1", "n1.test", "boat.test", "10.0.0.3"],
        ])
          expect(states(await ask(hosts.map((host) => target(host))))).toEqual(expected(down));
        expect(states(await ask([target("10.0.0.1")], [at("boat.test")]))).toEqual(expected(down));
      }
    },
  );

  test("shows a shared name for the first node that responds", async () => {
    await using _world = playCluster({ down: [1] });
    const addresses = (await ask([target("boat.test")])).map(({ address }) => address);
    expect(addresses).toEqual(["10.0.0.1:7101", "boat.test:7101", "10.0.0.3:7101"]);
  });

  test.each([true, false])(
    "ignores a name's unused IPv6 address (with IDs: %p)",
    async (hasIds) => {
      await using world = playCluster({ down: [2] });
      for (const id of ids) world.names[`n${id}.test`] = [`fd00::${id}`, world.hosts[id]];
      const rows = await ask(ids.map((id) => target(`n${id}.test`, hasIds ? id : null)));
      expect(states(rows)).toEqual(expected([2]));
      expect(rows.map(({ address }) => address)).toEqual(ids.map((id) => `n${id}.test:7101`));
    },
  );

  test.each([
    [["127.0.0.1"], ["127.0.0.1"]],
    [["::1"], ["::1"]],
    [
      ["127.0.0.1", "::1"],
      ["127.0.0.1", "::1"],
    ],
    [[], ["127.0.0.1", "::1"]],
  ])("on a machine with the addresses %j, asks the loopback addresses %j", async (own, asked) => {
    await using world = playCluster();
    stub(os, "networkInterfaces", () => ({ lo: own.map((address) => ({ address })) }));
    world.names["local.test"] = ["127.0.0.1", "::1", "fd00::9"];
    await ask([target("local.test")]);
    expect([...new Set(world.asked)]).toEqual([...asked, "fd00::9"]);
  });

  test("asks a name's only address, even if the machine seems to lack it", async () => {
    await using world = playCluster();
    stub(os, "networkInterfaces", () => ({ lo: [{ address: "127.0.0.1" }] }));
    world.names["local.test"] = ["::1"];
    await ask([target("local.test")]);
    expect(world.asked).toContain("::1");
  });

  test("reports only what it was given if no node responds", async () => {
    await using _world = playCluster({ down: ids });
    expect(await ask([target("boat.test")])).toMatchObject([{ address: "boat.test:7101" }]);
    expect(await ask([target("10.0.0.1")], [at("boat.test")])).toHaveLength(1);
  });

  test("reports each different error of a name's addresses", async () => {
    await using _world = playCluster({
      down: ids,
      errorAt: (host) => (host === "10.0.0.2" ? "revoked" : null),
    });
    expect(await ask([target("boat.test")])).toMatchObject([{}, { error: "revoked" }]);
  });

  test("looks beyond a first address whose node has not joined yet", async () => {
    await using world = playCluster();
    world.strangers["10.0.0.4"] = withoutMembers(4);
    const rows = await ask([target("10.0.0.4")], [at("n1.test")]);
    expect(states(rows)).toEqual([...expected([]), [4, true]]);
  });

  test("does not fall back to the configured names if a follower responds", async () => {
    await using world = playCluster({ listsNames: true });
    delete world.names["n3.test"];
    expect(states(await ask([target("10.0.0.1")], [at("boat.test")]))).toEqual(expected([3]));
  });

  test("needs no name server while the known addresses respond", async () => {
    await using world = playCluster();
    await ask([target("10.0.0.1")], [at("boat.test")]);
    expect(world.seen.lookups).toEqual([]);
  });
});

test.each([
  ["boat.test", "silent for 500 ms"],
  ["n1.test", "node1 answers there"],
])("a silent node that was last seen at %s is reported as %p", async (name, error) => {
  await using _world = playCluster({ down: [2] });
  expect(await status([target(name, 2)])).toContainEqual(expect.objectContaining({ id: 2, error }));
});

test.each([1, null])("another cluster at the name of node %p is reported", async (id) => {
  await using world = playCluster();
  world.names["n1.test"] = ["10.0.0.1", "fd00::1"];
  const { nodes } = await queryCluster(
    { ...access, clusterId: 8, nodes: [target("n1.test", id)] },
    500,
  );
  expect(nodes[0]).toMatchObject({ address: at("n1.test"), other: { cluster: 7 } });
});

test("a new client's `status` finds the leader although its first address is down", async () => {
  await using _world = playCluster({ down: [1] });
  const client = { nodes: [target("10.0.0.1")], namedNodes: [at("boat.test")], cluster: 0 };
  expect((await queryStatus(client, 500)).leader).toBe(3);
});

test.each(ids)("a node can join through a shared name while node %d is down", async (id) => {
  await using world = playCluster({ down: [id], listsNames: true });
  const { signal } = new AbortController();
  expect(await world.time.finish(discoverClusterId([at("boat.test")], {}, signal))).toBe(7);
  const request = { ...access, action: { kind: "change" }, nodes: () => [at("boat.test")] };
  expect(await world.time.finish(runAdminRequest(request))).toEqual({ kind: "done" });
});

test("an admin request tries each address of the name in a redirect", async () => {
  await using world = playCluster({ listsNames: true });
  world.names["n3.test"] = ["fd00::3", "10.0.0.3"];
  const request = { ...access, action: { kind: "change" }, nodes: () => [at("10.0.0.1")] };
  await world.time.finish(runAdminRequest(request));
  expect(world.asked).toEqual(["10.0.0.1", "fd00::3", "10.0.0.3"]);
});

test("an admin request reaches a leader whose name also leads to its followers", async () => {
  await using world = playCluster({ listsNames: true });
  world.names["n3.test"] = world.names["boat.test"];
  const request = { ...access, action: { kind: "change" }, nodes: () => [at("10.0.0.1")] };
  expect(await world.time.finish(runAdminRequest(request))).toEqual({ kind: "done" });
  expect(world.asked).toEqual(["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
});

test("an admin request follows a redirect to a node that was a follower earlier", async () => {
  await using world = playCluster();
  const nodes = () => {
    // Node 2 redirects the first attempt to node 3, which then stops.
    world.down = world.asked.length === 0 ? [] : [3];
    return [at("10.0.0.2"), at("10.0.0.1")];
  };
  const request = { ...access, action: { kind: "change" }, nodes };
  expect(await world.time.finish(runAdminRequest(request))).toEqual({ kind: "done" });
  expect(world.asked).toEqual(["10.0.0.2", "10.0.0.3", "10.0.0.1", "10.0.0.2"]);
});

test("an observer reports two processes that claim the same ID", async () => {
  await using world = playCluster();
  world.strangers["10.0.0.4"] = withoutMembers(1);
  const rows = await observeTwice([target("10.0.0.1"), target("10.0.0.4")]);
  expect(rows.map(({ node }) => node)).toEqual([1, 1, 2, 3]);
});

test("an observer of one node never asks the others", async () => {
  await using world = playCluster({ down: [1] });
  const own = { nodes: [target("10.0.0.1")], namedNodes: [at("boat.test")], followsMembers: false };
  await new ClusterObserver({ ...access, ...own }).observe();
  expect(world.asked).toEqual(["10.0.0.1"]);
});

test("an observer's listener hears of each node once, even if its name has no address", async () => {
  await using world = playCluster({ listsNames: true });
  delete world.names["n3.test"];
  const heard = [];
  const nodes = [target("10.0.0.1"), target("n1.test")];
  await new ClusterObserver({ ...access, nodes, onMessage: (one) => heard.push(one) }).observe();
  expect(states(heard)).toEqual(expected([3]));
});

test.each([1, 2, 3, 4])(
  "an observer lists each node once while nodes stop, move and reuse addresses (seed %d)",
  async (seed) => {
    await using world = playCluster();
    const random = seededRandom(seed);
    const nodes = ids.map((id) => target(world.hosts[id]));
    const names = ids.map((id) => target(`n${id}.test`, id));
    const namedNodes = seed % 2 === 0 ? names.map(({ address }) => address) : undefined;
    const observer = new ClusterObserver({ ...access, nodes, namedNodes });
    for (let step = 0; step < 60; step++) {
      const id = 1 + random.below(3);
      const host = `10.0.0.${1 + random.below(8)}`;
      if (!Object.values(world.hosts).includes(host)) world.move(id, host);
      world.down = random.below(3) === 0 ? [id] : [];
      await world.time.advance(1000);
      const learned = names.filter(() => random.below(2) === 0);
      expect(states(await observer.observe(learned))).toEqual(expected(world.down));
    }
    world.down = [];
    await observer.observe();
    await world.time.advance(1000);
    world.asked.length = 0;
    await observer.observe(names);
    expect([world.asked, world.open.size]).toEqual([Object.values(world.hosts), 3]);
  },
);

test("an observer keeps reporting the error of the node that it found under a shared name", async () => {
  await using world = playCluster({ down: [1], errorAt: (host) => `${host} is down` });
  const observer = new ClusterObserver({ ...access, nodes: [target("boat.test")] });
  await observer.observe();
  world.down = ids;
  for (const _ of [1, 2]) {
    const errors = (await observer.observe()).map(({ error }) => error);
    expect(errors).toEqual(ids.map((id) => `10.0.0.${id} is down`));
  }
});

test("an observer that is closed during a lookup opens no socket", async () => {
  await using world = playCluster();
  const observer = new ClusterObserver({ ...access, nodes: [target("boat.test")] });
  const observed = observer.observe();
  observer.close();
  await observed;
  expect(world.open.size).toBe(0);
});
