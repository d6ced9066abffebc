import { expect, test } from "bun:test";
import { testCluster } from "../../../../src/testing.ts";

test("a put whose condition fails reports the key's revision", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const boat = await cluster.connect();
  const { revision } = await boat.put("k", "old");
  for (const condition of [{ ifAbsent: true }, { ifRevision: revision + 1 }]) {
    const error = await boat.put("k", "new", condition).catch((error) => error);
    expect(error).toMatchObject({ name: "ConditionFailedError", applied: "no", revision });
  }
});
