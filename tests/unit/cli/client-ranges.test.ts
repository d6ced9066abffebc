/** Tests `ls --reverse`, `ls --count-only`, `del --in-parts` and `incr --ttl`. */
import { expect, test } from "bun:test";
import { client, FakeCluster } from "./client-support.ts";

function clusterWith(keys: readonly string[]): FakeCluster {
  const cluster = new FakeCluster();
  for (const key of keys) cluster.write(key, "v");
  return cluster;
}

test("ls --reverse lists keys in descending order, and --count-only counts them", async () => {
  const cluster = clusterWith(["k1", "k2", "k3", "z"]);
  const ls = (...flags: string[]) => client(["ls", "k", ...flags], { cluster });
  expect((await ls("--reverse", "--limit", "2", "--values")).stdout).toBe("k3 = v\nk2 = v\n");
  expect((await ls("--count-only")).stdout).toBe("3\n");
  expect((await ls("--count-only", "--at", "3", "--json")).stdout).toBe(
    '{"ok":true,"prefix":"k","revision":3,"count":2}\n',
  );
  expect((await ls("--count-only", "--limit", "2")).exit).toBe(2);
});

test("del --in-parts deletes more keys than a single request can", async () => {
  const keys = Array.from({ length: 1100 }, (_, at) => `k${at}`.padEnd(1024, "x"));
  const cluster = clusterWith([...keys, "z"]);
  const { stdout } = await client(["del", "--prefix", "k", "--in-parts", "--json"], { cluster });
  expect([JSON.parse(stdout).keys, cluster.store.keys.size]).toEqual([1100, 1]);
});

test("incr accepts --ttl but ignores the RUSTY_BOAT_TTL variable", async () => {
  const cluster = new FakeCluster();
  await client(["incr", "a"], { cluster, environment: { RUSTY_BOAT_TTL: "1m" } });
  await client(["incr", "b", "--ttl", "1m"], { cluster });
  expect([...cluster.store.leases.byId.values()].map(({ keys }) => [...keys])).toEqual([["b"]]);
});
