/**
 * Tests nodes that are known only by host name, as in containers. The names are pointed at new
 * addresses, and the nodes restart with the same flags. The test uses a private `/etc/hosts` and a
 * private network.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { must } from "../../../src/base/assert.ts";
import { ensureSecretFile } from "../../../src/platform/secret-file.ts";
import {
  buildExecutable,
  eventually,
  executable,
  type Status,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";
import { lacks, lacksProgram } from "../../support/harness/skip.ts";

const isSkipped =
  lacksProgram("unshare") ||
  lacks(
    "the permission for `unshare -rmn`",
    Bun.spawnSync(["unshare", "-rmn", "ip", "link"]).success,
  );

const ids = [1, 2, 3];
const folder = temporaryFolder();
const [hostsFile, secretFile] = [join(folder, "hosts"), join(folder, "key")];
const names = ids.map((id) => `db-${id}:7101`).join(",");
const addresses = new Map<number, string>();
const nodes = new Map<number, Bun.Subprocess>();
let gateway: Bun.Subprocess | null = null;
let client: Bun.Subprocess | null = null;
let network: Bun.Subprocess | null = null;

/** Spawns a process in the private network namespace. */
function spawn(...words: readonly string[]): Bun.Subprocess<"ignore", "pipe", "inherit"> {
  const { pid } = must(network, "the private network exists");
  const enter = ["nsenter", "-t", `${pid}`, "-U", "-m", "-n", "--preserve-credentials"];
  return Bun.spawn([...enter, ...words], { stdio: ["ignore", "pipe", "inherit"] });
}

async function move(id: number, address: string): Promise<void> {
  addresses.set(id, address);
  const lines = [...addresses].map(([other, host]) => `${host} db-${other}\n`);
  writeFileSync(hostsFile, `127.0.0.1 localhost\n${lines.join("")}`);
  expect(await spawn("ip", "address", "replace", `${address}/32`, "dev", "lo").exited).toBe(0);
}

function start(id: number): void {
  const peers = ids.map((peer) => `${peer}=db-${peer}:7101`).join(",");
  const flags = [`--listen=db-${id}:7101`, `--peers=${peers}`, `--secret-file=${secretFile}`];
  const words = ["node", `--id=${id}`, `--data=${folder}`, "--log-level=error", ...flags];
  nodes.set(id, spawn(executable, ...words));
}

async function kill(id: number): Promise<void> {
  nodes.get(id)?.kill("SIGKILL");
  await nodes.get(id)?.exited;
}

const run = (...words: readonly string[]): Promise<string> =>
  spawn(executable, ...words, `--nodes=${names}`, `--secret-file=${secretFile}`).stdout.text();

/** Waits until the cluster accepts a write and all nodes have applied it. */
async function waitForWrite(): Promise<void> {
  await eventually(
    "a write",
    async () => (await run("client", "put", "key", "value")) || null,
    60_000,
  );
  await eventually(
    "all nodes have the value",
    async () => {
      const text = await run("cluster", "status", "--json");
      const found: Status["nodes"] = text === "" ? [] : JSON.parse(text).nodes;
      const isComplete = found.length === ids.length && found.every(({ reachable }) => reachable);
      return isComplete && new Set(found.map(({ applied }) => applied)).size === 1 ? text : null;
    },
    60_000,
  );
}

/** Waits until a new client can write through the gateway. */
async function waitForGateway(): Promise<void> {
  const flags = ["--nodes=ws://127.0.0.1:7100", "--timeout=1s", `--secret-file=${secretFile}`];
  await eventually(
    "a write through the gateway",
    async () =>
      (await spawn(executable, "client", "put", "key", "value", ...flags).exited) === 0 || null,
    30_000,
  );
}

beforeAll(async () => {
  if (isSkipped) return;
  await buildExecutable();
  ensureSecretFile(secretFile);
  writeFileSync(hostsFile, "");
  const script = 'mount --bind "$0" /etc/hosts && ip link set lo up && echo ready && exec cat';
  const holder = Bun.spawn(["unshare", "-rmn", "sh", "-c", script, hostsFile], {
    stdio: ["pipe", "pipe", "inherit"],
  });
  network = holder;
  await holder.stdout.getReader().read();
});

afterAll(async () => {
  for (const id of nodes.keys()) await kill(id);
  gateway?.kill("SIGKILL");
  client?.kill("SIGKILL");
  network?.kill("SIGKILL");
  rmSync(folder, { recursive: true, force: true });
});

test.skipIf(isSkipped)(
  "nodes known by host name need only a restart when their addresses change, one at a time or all together",
  async () => {
    const moveAndRestart = async (moved: readonly number[], addressOf: (id: number) => string) => {
      for (const id of moved) await kill(id);
      for (const id of moved) await move(id, addressOf(id));
      for (const id of moved) start(id);
      await waitForWrite();
    };
    await moveAndRestart(ids, (id) => `10.77.0.${id}`);
    for (const one of ids) await moveAndRestart([one], (id) => `10.77.1.${id}`);
    await moveAndRestart(ids, (id) => `10.77.2.${id}`);
    // Each node takes over the previous address of another node.
    await moveAndRestart(ids, (id) => `10.77.2.${(id % ids.length) + 1}`);
  },
);

test.skipIf(isSkipped)("`cluster gateway` and its clients follow a host name", async () => {
  // The node advertises only its IP address, so the gateway cannot learn the name from it.
  const id = 4;
  const common = [`--secret-file=${secretFile}`];
  // The client writes once on each SIGUSR2, and once at its start.
  const program = `
    const { connect } = await import(${JSON.stringify(join(import.meta.dir, "../../../src/index.ts"))});
    const boat = await connect({ nodes: "ws://127.0.0.1:7100", secretFile: ${JSON.stringify(secretFile)} });
    const write = async () => console.log(await boat.increment("n", 1, { timeoutMs: 30_000 }).catch(String));
    process.on("SIGUSR2", write);
    setInterval(() => {}, 1000);
    await write();`;
  const outputs = [];
  for (const address of ["10.77.3.1", "10.77.3.2"]) {
    await kill(id);
    await move(id, address);
    const flags = [`--listen=${address}:7101`, "--cluster-id=0123456789ab", "--log-level=error"];
    const data = join(folder, "single");
    nodes.set(id, spawn(executable, "node", `--id=${id}`, `--data=${data}`, ...flags, ...common));
    gateway ??= spawn(executable, "cluster", "gateway", `--nodes=db-${id}:7101`, ...common);
    await waitForGateway();
    client?.kill("SIGUSR2");
    client ??= spawn(process.execPath, "--eval", program);
    const reader = client.stdout.getReader();
    outputs.push(new TextDecoder().decode((await reader.read()).value));
    reader.releaseLock();
  }
  expect(outputs).toEqual(["1\n", "2\n"]);
});
