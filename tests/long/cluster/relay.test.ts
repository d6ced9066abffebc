/**
 * Tests the library through the gateway's WebSocket. All calls work as they do over UDP, even if
 * the gateway crashes while they are in flight.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { type Boat, connect } from "../../../src/index.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  RealCluster,
  runExecutable,
  steadyLeaderFlag,
} from "../../support/harness/real-cluster.ts";

const basePort = await freePorts();
const server = `127.0.0.1:${basePort - 1}`;
let cluster: RealCluster;
let boat: Boat;

beforeAll(async () => {
  await buildExecutable();
  cluster = await RealCluster.up({ size: 1, basePort });
  await eventually("the server responds", () => fetch(`http://${server}/livez`).catch(() => null));
  boat = await connect({ nodes: `ws://${server}`, secretFile: cluster.secretFile });
});
afterAll(async () => {
  boat.close();
  await cluster.destroy();
});

test("reads, writes, large values, watches and locks work over the WebSocket", async () => {
  const large = "x".repeat(300_000);
  const { revision } = await boat.put("w/1", "one");
  await boat.put("w/2", large);
  expect((await boat.get("w/2"))?.text()).toBe(large);
  const changes: string[] = [];
  for await (const change of boat.watch({ prefix: "w/", after: revision - 1 })) {
    changes.push(change.key);
    if (changes.length === 2) break;
  }
  expect(changes).toEqual(["w/1", "w/2"]);
  expect(await boat.lock("deploy", async ({ signal }) => signal.aborted)).toBe(false);
});

test("if the gateway is killed, every increment still takes effect exactly once, and a watch misses nothing", async () => {
  const count = 60;
  const seen: (string | undefined)[] = [];
  const { revision } = await boat.put("n", "0");
  const watching = (async () => {
    for await (const change of boat.watch({ prefix: "n", after: revision })) {
      seen.push(change.type === "put" ? change.text() : undefined);
      if (seen.length === count) break;
    }
  })();
  for (let at = 0; at < count; at++) {
    if (at === count / 2) process.kill(await cluster.gatewayPid(), "SIGKILL");
    await boat.increment("n", 1, { timeoutMs: 20_000 });
  }
  await watching;
  expect(seen).toEqual(Array.from({ length: count }, (_, at) => `${at + 1}`));
});

test("connecting to a gateway that does not exist fails with `unreachable`", async () => {
  const failed = await connect({ nodes: "ws://127.0.0.1:1" }).catch((error: unknown) => error);
  expect(failed).toMatchObject({ code: "unreachable", applied: "no" });
});

test("nodes known by host name serve WebSocket clients, including pages from the origins in --http-origin", async () => {
  const { folder, secretFile } = cluster;
  const ids = [1, 2, 3];
  const portOf = (id: number): number => basePort + 3 + id;
  const http = `127.0.0.1:${portOf(0)}`;
  const peers = ids.map((id) => `${id}=localhost:${portOf(id)}`).join(",");
  const nodes = ids.map((id) => {
    const flags = [`--id=${id}`, `--listen=127.0.0.1:${portOf(id)}`, `--peers=${peers}`];
    flags.push(`--data=${folder}/named${id}`, `--secret-file=${secretFile}`, steadyLeaderFlag);
    if (id === 1) flags.push(`--http=${http}`, "--http-origin=https://app.example");
    return Bun.spawn([executable, "node", ...flags], { stderr: "ignore" });
  });
  try {
    await eventually(
      "ready",
      async () => (await fetch(`http://${http}/readyz`).catch(() => null))?.ok || null,
    );
    const statusFor = async (path: string, origin: string) =>
      (await fetch(`http://${http}${path}`, { headers: { origin } })).status;
    expect(await statusFor("/client", "https://app.example")).toBe(426);
    expect(await statusFor("/client", "https://other.example")).toBe(403);
    expect(await statusFor("/status", "https://app.example")).toBe(403);

    await using client = await connect({ nodes: `ws://${http}`, secretFile, timeoutMs: 60_000 });
    expect(await client.increment("visits")).toBe(1);
    // Two nodes can elect a leader before the third has started.
    const status = await eventually("all nodes respond", async () => {
      const found = await client.status();
      return found.nodes.every(({ error }) => error === null) ? found : null;
    });
    expect(status).toMatchObject({ quorum: "yes", nodes: ids.map((id) => ({ id })) });
    for (const id of ids) {
      const target = [`--nodes=127.0.0.1:${portOf(id)}`, `--secret-file=${secretFile}`];
      expect(await runExecutable(["cluster", "transfer", `${id}`, ...target])).toMatchObject({
        exit: 0,
      });
      expect(await client.increment("visits")).toBe(1 + id);
    }
  } finally {
    for (const node of nodes) node.kill("SIGKILL");
    await Promise.all(nodes.map(({ exited }) => exited));
  }
});

test("1,000 clients with one watch each all receive every change", async () => {
  const { revision } = await boat.put("many", "0");
  const options = { nodes: `ws://${server}`, secretFile: cluster.secretFile, timeoutMs: 60_000 };
  const clients: Boat[] = [];
  const openWatch = async () => {
    const client = await connect(options);
    clients.push(client);
    const changes = client.watch({ prefix: "many", after: revision - 1 });
    await changes.next();
    return changes;
  };
  try {
    const watches: ReturnType<Boat["watch"]>[] = [];
    while (watches.length < 1000)
      watches.push(...(await Promise.all(Array.from({ length: 50 }, openWatch))));
    for (const value of ["1", "2", "3"]) {
      const written = await boat.put("many", value, { timeoutMs: 60_000 });
      const received = await Promise.all(watches.map((changes) => changes.next()));
      expect(received.filter((next) => next.value?.revision === written.revision)).toHaveLength(
        1000,
      );
    }
  } finally {
    for (const client of clients) client.close();
  }
});
