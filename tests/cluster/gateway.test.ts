/**
 * Tests the HTTP gateway of a real cluster and of a single node: its responses, the keys that it
 * requires, and that the nodes are unaffected if it crashes.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { decodeUtf8, encodeUtf8 } from "../../src/base/bytes.ts";
import { readClusterFile } from "../../src/devcluster/cluster-file.ts";
import type { FeedMessage } from "../../src/diagnostics/reports/cluster-activity.ts";
import { getOperation, type Operation, putOperation } from "../../src/operations/command.ts";
import { operationSchema, replySchema } from "../../src/operations/encoding.ts";
import { freePorts } from "../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  RealCluster,
  runExecutable,
  steadyLeaderFlag,
  temporaryFolder,
} from "../support/harness/real-cluster.ts";
import { posixTest } from "../support/harness/skip.ts";

const basePort = await freePorts();
const url = `http://127.0.0.1:${basePort - 1}`;
let cluster: RealCluster;
let authorization = "";

beforeAll(async () => {
  await buildExecutable();
  cluster = await RealCluster.up({ size: 3, basePort, flags: [steadyLeaderFlag] });
  authorization = `Bearer ${readClusterFile(cluster.folder)?.supervisor?.token}`;
  await eventually("the server responds", () => fetch(`${url}/livez`).catch(() => null));
});
afterAll(() => cluster.destroy());

const headers = () => ({ authorization });
const keyOf = async (role: string) => {
  const { stdout } = await cluster.runClusterCommand("client-secret", "--role", role);
  return { authorization: `Bearer ${stdout.trim()}` };
};

async function execute(operation: Operation, key: Record<string, string>) {
  const body = operationSchema.encode(operation) as Uint8Array<ArrayBuffer>;
  const response = await fetch(`${url}/request`, { method: "POST", body, headers: key });
  if (!response.ok) return response.status;
  return replySchema.decode(new Uint8Array(await response.arrayBuffer()));
}

test("on localhost, health checks, metrics and status do not require a key", async () => {
  await eventually("ready", async () => ((await fetch(`${url}/readyz`)).ok ? true : null));
  // The gateway leaves out a node that does not respond within a second.
  await eventually("the metrics show that node 3 has a leader", async () => {
    const metrics = await (await fetch(`${url}/metrics`)).text();
    return metrics.includes('etcd_server_has_leader{node="3"} 1') || null;
  });
  expect(await (await fetch(`${url}/status`)).json()).toMatchObject({ nodes: [{ id: 1 }, {}, {}] });
  expect(await (await fetch(url)).text()).toStartWith("<!doctype html>");
});

test("store requests and cluster controls require a key with the right role", async () => {
  const put = putOperation("color", encodeUtf8("blue"));
  expect(await execute(put, {})).toBe(401);
  expect(await execute(put, await keyOf("reader"))).toBe(403);
  expect(await execute(put, await keyOf("client"))).toMatchObject({ kind: "written" });
  const found = await execute(getOperation("color"), await keyOf("reader"));
  expect(
    found !== null &&
      typeof found === "object" &&
      found.kind === "found" &&
      decodeUtf8(found.value),
  ).toBe("blue");
  const control = { method: "POST", body: JSON.stringify({ kind: "heal" }) };
  const refused = await fetch(`${url}/control`, { ...control, headers: await keyOf("client") });
  expect(refused.status).toBe(401);
  expect(await refused.text()).toContain("Bearer operator:");
  expect((await fetch(`${url}/control`, { ...control, headers: headers() })).status).toBe(200);
  const foreign = { ...headers(), origin: "http://other.example" };
  expect((await fetch(`${url}/control`, { ...control, headers: foreign })).status).toBe(403);
});

test("the feed contains the elections and writes of all nodes since they started", async () => {
  await execute(putOperation("fed", encodeUtf8("1")), headers());
  const expected = ["campaign-started", "leader-elected", "fed 1", "fed 2", "fed 3"];
  const closing = new AbortController();
  const { body } = await fetch(`${url}/feed`, { headers: headers(), signal: closing.signal });
  const seen = new Set<string>();
  let text = "";
  for await (const chunk of body!.pipeThrough(
    new TextDecoderStream() as never,
  ) as AsyncIterable<string>) {
    text += chunk;
    const lines = text.split("\n");
    text = lines.pop()!;
    for (const message of lines.map((line) => JSON.parse(line) as FeedMessage)) {
      for (const event of message.activity?.events ?? [])
        if (event.kind === "report") seen.add(event.code);
      if (message.activity?.entries.some(({ key }) => key === "fed"))
        seen.add(`fed ${message.node}`);
    }
    if (expected.every((name) => seen.has(name))) break;
  }
  closing.abort();
});

posixTest("a killed gateway is restarted, and the leader and term do not change", async () => {
  const before = await cluster.completeStatus();
  const pid = await cluster.gatewayPid();
  process.kill(pid, "SIGKILL");
  await eventually("another process", async () =>
    (await cluster.gatewayPid()) === pid ? null : true,
  );
  await eventually("it responds", () => fetch(`${url}/livez`).catch(() => null));
  const after = await cluster.completeStatus();
  expect([after.leader, after.term]).toEqual([before.leader, before.term]);
});

test("a standalone node serves its own health checks, and its gateway exits when the node is killed", async () => {
  const folder = temporaryFolder();
  const words = [
    "node",
    "--id=1",
    "--insecure",
    `--listen=127.0.0.1:${basePort + 8}`,
    `--http=127.0.0.1:${basePort + 9}`,
    `--data=${folder}`,
  ];
  const node = Bun.spawn([executable, ...words], { stderr: "ignore" });
  const alone = `http://127.0.0.1:${basePort + 9}`;
  await eventually("ready", async () =>
    (await fetch(`${alone}/readyz`).catch(() => null))?.ok ? true : null,
  );
  expect(await (await fetch(`${alone}/livez?verbose`)).text()).toStartWith("[+]event-loop ok\n");
  node.kill("SIGKILL");
  await eventually("the server has ended", () =>
    fetch(alone).then(
      () => null,
      () => true,
    ),
  );
});

test("if the HTTP port is in use, `cluster up` picks another port, and a standalone node retries until it is free", async () => {
  const folder = temporaryFolder();
  const other = Bun.listen({
    ...{ hostname: "127.0.0.1", port: basePort + 4 },
    socket: { data: () => undefined },
  });
  const up = ["cluster", "up", "1", `--base-port=${basePort + 5}`, `--data=${folder}`];
  const named = await runExecutable([...up, `--etcd=127.0.0.1:${basePort + 4}`, "--etcd-insecure"]);
  expect(named.stderr).toStartWith(
    `error[port-taken]: --etcd cannot use 127.0.0.1:${basePort + 4}`,
  );

  const supervisor = Bun.spawn([executable, ...up], { stdin: "ignore" });
  const address = await findLine(supervisor.stdout, /^http:.*$/m);
  expect(address).not.toContain(`:${basePort + 4}`);
  expect((await fetch(address)).status).toBe(200);
  supervisor.kill();
  await supervisor.exited;

  const words = [
    "node",
    "--id=1",
    "--insecure",
    `--listen=127.0.0.1:${basePort + 6}`,
    `--http=127.0.0.1:${basePort + 4}`,
  ];
  const node = Bun.spawn([executable, ...words, `--data=${folder}/alone`], { stderr: "pipe" });
  await findLine(node.stderr, /n1 is not serving HTTP: .*; retrying in /);
  other.stop();
  await eventually("it is served", () =>
    fetch(`http://127.0.0.1:${basePort + 4}/livez`).catch(() => null),
  );
  node.kill();
  await node.exited;
});

/**
 * Reads `output` until `pattern` matches, and returns the match. Leaves the stream open, because
 * `cluster up` stops when its output is closed.
 */
async function findLine(output: ReadableStream<Uint8Array>, pattern: RegExp): Promise<string> {
  const reader = output.getReader();
  const decoder = new TextDecoder();
  let text = "";
  for (;;) {
    const { value, done } = await reader.read();
    if (done) throw new Error(`the output has ended: ${text}`);
    text += decoder.decode(value, { stream: true });
    const [found] = pattern.exec(text) ?? [];
    if (found !== undefined) return found;
  }
}

test("without a certificate, a gateway that listens on all interfaces serves only health checks", async () => {
  const words = [
    "cluster",
    "gateway",
    `--http=0.0.0.0:${basePort + 7}`,
    `--data=${cluster.folder}`,
  ];
  const gateway = Bun.spawn([executable, ...words], { stderr: "ignore" });
  const answers = (path: string) =>
    fetch(`http://127.0.0.1:${basePort + 7}${path}`, { headers: headers() });
  await eventually("it responds", () => answers("/livez").catch(() => null));
  await eventually("it is ready", async () => (await answers("/readyz")).status === 200 || null);
  for (const path of ["/", "/metrics", "/status", "/feed", "/client"])
    expect((await answers(path)).status).toBe(403);
  gateway.kill();
  expect(await gateway.exited).toBe(0);
});
