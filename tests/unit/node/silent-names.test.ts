/** Tests that a node finds the other members while the name server ignores some of their names. */
import { afterEach, describe, expect, test } from "bun:test";
import * as dns from "node:dns/promises";
import * as nodeClients from "../../../src/connection/node-client.ts";
import { discoverClusterId, updateMembership } from "../../../src/node/join.ts";
import { addressSettings } from "../../../src/node/open-node.ts";
import { lookupDirectly } from "../../../src/platform/direct-lookup.ts";
import { giveUpMs, mockNameServer } from "../../support/harness/name-server.ts";
import { restoreStubs, stub } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

const { signal } = new AbortController();
let nameCount = 0;

/**
 * Gives each answer a name that is new to the process. `direct.names` is what the runtime's own DNS
 * client sees, which is the same at first.
 */
function start(answers) {
  const hosts = answers.map(() => `member${nameCount++}.test`);
  const server = mockNameServer(Object.fromEntries(hosts.map((host, at) => [host, answers[at]])));
  const direct = { names: { ...server.names }, lookups: [], delayMs: 0 };
  stub(Bun.dns, "lookup", async (host, { backend }) => {
    const answer = direct.names[host];
    direct.lookups.push(`${backend} ${host}`);
    await server.time.sleep(answer === "silent" ? 3000 : direct.delayMs);
    if (!Array.isArray(answer)) throw new Error(`cannot resolve ${host}`);
    return answer.map((address) => ({ address }));
  });
  const config = { peers: [], listen: { host: "10.0.0.9" }, join: null };
  const { resolveHost } = addressSettings(config, { warn: () => {} });
  /** Uses the names as a node does, and returns their addresses. */
  async function use(ms: number) {
    for (
      const end = server.time.now() + ms;
      server.time.now() < end;
      await server.time.advance(250)
    )
      for (const host of hosts) resolveHost(host);
    return hosts.flatMap((host) => resolveHost(host));
  }
  const addresses = hosts.map((host) => ({ host, port: 7101 }));
  return { ...server, hosts, addresses, direct, use };
}

describe("a node", () => {
  test.each([
    ["the first name", ["silent", ["10.0.0.1"], ["10.0.0.2"]]],
    ["the last names", [["10.0.0.1"], ["10.0.0.2"], "silent", "silent"]],
    ["several names", ["silent", "silent", ["10.0.0.1"], "silent", ["10.0.0.2"]]],
  ])("finds its peers with one thread although the name server ignores %s", async (_, answers) => {
    await using server = start(answers);
    expect(await server.use(250)).toEqual(["10.0.0.1", "10.0.0.2"]);
    await server.use(2000);
    expect(server.seen.runningMax).toBe(1);
  });

  test("does not go out of turn while the system answers in time", async () => {
    await using server = start([["10.0.0.1"], undefined]);
    await server.use(2000);
    expect([server.direct.lookups, server.time.timerCount()]).toEqual([[], 1]);
  });

  test("asks for each name once at a time, and until it has an address", async () => {
    await using server = start(["silent", ["10.0.0.1"]]);
    await server.use(5000);
    const [silent, answered] = server.hosts.map((host) => `c-ares ${host}`);
    expect(server.direct.lookups).toEqual([silent, answered, silent]);
  });

  test("finds a peer whose name only appears during the wait", async () => {
    await using server = start(["silent", undefined]);
    expect(await server.use(2000)).toEqual([]);
    server.direct.names[server.hosts[1]] = ["10.0.0.1"];
    expect(await server.use(750)).toEqual(["10.0.0.1"]);
  });

  test.each([
    ["before", 0],
    ["after", giveUpMs],
  ])("prefers the system's answer to one that arrives %s it", async (_, delayMs) => {
    await using server = start(["silent", ["10.0.0.1"]]);
    server.direct.names[server.hosts[1]] = ["10.0.0.7"];
    server.direct.delayMs = delayMs;
    expect(await server.use(giveUpMs + 500)).toEqual(["10.0.0.1"]);
  });
});

describe("a joining node does not wait for a silent name", () => {
  test("to learn the cluster ID", async () => {
    await using server = start(["silent", ["10.0.0.1"]]);
    const query = stub(nodeClients, "queryStatus", async ({ nodes }) =>
      nodes.map(() => ({ kind: "answered", cluster: 7 })),
    );
    expect(await server.time.finish(discoverClusterId(server.addresses, {}, signal))).toBe(7);
    expect(query.mock.lastCall[0].nodes).toEqual([server.addresses[1]]);
    expect(server.time.now()).toBeLessThan(300);
  });

  test("to be added", async () => {
    await using server = start(["silent", ["10.0.0.1"]]);
    const asked = [];
    stub(nodeClients, "runAdminRequest", async ({ nodes }) => {
      while (nodes().length === 0) await server.time.sleep(100);
      asked.push(...nodes());
      return { kind: "done" };
    });
    const text = "(node 1 (role leader) (term 1) (commit 0) (log (last 0)))";
    stub(nodeClients, "queryStatus", async ({ nodes }) =>
      nodes.map(() => ({ kind: "answered", cluster: 7, text })),
    );
    const join = { addresses: server.addresses, as: "learner", replaces: null };
    const current = { voters: [], outgoing: [], learners: [] };
    const joining = updateMembership({
      config: { id: 4, join, peers: new Map(), advertise: { host: "10.0.0.9", port: 7101 } },
      identity: {},
      start: { isFirstStart: true, isLogEmpty: true },
      replica: { cluster: 7, state: { membership: { current } } },
      log: { info: () => {} },
      signal,
      onMember: () => {},
    });
    await server.time.finish(joining);
    expect(asked).toEqual([server.addresses[1]]);
  });
});

test("on Node.js, a lookup out of turn returns the addresses of either IP version", async () => {
  const records = { 4: { both: ["10.0.0.1"] }, 6: { both: ["fd00::1"], six: ["fd00::2"] } };
  for (const version of [4, 6])
    stub(
      dns.Resolver.prototype,
      `resolve${version}`,
      async (host) => records[version][host] ?? Promise.reject(new Error("no data")),
    );
  const { bun } = process.versions;
  process.versions.bun = undefined;
  const lookups = ["both", "six", "unknown"].map((host) => lookupDirectly(host));
  process.versions.bun = bun;
  expect(await Promise.all(lookups)).toEqual([["10.0.0.1", "fd00::1"], ["fd00::2"], []]);
});
