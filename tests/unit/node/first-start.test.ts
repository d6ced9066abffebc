import { afterAll, expect, spyOn, test } from "bun:test";
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseAddress } from "../../../src/base/address.ts";
import { toNodeConfig } from "../../../src/embedded/config.ts";
import { open } from "../../../src/embedded.ts";
import { parsePeers } from "../../../src/node/config.ts";
import { checkFirstStart } from "../../../src/node/first-start.ts";
import { processHost } from "../../../src/node/process-host.ts";
import { startNode } from "../../../src/node/start-node.ts";
import * as localHosts from "../../../src/platform/local-hosts.ts";
import { receivesAt } from "../../../src/platform/local-hosts.ts";
import { ensureSecretFile } from "../../../src/platform/secret-file.ts";
import { useFastMachine } from "../../support/harness/fast-machine.ts";
import { freePorts } from "../../support/harness/ports.ts";

useFastMachine();

const folder = mkdtempSync(join(tmpdir(), "rusty-boat-"));
afterAll(() => rmSync(folder, { recursive: true }));

const names = { here: ["127.0.1.1"], there: ["192.0.2.9"], unknown: [] };

/**
 * Runs the first-start check for node 2. Returns the error code and first suggestion, or null if
 * the node may start.
 */
function check(listen: string, peerList: string, { advertise = "", data = "new" } = {}) {
  const peers = parsePeers(peerList);
  const settings = {
    ...{ id: 2, peers, listen: parseAddress(listen), dataFolder: join(folder, data) },
    advertise: parseAddress(advertise) ?? peers.get(2),
  };
  return checkFirstStart(settings, async (host) => names[host] ?? [host]).then(
    () => null,
    ({ details }) => `${details.code}: ${details.suggestions[0]}`,
  );
}

const refusal = "wrong-id: if this is node 3: --id 3";

test.each([
  ["127.0.0.1:3", "1=127.0.0.1:1,2=127.0.0.1:2,3=127.0.0.1:3"],
  ["192.0.2.3:1", "2=192.0.2.2:1,3=192.0.2.3:1"],
  ["0.0.0.0:3", "2=127.0.0.1:2,3=127.0.0.1:3"],
  ["[::]:1", "2=there:1,3=here:1"],
  ["0.0.0.0:1", "2=unknown:1,3=here:1"],
  ["192.0.2.9:1", "2=unknown:1,3=there:1"],
  ["there:1", "2=192.0.2.2:1,3=192.0.2.9:1"],
  ["unknown:1", "2=there:1,3=unknown:1"],
])("a new node 2 listening on %s is rejected with the peers %s", async (listen, peers) => {
  expect(await check(listen, peers)).toBe(refusal);
});

test("a new node that advertises a peer's address is rejected", async () => {
  expect(await check("0.0.0.0:9", "2=unknown:1,3=there:1", { advertise: "there:1" })).toBe(refusal);
});

test.each([
  ["at its own address", "127.0.0.1:2", "2=127.0.0.1:2,3=127.0.0.1:3"],
  ["behind a forwarded port", "0.0.0.0:1", "2=192.0.2.2:1,3=192.0.2.3:1"],
  ["whose peers have no address yet", "0.0.0.0:1", "2=unknown:1,3=there:1"],
  ["whose machine also has the address of a peer", "0.0.0.0:1", "2=127.0.0.2:1,3=127.0.0.3:1"],
])("a new node %s is allowed to start", async (_, listen, peers) => {
  expect(await check(listen, peers)).toBeNull();
});

test.each([
  ["2=there:1,3=unknown:1", "unknown cannot be resolved yet"],
  ["2=here:1,3=unknown:1", null],
  ["2=there:1,3=192.0.2.3:1", null],
])("with the peers %s, the check's obstacle is %p", async (peerList, obstacle) => {
  const peers = parsePeers(peerList);
  const listen = parseAddress("0.0.0.0:1");
  const settings = {
    id: 2,
    peers,
    listen,
    advertise: peers.get(2),
    dataFolder: join(folder, "new"),
  };
  expect(await checkFirstStart(settings, async (host) => names[host] ?? [host])).toBe(obstacle);
});

const port = await freePorts();

test("a new node that cannot list the machine's addresses logs that it cannot check its id", async () => {
  const text = "cannot check that its id";
  const peers = `1=127.0.0.1:${port + 1},2=127.0.0.1:${port + 2}`;
  using _ = spyOn(localHosts, "ownAddresses").mockReturnValue([]);
  const secretFile = join(folder, "secret");
  ensureSecretFile(secretFile);
  const settings = { id: 1, listen: `0.0.0.0:${port}`, data: join(folder, text), secretFile };
  const { promise: warning, resolve: warn } = Promise.withResolvers();
  const log = { print() {}, info() {}, warn };
  const node = startNode(toNodeConfig({ ...settings, peers }, "open"), log, processHost());
  expect(await warning.finally(() => node.stop())).toMatch(new RegExp(`${text}.*AF_NETLINK`));
});

test("a node may move to a peer's former address, but may not take over the peer's folder", async () => {
  const peers = "2=127.0.0.1:2,3=127.0.0.1:3";
  writeFileSync(join(folder, "node3.log"), "");
  expect(await check("127.0.0.1:3", peers, { data: "" })).toBe(refusal);
  writeFileSync(join(folder, "node2.log"), "");
  expect(await check("127.0.0.1:3", peers, { data: "" })).toBeNull();
});

test("a wildcard address matches the machine's own addresses, and 0.0.0.0 matches only IPv4", () => {
  const own = ["10.0.0.3", "fd00::3"];
  const hosts = ["10.0.0.3", "10.0.0.4", "fd00::3"];
  expect(hosts.map((host) => receivesAt("0.0.0.0", host, own))).toEqual([true, false, false]);
  expect(hosts.map((host) => receivesAt("::", host, own))).toEqual([true, false, true]);
});

test("an embedded node with the wrong ID is rejected before it creates a journal [slow]", async () => {
  const data = join(folder, "embedded");
  const peers = "1=127.0.0.1:1,2=127.0.0.1:2,3=127.0.0.1:3";
  const error = await open({ data, id: 2, peers, listen: "127.0.0.1:3", insecure: true }).catch(
    (error) => error,
  );
  expect(error).toMatchObject({ code: "wrong-id", message: expect.stringContaining("`peers`") });
  expect(readdirSync(data).filter((name) => name.endsWith(".log"))).toEqual([]);
});
