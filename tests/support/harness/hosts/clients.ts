/**
 * Runs the commands, the library, backups and gateways on every host of a cluster.
 * tests/long/hosts/hosts.test.ts runs this file with `bun test` in fresh namespaces.
 */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "../../../../scripts/shared/programs.ts";
import { ensureSecretFile } from "../../../../src/platform/secret-file.ts";
import { createCertificate } from "../certificates.ts";
import { eventually, executable, steadyLeaderFlag, temporaryFolder } from "../real-cluster.ts";
import { Hosts } from "./hosts.ts";

const folder = temporaryFolder();
const secretFile = join(folder, "secret");
ensureSecretFile(secretFile);
const hosts = await Hosts.create(folder, "bridge", 3);
await hosts.addIpv6();
afterAll(() => rmSync(folder, { recursive: true, force: true }));

/** Starts a program on a node's host, or on the clients' host if `host` is null. */
function start(host, words, variables = {}) {
  const env = { ...process.env, RUSTY_BOAT_SECRET_FILE: secretFile, ...variables };
  const enter = host === null ? [] : hosts.enter(host);
  const child = Bun.spawn([...enter, ...words], { cwd: folder, env, stderr: "pipe" });
  const result = Promise.all([child.exited, child.stdout.text(), child.stderr.text()]);
  return { child, result: result.then(([exit, stdout, stderr]) => ({ exit, stdout, stderr })) };
}

async function succeed(host, words, variables = {}) {
  const { exit, stdout, stderr } = await start(host, words, variables).result;
  expect(exit, `${words.join(" ")}: ${stderr}`).toBe(0);
  return stdout;
}

/** Like `succeed`, for a program that needs a server that is still starting. */
const succeedEventually = (host, words, variables = {}) =>
  eventually(
    words.join(" "),
    async () => (await start(host, words, variables).result).exit === 0 || null,
    60_000,
  );

const commandOf = (line) => [executable, ...line.split(" ")];

/** Starts a new cluster, and returns its leader and one of its followers. */
async function startCluster({ names, listenHost }) {
  await hosts.killNodes();
  hosts.setNames(names);
  for (const id of hosts.ids) {
    rmSync(join(folder, `host${id}`), { recursive: true, force: true });
    hosts.startNode(id, { listenHost, flags: [steadyLeaderFlag] });
  }
  await succeed(null, commandOf("client put first 1 --nodes db-1:7101 --timeout 60s"));
  const address = names.at(-1) === 4 ? hosts.addressOf(1).host : `[${hosts.ipv6Of(1)}]`;
  const status = commandOf(`cluster status --json --nodes ${address}:7101 --timeout 20s`);
  // Two nodes can elect a leader before the third has started.
  const { leader } = await eventually("all nodes have applied entries", async () => {
    const found = JSON.parse(await succeed(null, status));
    return found.nodes.every(({ applied }) => applied > 0) ? found : null;
  });
  return { leader, follower: (leader % 3) + 1 };
}

/** A program that needs the leader for requests of many sizes. Larger ones need a stream. */
const program = join(folder, "program.mjs");
writeFileSync(
  program,
  `import assert from "node:assert";
  import { connect } from ${JSON.stringify(join(root, "dist", "library", "index.js"))};
  const boat = await connect({ timeoutMs: 30_000 });
  for (const bytes of [10, 5000, 50_000, 500_000]) {
    await boat.put("sized", "x".repeat(bytes));
    assert.equal((await boat.get("sized")).text().length, bytes);
  }
  await Promise.all(Array.from({ length: 300 }, (_, at) => boat.put("many/" + at, "v")));
  await boat.lock("lock", () => undefined);
  await boat.dispose();`,
);

describe.each([
  { title: "IPv4", names: [4], listenHost: "0.0.0.0", loopback: "127.0.0.1" },
  { title: "IPv6", names: [6], listenHost: "[::]", loopback: "[::1]" },
  { title: "IPv6, entered by IPv4", names: [6], listenHost: "[::]", loopback: "localhost" },
  {
    title: "IPv4, with names of both versions",
    names: [6, 4],
    listenHost: "0.0.0.0",
    loopback: "127.0.0.1",
  },
])(
  "a client that is given only the local follower, over $title",
  ({ title, loopback, ...setup }) => {
    let follower: number;
    const variables = { RUSTY_BOAT_NODES: `${loopback}:7101` };
    const run = (line) => succeed(follower, commandOf(line), variables);
    beforeAll(async () => {
      ({ follower } = await startCluster(setup));
    });

    test("runs the main commands", async () => {
      await run("client put k v --timeout 30s");
      expect(await run("client get k --timeout 30s")).toBe("v");
      await run("client lock name --timeout 30s -- true");
      const { nodes } = JSON.parse(await run("cluster status --json --timeout 20s"));
      expect(nodes.map(({ role }) => role).sort()).toEqual(["follower", "follower", "leader"]);
      await run("cluster upgrade --timeout 30s");
    });

    test("uses the library on Node.js and Bun", async () => {
      for (const runtime of ["node", process.execPath])
        await succeed(follower, [runtime, program], variables);
    });

    if (title.includes(",")) return;

    test("takes a backup and restores it", async () => {
      await run("client put saved before --timeout 30s");
      await run(`cluster backup backup-${title} --timeout 30s`);
      await run("client put saved after --timeout 30s");
      await run(`cluster restore backup-${title} --overwrite --timeout 30s`);
      expect(await run("client get saved --timeout 30s")).toBe("before");
    });

    test("serves WebSocket and etcd clients as a gateway", async () => {
      const lines = ["cluster gateway", "cluster etcd --etcd 127.0.0.1:2379 --etcd-insecure"];
      const gateways = lines.map((line) => start(follower, commandOf(line), variables));
      try {
        const url = "ws://127.0.0.1:7100";
        await succeedEventually(follower, commandOf(`client get first --nodes ${url}`));
        await succeed(follower, [process.execPath, program], { RUSTY_BOAT_NODES: url });
        const put = `const body = JSON.stringify({ key: btoa("etcd"), value: btoa("x".repeat(5000)) });
          const response = await fetch("http://127.0.0.1:2379/v3/kv/put", { method: "POST", body });
          process.exit(response.ok ? 0 : 1);`;
        await succeedEventually(follower, [process.execPath, "-e", put]);
      } finally {
        for (const { child } of gateways) child.kill("SIGKILL");
        await Promise.all(gateways.map(({ result }) => result));
      }
    });
  },
);

describe("a client that reaches only a follower", () => {
  let leader: number;
  let follower: number;
  const setRoutes = async (action) => {
    for (const id of hosts.ids.filter((id) => id !== follower))
      await succeed(null, ["ip", "route", action, "blackhole", hosts.addressOf(id).host]);
  };
  const fail = (line) => start(null, commandOf(`${line} --nodes db-${follower}:7101`)).result;
  beforeAll(async () => {
    ({ leader, follower } = await startCluster({ names: [4], listenHost: "0.0.0.0" }));
    await setRoutes("add");
  });
  afterAll(() => setRoutes("delete"));

  test("is told which address it cannot reach, with the code and exit code of 0.5.0", async () => {
    const { exit, stdout, stderr } = await fail("client put k v --timeout 3s --json");
    expect(exit).toBe(4);
    expect(stdout + stderr).toContain('"no-quorum"');
    expect(stdout + stderr).toContain(
      `cannot reach the leader, node ${leader} at ${hosts.addressOf(leader).host}:7101`,
    );
    expect(stdout + stderr).not.toContain("needed");
  });

  test("learns the same from `cluster status`", async () => {
    const { exit, stderr } = await fail("cluster status --timeout 2s");
    expect(exit).toBe(4);
    expect(stderr).toContain(
      `cannot reach the leader, node${leader} at ${hosts.addressOf(leader).host}:7101`,
    );
  });

  test("counts each node once, although it knows the silent ones by name", async () => {
    const nodes = hosts.ids.map((id) => `db-${id}:7101`).join();
    const outputOf = async (line) =>
      (await start(null, commandOf(`${line} --nodes ${nodes} --timeout 2s`)).result).stdout;
    const outputs = await Promise.all(["cluster status", "cluster doctor"].map(outputOf));
    expect(outputs[0]).toContain("1 of 3 nodes reachable");
    expect(outputs[1]).not.toContain("db-");
  });

  test("can write through that follower's HTTPS server, as the error suggests", async () => {
    await hosts.killNodes([follower]);
    const { certificate, key } = createCertificate(folder, "node", { host: `db-${follower}` });
    const flags = ["--http=0.0.0.0:7100", `--http-cert=${certificate}`, `--http-key=${key}`];
    hosts.startNode(follower, { listenHost: "0.0.0.0", flags });
    const put = commandOf(`client put k v --nodes wss://db-${follower}:7100 --timeout 30s`);
    await succeedEventually(null, put, { NODE_EXTRA_CA_CERTS: certificate });
  });
});

test("a client of a cluster on loopback opens no socket to the network", async () => {
  await hosts.killNodes();
  const data = join(folder, "local");
  await succeed(null, commandOf(`cluster up 3 --detach --http off --data ${data}`));
  try {
    const { connect } = await import("../../../../src/index.ts");
    const nodes = "127.0.0.1:7102,[::1]:7109";
    await using boat = await connect({
      nodes,
      secretFile,
      timeoutMs: 30_000,
    });
    await boat.put("k", "v");
    // A line has the local and the remote address in hexadecimal. A port probe has a remote port.
    const unconnected = ["udp", "udp6"]
      .flatMap((name) => readFileSync(`/proc/net/${name}`, "utf8").trim().split("\n").slice(1))
      .map((line) => line.trim().split(/\s+/))
      .filter(([, , remote]) => remote.endsWith(":0000"))
      .map(([, local]) => local.split(":")[0]);
    expect(new Set(unconnected)).toEqual(new Set(["0100007F", `${"0".repeat(24)}01000000`]));
  } finally {
    // As in many containers, the first process here does not reap the stopped supervisor.
    await succeed(null, commandOf(`cluster down --data ${data}`));
  }
});
