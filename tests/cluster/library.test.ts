/**
 * Tests the library against real nodes that fail. The behavior of individual calls is tested in
 * tests/public.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { BoatError, connect } from "../../src/index.ts";
import { freePorts } from "../support/harness/ports.ts";
import { buildExecutable, eventually, RealCluster } from "../support/harness/real-cluster.ts";

const basePort = await freePorts();

let cluster: RealCluster;

beforeAll(async () => {
  await buildExecutable();
  cluster = await RealCluster.up({ size: 3, basePort, flags: ["--http=off"] });
});

afterAll(async () => {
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

test("a client that was given only one node's address keeps working after that node is killed", async () => {
  const client = await connect({
    nodes: `127.0.0.1:${basePort}`,
    secretFile: cluster.secretFile,
    timeoutMs: 30_000,
  });
  await client.put("k", "before");
  await cluster.runClusterCommand("kill", "1");
  await client.put("k", "after");
  expect((await client.get("k"))?.text()).toBe("after");
  const change = client.watch({ prefix: "k" }).next();
  await client.put("k", "watched");
  expect((await change).value).toMatchObject({ key: "k" });
  await eventually(
    "the status reports a quorum",
    async () => (await client.status({ timeoutMs: 300 })).quorum === "yes" || null,
  );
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
    const ttlMs = 4000;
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
