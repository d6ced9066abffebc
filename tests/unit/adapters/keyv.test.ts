/** Tests the Keyv adapter on a simulated cluster, without the Keyv package. */
import { expect, test } from "bun:test";
import { KeyvBoat } from "../../../src/adapters/keyv.ts";
import { testCluster } from "../../../src/testing.ts";

test("keyv: clear() leaves other namespaces intact, and a key is deleted when its TTL expires", async () => {
  await using cluster = await testCluster();
  const boat = await cluster.connect();
  const store = new KeyvBoat(boat);
  store.namespace = "a";
  await store.set("a:k", "1");
  await store.set("ab:k", "2");
  await store.set("ab:short", "3", 1000);
  await store.clear();
  await cluster.advance("5s");
  expect((await boat.list()).map(({ key }) => key)).toEqual(["keyv/ab:k"]);
});

test("keyv: a fractional TTL is accepted", async () => {
  await using cluster = await testCluster();
  expect(await new KeyvBoat(await cluster.connect()).set("k", "v", 1500.5)).toBe(true);
});

test("keyv: delete() returns whether the key existed", async () => {
  await using cluster = await testCluster();
  const store = new KeyvBoat(await cluster.connect());
  await store.set("k", "v");
  expect([await store.delete("k"), await store.delete("k")]).toEqual([true, false]);
});
