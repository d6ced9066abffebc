/** The ways in which an application can reach a store. Each test of the suite runs in all of them. */
import { randomBytes } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { temporaryFolder } from "../../scripts/shared/leftovers.ts";
import type { OpenOptions } from "../../src/embedded.ts";
import type { Boat } from "../../src/index.ts";
import type { TestCluster } from "../../src/testing.ts";
import { Hosts } from "../support/harness/hosts/hosts.ts";
import { poll } from "../support/harness/poll.ts";
import { freePorts } from "../support/harness/ports.ts";
import { executable, library, open, pathOf, run, testCluster } from "./build.ts";
import type { SetupName } from "./results.ts";

/** A running store, and two clients that the tests share. */
export type Setup = {
  readonly boat: Boat;
  readonly other: Boat;
  /** The simulated cluster, or null if the nodes are real. */
  readonly cluster: TestCluster | null;
  /** The flags with which the command line reaches the store. */
  readonly flags: readonly string[];
  /** Connects another client. A store without a port cannot be given a named key's secret. */
  connect(options: { readonly secret?: string }): Promise<Boat>;
  /** Stops the leader abruptly, and lets it start again. The shared clients may close as well. */
  killLeader(): Promise<void>;
  /** Replaces the shared clients. Call it after `killLeader`, when all other clients are closed. */
  reconnect(): Promise<void>;
  stop(): Promise<void>;
};

/** The timeout of real clients, which is long because the machine may be busy. */
const timeoutMs = 60_000;
export const quiet = { timeoutMs, log: (): void => undefined } as const;

async function leaderOf(boat: Boat): Promise<number> {
  return await poll(async () => {
    const { leader } = await boat.status({ timeoutMs: 5000 });
    if (leader === null) throw new Error("the cluster has no leader");
    return leader;
  });
}

/** Closes a client, and waits until its embedded node has released the folder. */
async function closeAndWait(boat: Boat): Promise<void> {
  boat.close();
  await boat.dispose();
}

export async function startSimulated(nodes: number): Promise<Setup> {
  const cluster = await testCluster({ nodes });
  return {
    boat: await cluster.connect(),
    other: await cluster.connect(),
    cluster,
    flags: [],
    connect: (options) => cluster.connect(options),
    killLeader: async () => cluster.restart(await cluster.killLeader()),
    reconnect: async () => undefined,
    stop: async () => cluster.close(),
  };
}

/** Starts a node without a port, either in the client `boat` or in a process of its own. */
async function startInFolder(holder: "boat" | "process"): Promise<Setup> {
  const data = temporaryFolder();
  const connect = (): Promise<Boat> => open({ data, shared: true, ...quiet });
  let child: Bun.Subprocess | null = null;
  const openClients = async (): Promise<Pick<Setup, "boat" | "other">> => {
    if (holder === "process") child = await startHolder(data);
    return { boat: await connect(), other: await connect() };
  };
  const stop = async (): Promise<void> => {
    for (const boat of [setup.other, setup.boat]) await closeAndWait(boat);
    child?.kill("SIGKILL");
    await child?.exited;
  };
  const setup: Setup = {
    ...(await openClients()),
    cluster: null,
    flags: ["--data", data],
    connect,
    killLeader: stop,
    reconnect: async () => void Object.assign(setup, await openClients()),
    stop,
  };
  return setup;
}

async function startHolder(data: string): Promise<Bun.Subprocess> {
  const program = `const { open } = await import(${JSON.stringify(pathOf("embedded"))});
    await open({ data: ${JSON.stringify(data)}, shared: true, log() {} });
    console.log("ready");
    process.stdin.on("end", () => process.exit()).resume();`;
  const child = Bun.spawn([process.execPath, "--eval", program], { stdin: "pipe" });
  const { done } = await child.stdout.getReader().read();
  if (done) throw new Error("the process that holds the folder has exited");
  return child;
}

/** Starts one node without a port, and grows it to three as the embedding guide describes. */
async function startGrown(): Promise<Setup> {
  const folder = temporaryFolder();
  const basePort = await freePorts();
  const secretFile = join(folder, "secret");
  writeFileSync(secretFile, `peer:${randomBytes(32).toString("hex")}\n`, { mode: 0o600 });
  const addressOf = (id: number): string => `127.0.0.1:${basePort + id}`;
  const optionsOf = (id: number): OpenOptions => ({
    data: join(folder, `${id}`),
    listen: addressOf(id),
    secretFile,
    ...(id > 1 ? { id, join: addressOf(1) } : { bootstrap: false }),
    ...quiet,
  });
  const alone = await open({ data: join(folder, "1"), ...quiet });
  await alone.put("first", "");
  await alone.dispose();

  const members = [await open(optionsOf(1))];
  for (const id of [2, 3]) members.push(await open(optionsOf(id)));
  await poll(async () => {
    const roles = (await members[0]!.status()).nodes.map(({ role }) => role).sort();
    if (roles.join() !== "follower,follower,leader") throw new Error(`the roles are ${roles}`);
  });
  const nodes = addressOf(1);
  return {
    get boat() {
      return members[0]!;
    },
    get other() {
      return members[1]!;
    },
    cluster: null,
    flags: ["--nodes", nodes, "--secret-file", secretFile],
    connect: (options) => library.connect({ nodes, secretFile, timeoutMs, ...options }),
    async killLeader() {
      const id = await leaderOf(members[0]!);
      await closeAndWait(members[id - 1]!);
      members[id - 1] = await open(optionsOf(id));
    },
    reconnect: async () => undefined,
    stop: async () => void (await Promise.all(members.map(closeAndWait))),
  };
}

/** Starts three nodes with `cluster up`. Clients use UDP, or the WebSocket of the gateway. */
async function startSeparate(transport: "udp" | "websocket"): Promise<Setup> {
  const data = temporaryFolder();
  const basePort = await freePorts();
  const command = async (...words: readonly string[]): Promise<void> => {
    const { exit, stderr } = await run(["cluster", ...words, "--data", data]);
    if (exit !== 0) throw new Error(`cluster ${words.join(" ")}: ${stderr}`);
  };
  const gateway = `127.0.0.1:${basePort - 1}`;
  const http = transport === "udp" ? "off" : gateway;
  await command("up", "3", "--detach", `--base-port=${basePort}`, `--http=${http}`);
  const nodes = transport === "udp" ? `127.0.0.1:${basePort}` : `ws://${gateway}`;
  const secretFile = join(data, "secret");
  const connect: Setup["connect"] = (options) =>
    library.connect({ nodes, secretFile, timeoutMs, ...options });
  // The gateway can start later than the nodes.
  const boat = await poll(() => connect({}));
  const other = await connect({});
  return {
    boat,
    other,
    cluster: null,
    flags: ["--nodes", nodes, "--secret-file", secretFile],
    connect,
    async killLeader() {
      const id = await leaderOf(boat);
      for (const action of ["kill", "restart"]) await command(action, `${id}`);
    },
    reconnect: async () => undefined,
    async stop() {
      for (const client of [boat, other]) client.close();
      await command("down");
    },
  };
}

/** Like `startSeparate`, but each node has a host of its own, and so do the clients. */
async function startOnHosts(transport: "udp" | "websocket"): Promise<Setup> {
  const folder = temporaryFolder();
  const secretFile = join(folder, "secret");
  writeFileSync(secretFile, `peer:${randomBytes(32).toString("hex")}\n`, { mode: 0o600 });
  const hosts = await Hosts.create(folder, "bridge", 3);
  const start = (id: number): void =>
    hosts.startNode(id, { listenHost: "0.0.0.0", program: executable! });
  for (const id of hosts.ids) start(id);
  const direct = ["--nodes", "db-1:7101", "--secret-file", secretFile];
  // Without a certificate, a gateway serves clients only on loopback, so it runs on their host.
  const gateway =
    transport === "udp"
      ? null
      : Bun.spawn([executable!, "cluster", "gateway", ...direct], {
          stdio: ["ignore", "ignore", "ignore"],
        });
  const nodes = transport === "udp" ? "db-1:7101" : "ws://127.0.0.1:7100";
  const connect: Setup["connect"] = (options) =>
    library.connect({ nodes, secretFile, timeoutMs, ...options });
  const boat = await poll(() => connect({}));
  const other = await connect({});
  // `cluster up` waits for the latest feature level too.
  await poll(async () => {
    const { exit, stderr } = await run(["cluster", "upgrade", ...direct]);
    if (exit !== 0) throw new Error(`cluster upgrade: ${stderr}`);
  });
  return {
    boat,
    other,
    cluster: null,
    flags: ["--nodes", nodes, "--secret-file", secretFile],
    connect,
    async killLeader() {
      const id = await leaderOf(boat);
      await hosts.killNodes([id]);
      start(id);
    },
    reconnect: async () => undefined,
    async stop() {
      for (const client of [boat, other]) client.close();
      gateway?.kill("SIGKILL");
      await hosts.killNodes();
    },
  };
}

const startCluster = process.env["SUITE_HOSTS"] === "1" ? startOnHosts : startSeparate;

export const realSetups: Record<Exclude<SetupName, "testCluster">, () => Promise<Setup>> = {
  embedded: () => startInFolder("boat"),
  shared: () => startInFolder("process"),
  grown: startGrown,
  udp: () => startCluster("udp"),
  websocket: () => startCluster("websocket"),
};
