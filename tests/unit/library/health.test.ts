/** Tests the health check that an application uses as its readiness probe. */
import { expect, test } from "bun:test";
import { errorOf, useBench } from "./recipe-support.ts";

const t = useBench();
const isServing = async (boat) => (await boat.health()).isOk;

test("by default, a client without a node is healthy as long as the cluster has a quorum", async () => {
  await t.restart({ nodes: 3 });
  const { leader } = await t.boat.status();
  const [one, other] = [1, 2, 3].filter((id) => id !== leader);
  await t.cluster.kill(one);
  expect([await isServing(t.boat), (await t.boat.health({ check: "ready" })).isOk]).toEqual([
    true,
    false,
  ]);
  await t.cluster.kill(other);
  expect(await isServing(t.boat)).toBe(false);
});

test("every valid key is served, but a revoked key or a closed client is not", async () => {
  const named = await t.cluster.connect({ secret: await t.boat.createKey("x", { read: "x/" }) });
  expect(await isServing(named)).toBe(true);
  await t.boat.revokeKey("x");
  t.boat.close();
  expect([await isServing(named), await isServing(t.boat)]).toEqual([false, false]);
});

test("an invalid or aborted call throws", async () => {
  expect((await errorOf(t.boat.health({ timeoutMs: "soon" }))).message).toContain("timeoutMs");
  const aborter = new AbortController();
  const call = t.boat.health({ signal: aborter.signal });
  aborter.abort();
  expect((await errorOf(call)).code).toBe("aborted");
});
