/**
 * Starts clients and gateways with the address of only one node, and checks that all their features
 * keep working after that node has died.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { join } from "node:path";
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
import { step } from "../../support/harness/step.ts";

const basePort = await freePorts();
const [http, etcd] = [`127.0.0.1:${basePort + 9}`, `127.0.0.1:${basePort + 10}`];
const first = `127.0.0.1:${basePort}`;
let cluster: RealCluster;
let boat: Boat;
let access: readonly string[];
const children: Bun.Subprocess[] = [];

function start(...words: readonly string[]) {
  const child = Bun.spawn([executable, ...words, "--nodes", first, ...access], {
    ...{ stdin: "pipe", stdout: "pipe", stderr: "ignore" },
  });
  children.push(child);
  return child;
}

/**
 * Returns a function that reads the stream until the given string appears, and then returns
 * everything read so far.
 */
function reader(stream: ReadableStream<Uint8Array>) {
  const chunks = stream.values();
  let all = "";
  return async (text: string): Promise<string> => {
    while (!all.includes(text)) {
      const { value, done } = await chunks.next();
      if (done) throw new Error(`the output has ended without "${text}": ${all}`);
      all += Buffer.from(value).toString();
    }
    return all;
  };
}

const post = (path: string, request: object) =>
  fetch(`http://${etcd}/v3/${path}`, { method: "POST", body: JSON.stringify(request) });

let prompt: ReturnType<typeof start>;
let promptOutput: ReturnType<typeof reader>;
let etcdWatch: ReturnType<typeof reader>;

beforeAll(async () => {
  await buildExecutable();
  cluster = await RealCluster.up({ size: 3, basePort, flags: ["--http=off", steadyLeaderFlag] });
  access = ["--secret-file", cluster.secretFile, "--data", join(cluster.folder, "none")];
  start("cluster", "gateway", "--http", http);
  start("cluster", "etcd", "--etcd", etcd, "--etcd-insecure");
  prompt = start("client");
  promptOutput = reader(prompt.stdout);
  boat = await connect({ nodes: first, secretFile: cluster.secretFile });
  // The gateways answer these requests without contacting the nodes.
  for (const url of [`http://${http}/`, `http://${etcd}/version`])
    await eventually(url, () => fetch(url).catch(() => null));
  await boat.put("started", "yes, it has");
  prompt.stdin.write("get started\n");
  await promptOutput("yes, it has");
  etcdWatch = reader((await post("watch", { create_request: { key: btoa("etcd") } })).body!);
  await etcdWatch('"created":true');
  await cluster.runClusterCommand("kill", "1");
  await cluster.leader(1);
});

afterAll(async () => {
  boat.close();
  for (const child of children) child.kill("SIGKILL");
  await cluster.destroy();
});

type Listed = { readonly nodes: readonly { readonly role?: string | null }[] };
const rolesOf = ({ nodes }: Listed) => nodes.flatMap(({ role }) => role ?? []).sort();

test("the library's `status` reports the surviving nodes", async () => {
  expect(rolesOf(await boat.status())).toEqual(["follower", "leader"]);
});

test("the HTTP gateway's status and metrics report the surviving nodes", async () => {
  const status = (await (await fetch(`http://${http}/status`)).json()) as Listed;
  expect(rolesOf(status)).toEqual(["follower", "leader"]);
  expect(await (await fetch(`http://${http}/metrics`)).text()).toContain('node="3"');
});

test("the WebSocket relay keeps serving the library and the CLI", async () => {
  const nodes = `ws://127.0.0.1:${basePort + 11}, ws://${http}`;
  await using relayed = await connect({ nodes, secretFile: cluster.secretFile });
  await relayed.put("relayed", "1");
  const run = (...words: string[]) => runExecutable([...words, "--nodes", nodes, ...access]);
  expect(await run("client", "get", "relayed")).toMatchObject({ exit: 0, stdout: "1" });
  const { stdout } = await run("cluster", "status", "--json");
  expect(rolesOf(JSON.parse(stdout))).toEqual(["follower", "leader"]);
});

test("the etcd API keeps serving requests, and an existing watch continues", async () => {
  const value = btoa("after the death");
  expect((await post("kv/put", { key: btoa("etcd"), value })).status).toBe(200);
  expect(await etcdWatch(value)).not.toContain("canceled");
});

test("the interactive prompt keeps serving requests", async () => {
  await boat.put("later", "after the death");
  prompt.stdin.write("get later\n");
  expect(await promptOutput("after the death")).toEndWith("after the death\n");
});

test("`status` at the interactive prompt reports the surviving nodes", async () => {
  prompt.stdin.write("status\n");
  expect(await promptOutput("follower")).toContain(`127.0.0.1:${basePort + 2}`);
});

test("the gateways can still transfer leadership and remove a member", async () => {
  await step("the etcd API lists the members and transfers leadership", async () => {
    const { members } = (await (await post("cluster/member/list", {})).json()) as { members: [] };
    expect(members).toHaveLength(3);
    const targetID = 5 - (await cluster.leader(1));
    expect((await post("maintenance/transfer-leadership", { targetID })).status).toBe(200);
    expect(await cluster.leader()).toBe(targetID);
  });

  await step("a node that was removed does not fail the health check", async () => {
    expect((await fetch(`http://${http}/readyz`)).status).toBe(200);
    expect((await fetch(`http://${http}/readyz?nodes`)).status).toBe(503);
    expect(
      (await runExecutable(["cluster", "remove", "1", "--nodes", `ws://${http}`, ...access])).exit,
    ).toBe(0);
    const check = async () => ((await fetch(`http://${http}/readyz?nodes`)).ok ? "ready" : null);
    expect(await eventually("the server is ready", check)).toBe("ready");
  });
});
