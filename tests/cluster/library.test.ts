/**
 * Tests the library against real nodes. The behavior of individual calls is tested on a simulated
 * cluster, in tests/unit/library.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { type Boat, BoatError, type Change, connect } from "../../src/index.ts";
import { freePorts } from "../harness/ports.ts";
import { buildExecutable, eventually, RealCluster } from "../harness/real-cluster.ts";

const basePort = await freePorts();
const nodes = `127.0.0.1:${basePort},127.0.0.1:${basePort + 1},127.0.0.1:${basePort + 2}`;

let cluster: RealCluster;
let boat: Boat;

beforeAll(async () => {
  await buildExecutable();
  cluster = await RealCluster.up({ size: 3, basePort, flags: ["--http=off"] });
  boat = await connect({ nodes, secretFile: cluster.secretFile });
});

afterAll(async () => {
  boat?.close();
  await cluster?.destroy();
});

/** Returns the error that `call` rejects with. Throws if the call succeeds. */
const errorOf = (call: Promise<unknown>): Promise<BoatError> =>
  call.then(
    () => {
      throw new Error("the call succeeded");
    },
    (error) => {
      if (error instanceof BoatError) return error;
      throw error;
    },
  );

test("a watch reports every change exactly once, even if the leader is killed", async () => {
  const stop = new AbortController();
  const seen: string[] = [];
  const collect = async (changes: AsyncIterable<Change>) => {
    for await (const change of changes) {
      seen.push(change.type === "put" ? change.text() : "deleted");
      if (seen.at(-1) === "deleted") stop.abort();
    }
  };
  const { revision } = await boat.put("before", "");
  const watching = collect(boat.watch({ prefix: "w/", after: revision, signal: stop.signal }));
  const written = Array.from({ length: 40 }, (_, at) => `${at}`);
  for (const text of written) {
    if (text === "20") await cluster.runClusterCommand("kill", `${await cluster.leader()}`);
    await boat.put("w/k", text, { timeoutMs: 15_000 });
  }
  await boat.delete("w/k");
  await watching;
  expect(seen).toEqual([...written, "deleted"]);
  for (const { id, pid } of (await cluster.status()).nodes) {
    if (pid === null) await cluster.runClusterCommand("restart", `${id}`);
  }
});

test("a client that was given only one node's address keeps working after that node is killed", async () => {
  const client = await connect({
    nodes: `127.0.0.1:${basePort}`,
    secretFile: cluster.secretFile,
  });
  await client.put("k", "before");
  await cluster.runClusterCommand("kill", "1");
  await client.put("k", "after", { timeoutMs: 15_000 });
  expect((await client.get("k"))?.text()).toBe("after");
  const change = client.watch({ prefix: "k" }).next();
  await client.put("k", "watched");
  expect((await change).value).toMatchObject({ key: "k" });
  expect(await client.status({ timeoutMs: 300 })).toMatchObject({ quorum: "yes" });
  client.close();
  await cluster.runClusterCommand("restart", "1");
});

test("if no node responds, a lock aborts its signal before another client could acquire it", async () => {
  const outage = await RealCluster.up({ size: 1, basePort: basePort + 10, flags: ["--http=off"] });
  try {
    const client = await connect({
      nodes: `127.0.0.1:${basePort + 10}`,
      secretFile: outage.secretFile,
    });
    const ttlMs = 1500;
    const began = performance.now();
    const result = await errorOf(
      client.lock("alone", { ttlMs }, async ({ signal }) => {
        await outage.runClusterCommand("kill", "1");
        await eventually("the signal is aborted", () => (signal.aborted ? true : null));
      }),
    );
    expect(result).toMatchObject({ name: "LockLostError" });
    expect(performance.now() - began).toBeGreaterThan(ttlMs / 2);
    expect(await errorOf(client.get("k", { timeoutMs: 300 }))).toMatchObject({ applied: "no" });
    expect(await errorOf(client.put("k", "", { signal: AbortSignal.abort() }))).toMatchObject({
      ...{ name: "AbortError", applied: "no" },
    });
    client.close();
  } finally {
    await outage.destroy();
  }
});
