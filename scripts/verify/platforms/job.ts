/**
 * The smoke test that every platform must pass. It covers the main features of the executable, the
 * library and embedded nodes.
 */
import assert from "node:assert/strict";
import { mkdirSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { version } from "../../../package.json";
import { ensureSecretFile } from "../../../src/platform/secret-file.ts";
import { temporaryFolder } from "../../shared/leftovers.ts";
import { Program } from "../../shared/processes.ts";
import { output } from "../../shared/programs.ts";

export type Setting = { readonly tarball: string; readonly basePort: number };

export type Row = {
  readonly title: string;
  /** Installs the prerequisites and returns the check. If it throws, the check is skipped. */
  readonly install: () => Promise<(setting: Setting) => Promise<unknown>>;
};

export type Machine = {
  /** The folder in which the package is installed. */
  readonly folder: string;
  /** A prefix for every command, such as an emulator. */
  readonly prefix?: readonly string[];
  readonly executable: readonly string[];
  readonly runtimes: readonly (readonly string[])[];
  /** The host names of the three embedded nodes. */
  readonly hosts?: readonly string[];
  /** Whether programs run in an emulator, where they are slower and cannot spawn other programs. */
  readonly isEmulated?: boolean;
};

const useAll = `
  await boat.put("color", "blue");
  assert.equal((await boat.get("color")).text(), "blue");
  const large = new Uint8Array(200_000).fill(7);
  await boat.put("large", large);
  assert.deepEqual([...(await boat.get("large")).bytes.subarray(-2)], [7, 7]);
  assert.equal(await boat.lock("deploy", () => "held"), "held");
  await boat.transact(async (tx) => tx.put("copy", (await tx.get("color")).text()));
  const queue = boat.queue("mails");
  await queue.add("hello");
  let working;
  assert.equal(await new Promise((done) => { working = queue.work(({ data }) => done(data)); }), "hello");
  await (await working).stop();`;

const start = `import assert from "node:assert/strict";
  const { hosts, port, isEmulated, data, nodes } = JSON.parse(process.env.SETTINGS);
  const patience = { timeoutMs: 100_000, ...(isEmulated && { heartbeatMs: 500, electionMs: 5000 }) };`;

const programs = {
  "client.mjs": `${start}
    import { connect } from "rusty-boat";
    const boat = await connect({ timeoutMs: 100_000, ...(nodes && { nodes, secretFile: "secret" }) });
    ${useAll}
    boat.close();
    console.log("passed");`,
  "embedded.mjs": `${start}
    import { open } from "rusty-boat/embedded";
    const options = { data: data + "/one", ...patience };
    const boat = await open(options);
    ${useAll}
    await assert.rejects(open(options), { code: "folder-locked" });
    await boat.dispose();

    const first = await open({ ...options, shared: true });
    assert.equal((await first.get("copy")).text(), "blue");
    const second = await open({ ...options, shared: true });
    await second.increment("count");
    assert.equal(await first.increment("count"), 2);
    await first.dispose();
    assert.equal(await second.increment("count"), 3);
    await second.dispose();

    const peers = hosts.map((host, at) => at + 1 + "=" + host + ":" + (port + at)).join();
    const three = await Promise.all([1, 2, 3].map((id) => open({ data: data + "/" + id, id, peers, secretFile: "secret", ...patience })));
    await three[0].put("color", "green");
    assert.equal((await three[2].get("color")).text(), "green");
    for (const one of three) await one.dispose();
    console.log("passed");`,
};

/**
 * Installs the library into a new folder with npm, and returns that folder. `executables` maps
 * platforms to executables, which are added as platform packages.
 */
export async function installPackage(
  tarball: string,
  executables: Readonly<Record<string, string>> = {},
): Promise<string> {
  const folder = temporaryFolder();
  writeFileSync(join(folder, "package.json"), "{}");
  await output(["npm", "install", `--prefix=${folder}`, "--offline", "--no-audit", tarball]);
  for (const [platform, file] of Object.entries(executables)) {
    const place = join(folder, "node_modules", "@rusty-boat", platform);
    mkdirSync(place, { recursive: true });
    writeFileSync(join(place, "package.json"), JSON.stringify({ version }));
    symlinkSync(file, join(place, `rusty-boat${platform.startsWith("win32") ? ".exe" : ""}`));
  }
  for (const [name, code] of Object.entries(programs)) writeFileSync(join(folder, name), code);
  ensureSecretFile(join(folder, "secret"));
  return folder;
}

export const startOn = (machine: Machine, words: readonly string[], settings = {}): Program =>
  new Program(machine.folder, [...(machine.prefix ?? []), ...words], {
    ...{ SETTINGS: JSON.stringify(settings), DENO_NO_UPDATE_CHECK: "1", NO_COLOR: "1" },
  });

export const startCommand = (machine: Machine, line: string): Program =>
  startOn(machine, [...machine.executable, ...line.split(" ")]);

/**
 * Runs the smoke test on a machine. `whileUp` performs extra checks while the cluster is running.
 */
export async function runJob(
  machine: Machine,
  basePort: number,
  whileUp: () => Promise<unknown> = async () => {},
): Promise<void> {
  const { hosts = Array(3).fill("localhost"), isEmulated = false } = machine;
  const onEachRuntime = async (file: string, more: object = {}): Promise<void> => {
    for (const [at, runtime] of machine.runtimes.entries()) {
      const settings = { hosts, isEmulated, port: basePort + 5, data: `state/${at}` };
      const program = startOn(machine, [...runtime, file], { ...settings, ...more });
      if (isEmulated) program.exitMs *= 5;
      assert.match(await program.output(), /^passed/m);
    }
  };
  if (isEmulated)
    await useNodes(machine, basePort, (nodes) => onEachRuntime("client.mjs", { nodes }));
  else await useCluster(machine, basePort + 1, () => onEachRuntime("client.mjs").then(whileUp));
  await onEachRuntime("embedded.mjs");
}

async function useCluster(machine: Machine, port: number, use: () => Promise<unknown>) {
  const run = (line: string): Promise<string> => startCommand(machine, line).output();
  const up = `cluster up 3 --detach --base-port ${port}`;
  try {
    await run(up);
    await use();
    await run("cluster kill 1");
    await run("client put color red --timeout 60s");
    await run("cluster restart 1");
    await run("cluster stop 2");
    assert.match(await run("cluster logs 2"), /n2 .*stop/);
    await run("cluster backup backups/new --timeout 60s");
    await run("cluster down");
    assert.match(await run("inspect ./data/node3.log --key color"), /red/);
    await run(up);
    assert.match(await run("client get color --timeout 60s"), /^red/m);
    assert.match(await run("cluster logs 3"), /receive buffer: \d+ bytes/);
  } finally {
    await startCommand(machine, "cluster down").exit();
  }
}

/** Starts three nodes directly, because `cluster up` cannot spawn processes in an emulator. */
async function useNodes(machine: Machine, port: number, use: (nodes: string) => Promise<unknown>) {
  const addressOf = (id: number): string => `127.0.0.1:${port + id}`;
  const peers = [1, 2, 3].map((id) => `${id}=${addressOf(id)}`).join();
  const nodes = [1, 2, 3].map((id) => {
    const place = `--id ${id} --listen ${addressOf(id)} --peers ${peers} --data data --secret-file secret`;
    return startCommand(machine, `node ${place} --heartbeat 500ms --election 5s`);
  });
  const run = (line: string): Promise<string> => startCommand(machine, line).output();
  await run(`client put color red --nodes ${peers} --secret-file secret --timeout 100s`);
  await use(peers);
  for (const node of nodes) assert.equal(await node.exit("SIGTERM"), 0, node.text);
  assert.match(await run("inspect data/node3.log --key color"), /red/);
}
