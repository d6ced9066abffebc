/**
 * `bun run verify etcd-rolling-restart`: restarts each of three members in sequence while the
 * client in etcd/rolling-restart is running.
 */
import { openSync } from "node:fs";
import { join } from "node:path";
import type { Subprocess } from "bun";
import { ensureSecretFile } from "../../src/platform/secret-file.ts";
import { temporaryFolder } from "../shared/cluster.ts";
import { choice, integer, parseCommandLine, text } from "../shared/command-line.ts";
import { basePort, etcdWords, freePort, waitUntilHealthy } from "../shared/etcd-servers.ts";
import { etcdVersion, prepareEtcd, prepareGoProgram } from "../shared/go-programs.ts";
import { buildExecutable, executable, fail, say, stopAtExit } from "../shared/programs.ts";

const ids = [1, 2, 3];
const stopMsMax = 30_000;
/**
 * Delay between restarts. The client backs off for at least 1 s before it reconnects to a member.
 */
const pauseMs = 3000;

const { flags } = parseCommandLine({
  name: "verify etcd-rolling-restart",
  description: `Stops each of three nodes with SIGTERM and starts it again, while a program with etcd's Go client syncs its
endpoints, keeps leases alive, watches keys and writes them. Needs Go. Exit code 1: a lease is lost, a watch has a gap
or a duplicate, or a write has failed or has an unknown outcome.`,
  flags: {
    against: choice(["rusty-boat", "etcd"], "the servers", "rusty-boat"),
    leases: integer("leases", { default: 1000, min: 0 }),
    ttl: integer("TTL of the leases in seconds", { default: 5 }),
    watches: integer("watches, each of one key", { default: 1000 }),
    writers: integer("concurrent writers", { default: 16 }),
    rounds: integer("restarts of each node", { default: 1, min: 0 }),
    signal: choice(
      ["SIGTERM", "SIGKILL"] as const,
      "SIGKILL shows that faults are noticed",
      "SIGTERM",
    ),
    log: text("FILE", "append the output of the servers to this file"),
  },
});

const peerAddress = (id: number): string => `127.0.0.1:${basePort + id}`;
const clientAddress = (id: number): string => `127.0.0.1:${basePort + 5 + id}`;

/** Prints a timestamped line, in the same format that the client uses to report failures. */
const report = (line: string): void => say(`${new Date().toISOString().slice(11, 23)} ${line}`);

type Command = readonly string[];

async function rustyBoatCommands(): Promise<readonly Command[]> {
  await buildExecutable();
  const secretFile = join(temporaryFolder(), "secret");
  ensureSecretFile(secretFile);
  const peers = ids.map((id) => `${id}=${peerAddress(id)}`).join();
  return ids.map((id) => [
    ...[executable, "node", "--id", `${id}`, "--listen", peerAddress(id), "--peers", peers],
    ...["--data", temporaryFolder(), "--secret-file", secretFile, "--etcd", clientAddress(id)],
    "--etcd-insecure",
  ]);
}

async function etcdCommands(): Promise<readonly Command[]> {
  const programs = await prepareEtcd();
  if (programs.kind === "unavailable") fail(programs.reason);
  const members = ids.map((id) => ({
    name: `node${id}`,
    address: clientAddress(id),
    peerUrl: `http://${peerAddress(id)}`,
  }));
  return members.map((member) => etcdWords(programs.folder, member, members));
}

const childrenOf = ({ pid }: Subprocess): readonly number[] =>
  (`${Bun.spawnSync(["pgrep", "-P", `${pid}`]).stdout}`.match(/\d+/g) ?? []).map(Number);

/** Kills a process. Returns false if it had already exited. */
function kill(pid: number): boolean {
  try {
    return process.kill(pid, "SIGKILL");
  } catch {
    return false;
  }
}

/** Starts the servers and the client, performs the restarts, and returns the client's exit code. */
async function run(program: string, commands: readonly Command[]): Promise<number> {
  // Fail if a port is in use, so that the client cannot write to an unrelated server.
  for (const id of ids) freePort(Number(clientAddress(id).split(":")[1]));
  const log = flags.log === undefined ? "ignore" : openSync(flags.log, "a");
  const startServer = (command: Command): Subprocess =>
    Bun.spawn([...command], { stdio: ["ignore", log, log] });
  const servers = commands.map(startServer);
  stopAtExit(() => {
    for (const server of servers) server.kill("SIGKILL");
  });
  for (const id of ids) await waitUntilHealthy(clientAddress(id));

  const counts = (["leases", "ttl", "watches", "writers"] as const).map(
    (name) => `-${name}=${flags[name]}`,
  );
  const client = Bun.spawn([program, "-endpoint", clientAddress(1), ...counts], {
    stdio: ["pipe", "pipe", "inherit"],
  });
  stopAtExit(() => client.kill("SIGKILL"));
  const lines = client.stdout[Symbol.asyncIterator]();
  if ((await lines.next()).done) return 1;
  report("the client has its leases and watches, and writes");

  for (const id of Array.from({ length: flags.rounds }, () => ids).flat()) {
    await Bun.sleep(pauseMs);
    report(`node ${id}: ${flags.signal}`);
    const server = servers[id - 1]!;
    const children = childrenOf(server);
    server.kill(flags.signal);
    const limit = setTimeout(() => fail(`node ${id} still runs after ${stopMsMax} ms`), stopMsMax);
    await server.exited;
    clearTimeout(limit);
    // Kill leftover child processes, as systemd and container runtimes do. Otherwise a gateway
    // could finish calls here that would be cut off in production.
    const survivors = children.filter(kill).length;
    if (survivors > 0)
      report(`node ${id}: ${survivors} of its processes still ran, and are killed`);
    report(`node ${id}: has ended with ${server.signalCode ?? server.exitCode}`);
    servers[id - 1] = startServer(commands[id - 1]!);
    await waitUntilHealthy(clientAddress(id));
    report(`node ${id}: is healthy`);
  }
  // Wait long enough for a lease to expire if its renewals have stopped.
  await Bun.sleep(1000 * flags.ttl + pauseMs);
  await client.stdin.end();
  for await (const chunk of lines) process.stdout.write(chunk);
  return client.exited;
}

const source = join(import.meta.dir, "etcd", "rolling-restart");
const built = await prepareGoProgram(source, [`go.etcd.io/etcd/client/v3@v${etcdVersion}`]);
if (built.kind === "unavailable") say(`skipped: ${built.reason}`);
else {
  const commands = await (flags.against === "etcd" ? etcdCommands() : rustyBoatCommands());
  process.exit(await run(join(built.folder, "rolling-restart"), commands));
}
