/**
 * Tests how mirrors behave when a real node is replaced by one with the same address but a
 * different cluster ID.
 */
import { beforeAll, expect, test } from "bun:test";
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { type Boat, connect } from "../../src/index.ts";
import { freePorts } from "../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  temporaryFolder,
} from "../support/harness/real-cluster.ts";

const basePort = await freePorts();

beforeAll(buildExecutable);

const address = `127.0.0.1:${basePort}`;

async function connectWith(variables: Record<string, string>): Promise<Boat> {
  Object.assign(process.env, variables);
  return await connect({ timeoutMs: 4000 }).finally(() => {
    for (const name of Object.keys(variables)) delete process.env[name];
  });
}

test("mirrors and calls switch to a new cluster at the same address, unless the client was given a cluster ID [slow]", async () => {
  const folder = temporaryFolder();
  await using ends = new AsyncDisposableStack();
  ends.defer(() => rmSync(folder, { recursive: true }));
  const start = async (cluster: string, values: Record<string, string>) => {
    const flags = [`--listen=${address}`, `--cluster-id=${cluster}`, `--data=${folder}/${cluster}`];
    const node = Bun.spawn([executable, "node", "--id=1", "--insecure", ...flags], {
      stdio: ["ignore", "ignore", "ignore"],
    });
    const kill = async (): Promise<void> => {
      node.kill("SIGKILL");
      await node.exited;
    };
    ends.defer(kill);
    writeFileSync(join(folder, "cluster.json"), JSON.stringify({ cluster, nodes: [{ address }] }));
    const boat = ends.use(await connect({ nodes: address, timeoutMs: 20_000 }));
    await boat.txn({ do: Object.entries(values).map(([put, value]) => ({ put, value })) });
    return { boat, kill };
  };
  const old = await start("00000000aaaa", { "c/color": "red", "c/gone": "" });
  const byAddress = ends.use(await connectWith({ RUSTY_BOAT_NODES: address }));
  const byFile = ends.use(await connectWith({ RUSTY_BOAT_DATA: folder }));
  const byId = ends.use(
    await connectWith({ RUSTY_BOAT_NODES: address, RUSTY_BOAT_CLUSTER_ID: "00000000aaaa" }),
  );
  // The clients' short timeout is only meant for the calls that must fail.
  const timeoutMs = 20_000;
  const mirrors = await Promise.all([
    byAddress.mirror({ prefix: "c/", timeoutMs }),
    byAddress.namespace("c/").mirror({ timeoutMs }),
    byFile.mirror({ prefix: "c/", timeoutMs }),
  ]);
  const bound = await byId.mirror({ prefix: "c/", timeoutMs });
  const watch = byAddress.watch();
  await watch.ready;
  const watched = watch.next().catch((error) => error.code);

  await old.kill();
  const { boat } = await start("00000000bbbb", { "c/color": "green" });
  const show = (text: string) =>
    eventually(
      `the mirrors show ${text}`,
      () => {
        const texts = mirrors.map((mirror) => mirror.list().map((entry) => entry.text()));
        const areCurrent = mirrors.every(({ isCurrent, error }) => isCurrent && error === null);
        return (areCurrent && texts.every((all) => all.join() === text)) || null;
      },
      30_000,
    );
  await show("green");
  await boat.put("c/color", "blue");
  await show("blue");

  expect(await watched).toBe("replaced");
  expect((await byAddress.get("c/color", { timeoutMs }))?.text()).toBe("blue");
  await expect(byId.get("c/color")).rejects.toThrow("belongs to cluster 00000000bbbb");
  await eventually(
    "the bound mirror has tried to list",
    () => bound.error?.message.includes("belongs to cluster 00000000bbbb") || null,
  );
  expect([bound.isCurrent, bound.get("c/color")?.text()]).toEqual([false, "red"]);
});
