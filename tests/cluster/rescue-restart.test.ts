/**
 * Tests that a node does not serve an empty store after it has lost its log. Every command that an
 * error or the manual suggests is passed to a shell as it is.
 */
import { afterEach, beforeAll, expect } from "bun:test";
import { existsSync, mkdirSync, readdirSync, rmSync } from "node:fs";
import { dirname, join } from "node:path";
import { blocksIn } from "../../scripts/shared/manual.ts";
import { open } from "../../src/embedded.ts";
import { freePorts } from "../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  temporaryFolder,
} from "../support/harness/real-cluster.ts";
import { posixTest } from "../support/harness/skip.ts";
import { sweep } from "../support/harness/sweep.ts";
import { errorOf } from "../unit/library/recipe-support.ts";

beforeAll(buildExecutable);
const port = await freePorts();
const timeoutMs = 60_000;
const cleanUps: (() => unknown)[] = [];
afterEach(async () => {
  for (const cleanUp of cleanUps.splice(0)) await cleanUp();
});

/** A working directory with a shell. Its name needs quoting. */
function createPlace() {
  const cwd = join(temporaryFolder(), "it's here");
  mkdirSync(cwd);
  const env = { ...process.env, PATH: `${dirname(executable)}:${process.env.PATH}` };
  const spawn = (line: string) => {
    const child = Bun.spawn(["sh", "-c", line], { cwd, env, stdout: "pipe", stderr: "pipe" });
    const streams = [child.stdout, child.stderr].map((stream) => new Response(stream).text());
    const ended = Promise.all([child.exited, ...streams]).then(([exit, ...texts]) => ({
      exit,
      text: texts.join(""),
    }));
    const stop = () => {
      child.kill();
      return ended;
    };
    cleanUps.push(stop);
    return { ended, stop };
  };
  const run = async (line: string, exit = 0): Promise<string> => {
    const result = await spawn(line).ended;
    expect(result).toMatchObject({ exit });
    return result.text;
  };
  /** Runs the suggested commands until they have created a cluster, and returns its folder. */
  const recover = async (advice: string): Promise<string> => {
    const text = await run(/^(?!warning).*?(rusty-boat cluster recover [^`\n]*)/m.exec(advice)[1]);
    const out = /^created cluster .* in (.*)/m.exec(text)?.[1];
    return out === undefined ? recover(/^next: .*/m.exec(text)[0]) : join(cwd, out);
  };
  const startEmpty = (advice: string) => run(/run this and start again: (.*)/.exec(advice)[1]);
  return { cwd, data: join(cwd, "data"), spawn, run, recover, startEmpty };
}

function removeLogs(folder: string, pattern = /\.log$/): void {
  for (const name of readdirSync(folder)) if (pattern.test(name)) rmSync(join(folder, name));
}

async function keysIn(data: string, options = {}): Promise<string[]> {
  await using boat = await open({ data, timeoutMs, log() {}, ...options });
  return (await boat.list({ prefix: "" })).map(({ key }) => key);
}

/** Writes a key to an embedded node, deletes its logs, and returns its failure. */
async function loseEmbedded(data: string, key: string, options = {}): Promise<Error> {
  const { promise: failed, resolve: onFailure } = Promise.withResolvers<Error>();
  await using boat = await open({ data, timeoutMs, log() {}, onFailure, ...options });
  await boat.put(key, "v");
  removeLogs(data);
  return await failed;
}

async function refusalOf(data: string, options = {}): Promise<string> {
  const error = await errorOf(keysIn(data, options));
  expect(error.code).toBe("log-damaged");
  return error.message;
}

const [recoverInManual, startEmptyInManual, renamedInManual] = [
  ...blocksIn("operations/lost-files.md#Recover a saved store"),
  ...blocksIn("reference/old-data.md#Stores saved by 0.9.0"),
].map((commands) => `set -e\n${commands}`);

posixTest(
  "each of several rescues stops the restart, and can be recovered afterward [slow]",
  async () => {
    const { data, spawn, run, recover, startEmpty } = createPlace();
    const node = `exec rusty-boat node --id 1 --listen 127.0.0.1:${port} --data data --insecure`;
    const client = `rusty-boat client --nodes 127.0.0.1:${port} --timeout 60s`;
    const refusals: string[] = [];
    const keys = ["first", "second", "third"].slice(0, sweep({ sample: 2, whole: 3 }));
    for (const key of keys) {
      const { ended } = spawn(node);
      await run(`${client} put ${key} v`);
      removeLogs(data);
      expect((await ended).exit).toBe(7);
      const files = readdirSync(data);
      refusals.push(await run(node, 6));
      expect(await run(`${node} --repair`, 6)).toBe(refusals.at(-1));
      expect(readdirSync(data)).toEqual(files);
      await startEmpty(refusals.at(-1));
    }
    const doctor = await run(`rusty-boat cluster doctor --data data 2>&1; true`);
    const commands = doctor.match(/rusty-boat cluster recover .*/g);
    const stores = [];
    for (const command of commands) stores.push(await keysIn(await recover(command)));
    expect(stores).toEqual(keys.toReversed().map((key) => [key]));
    expect(await run(commands.at(-1))).toMatch(/warning: .*rescued-2 holds/);
    expect(doctor + refusals.join()).not.toMatch(/delete|\brm\b/);
  },
);

posixTest("the manual's commands recover an embedded store, or start it empty", async () => {
  const { cwd, data, run } = createPlace();
  await loseEmbedded(data, "saved");
  await refusalOf(data);
  await run(startEmptyInManual);
  expect(await keysIn(data)).toEqual([]);
  await run(recoverInManual);
  expect(await keysIn(join(cwd, "recovered"))).toEqual(["saved"]);

  // Release 0.9.0 renames the files like this when it saves another store.
  await run(`for file in data/rescued/node1.*[dt]; do mv "$file" "$file.damaged-1"; done`);
  await run(renamedInManual);
  expect(await keysIn(join(cwd, "recovered-earlier"))).toEqual(["saved"]);
});

async function writeAndDeleteLog(data: string, options = {}): Promise<void> {
  {
    await using boat = await open({ data, timeoutMs, log() {}, ...options });
    await boat.put("written", "v");
  }
  removeLogs(data);
}

posixTest("a log that was deleted from a stopped node is given up once per command", async () => {
  const { data, run, startEmpty } = createPlace();
  await writeAndDeleteLog(data);
  const files = readdirSync(data);
  const refusal = await refusalOf(data);
  expect(readdirSync(data)).toEqual(files);
  await startEmpty(refusal);
  await writeAndDeleteLog(data);
  expect(await run("rusty-boat node --id 1 --data data --insecure", 6)).toContain("were deleted");
  await run(blocksIn("operations/lost-files.md#The log of a stopped node was deleted")[0]);
  expect(await keysIn(data)).toEqual([]);
});

posixTest(
  "`restoreIfEmpty` makes up for a deleted log only if it has a backup [slow]",
  async () => {
    for (const shared of [false, true]) {
      const { cwd, data } = createPlace();
      const options = { backup: join(cwd, "backup"), restoreIfEmpty: true, shared };
      await writeAndDeleteLog(data, { ...options, id: 2 });
      await refusalOf(data, { ...options, restoreIfEmpty: false });
      await refusalOf(data, { ...options, backup: join(cwd, "not mounted") });
      await refusalOf(data, { ...options, backup: temporaryFolder() });
      await refusalOf(data);
      expect(await keysIn(data, options)).toEqual(["written"]);
    }
  },
);

posixTest("only `cluster restore` counts as an operator's restore [slow]", async () => {
  const { cwd, data, run } = createPlace();
  const backup = join(cwd, "backup");
  const options = { listen: `127.0.0.1:${port}`, insecure: true, timeoutMs, log() {} };
  const target = `--nodes 127.0.0.1:${port} --timeout 60s`;
  const show = () => run(`rusty-boat cluster show 1 --sexpr ${target}`);
  await writeAndDeleteLog(data, { backup });
  {
    await using _ = await open({ ...options, data: join(cwd, "by operator") });
    await run(`rusty-boat cluster restore backup ${target}`);
    expect(await show()).toContain("restored-by-operator");
  }
  await using _ = await open({ ...options, data, backup, restoreIfEmpty: true });
  const status = await show();
  expect(status).toContain("(origin restored");
  expect(status).not.toContain("restored-by-operator");
});

posixTest("giving up a saved store does not give up a later log [slow]", async () => {
  const { data, startEmpty } = createPlace();
  await loseEmbedded(data, "saved");
  await startEmpty(await refusalOf(data));
  await writeAndDeleteLog(data);
  await startEmpty(await refusalOf(data));
  expect(await keysIn(data)).toEqual([]);
});

posixTest(
  "a recovered node notices if its log is deleted before its first start [slow]",
  async () => {
    const { data, run, recover } = createPlace();
    await loseEmbedded(data, "saved");
    const recovered = await recover(await refusalOf(data));
    removeLogs(recovered, /\.(log|snapshot)$/);
    await run("rusty-boat node --id 1 --data recovered --insecure", 6);
  },
);

posixTest("`cluster up` refuses if the logs were deleted while it was down [slow]", async () => {
  const { data, run, startEmpty } = createPlace();
  const up = `rusty-boat cluster up --base-port ${port} --http off --detach`;
  cleanUps.push(() => run("rusty-boat cluster down"));
  await run(`${up} 2 && rusty-boat client --timeout 60s put written v && rusty-boat cluster down`);
  removeLogs(data);
  const refusal = await run(up, 6);
  expect(refusal).toContain("the log of nodes 1 and 2 is missing");
  await startEmpty(refusal);
  expect(await run(`${up} && rusty-boat client --timeout 60s list`)).not.toContain("written");
});

posixTest(
  "`open` refuses with any options, and a node with a log starts as before [slow]",
  async () => {
    const { cwd, data, run, recover, startEmpty } = createPlace();
    const backup = { backup: join(cwd, "backup"), restoreIfEmpty: true };
    {
      await using boat = await open({ data, id: 2, timeoutMs, log() {}, ...backup });
      await boat.put("backed up", "v");
    }
    await run("ln data/node2.log kept");
    await loseEmbedded(data, "saved", { id: 2 });
    const listen = { listen: `127.0.0.1:${port}`, insecure: true };
    const join1 = { ...listen, id: 2, join: `127.0.0.1:${port + 1}` };
    for (const options of [{ shared: true }, listen, join1, { bootstrap: false }, backup])
      await refusalOf(data, options);
    expect(await keysIn(await recover(await refusalOf(data)))).toEqual(["backed up", "saved"]);

    await run("mv kept data/node2.log");
    expect(await keysIn(data)).toEqual(["backed up", "saved"]);
    removeLogs(data);
    await startEmpty(await refusalOf(data, { id: 2, ...backup }));
    expect(await keysIn(data, { id: 2, ...backup })).toEqual(["backed up"]);
  },
);

posixTest(
  "a client that takes over a shared folder is told about the saved store [slow]",
  async () => {
    const { data, recover } = createPlace();
    const { promise: failed, resolve: onFailure } = Promise.withResolvers<Error>();
    const options = { data, shared: true, timeoutMs, log() {} };
    const script = `const { open } = await import(${JSON.stringify(join(import.meta.dir, "../../src/embedded.ts"))});
    await open({ data: ${JSON.stringify(data)}, shared: true, log() {}, onFailure: () => process.exit() });
    console.log("open"); setInterval(() => {}, 1000);`;
    const holder = Bun.spawn([process.execPath, "-e", script], { stdout: "pipe" });
    cleanUps.push(() => holder.kill());
    await holder.stdout.getReader().read();
    await using guest = await open({ ...options, onFailure });
    await guest.put("saved", "v");
    removeLogs(data);
    const { message } = (await failed).cause;
    expect(await keysIn(await recover(message))).toEqual(["saved"]);
  },
);

posixTest("`cluster up` replaces one lost node, and refuses once all are lost [slow]", async () => {
  const { data, run, recover, startEmpty } = createPlace();
  const up = `rusty-boat cluster up --base-port ${port} --http off --detach`;
  const client = "rusty-boat client --timeout 60s";
  cleanUps.push(() => run("rusty-boat cluster down; rusty-boat cluster down --data recovered"));
  const lose = async (folder: string, nodes: number[]): Promise<void> => {
    removeLogs(data, new RegExp(`^node[${nodes.join("")}].*\\.log$`));
    const isSaved = (node) => existsSync(join(data, folder, `node${node}.rescued`));
    await eventually("the nodes have saved their stores", () => nodes.every(isSaved) || null);
    await run("rusty-boat cluster down");
  };
  await run(`${up} 3 && ${client} put saved v`);
  await lose("rescued", [3]);
  expect(await run(up, 6)).toContain("the log of node 3 is missing");
  await run(/cluster up`: (.*)/.exec(await run("rusty-boat cluster logs 3"))[1]);
  await run(`${client} put later v`);
  await lose("rescued", [1, 2, 4]);

  const refusal = await run(up, 6);
  expect(refusal).toContain("the log of nodes 1, 2 and 4 is missing");
  await recover(refusal);
  expect(await run(`${up} --data recovered && ${client} --data recovered list`)).toMatch(
    /later.*saved/s,
  );
  await run("rusty-boat cluster down --data recovered");

  await run(`${up} 1 --fresh && ${client} put fresh v`);
  await lose("rescued-2", [1]);
  await startEmpty(await run(up, 6));
  expect(await run(`${up} && ${client} list`)).not.toMatch(/saved|fresh/);
});

posixTest(
  "`cluster up` does not let a grown cluster's first node create a second one [slow]",
  async () => {
    const { data, run } = createPlace();
    const up = `rusty-boat cluster up --base-port ${port} --http off --detach`;
    const client = "rusty-boat client --timeout 60s";
    const add = "rusty-boat cluster add";
    cleanUps.push(() => run("rusty-boat cluster down"));
    await run(`${up} 1 && ${client} put grown v && ${add} && rusty-boat cluster down`);
    await run(`${up} && ${add} && rusty-boat cluster down`);
    removeLogs(data, /^node1\.(log|location|\d)/);
    await run(`${up}; true`);
    await eventually("node 1 has refused", async () => {
      return (await run("rusty-boat cluster logs 1")).includes("bootstrap-disabled") || null;
    });
    expect(existsSync(join(data, "node1.log"))).toBe(false);
    expect(await run(`rusty-boat cluster replace 1 && ${client} list`)).toContain("grown");
  },
);

posixTest("no member of a cluster that grew from one node starts empty [slow]", async () => {
  const { cwd, spawn, run, recover, startEmpty } = createPlace();
  const node = (id: number, flags = "") =>
    `exec rusty-boat node --id ${id} --listen 127.0.0.1:${port + id} --data n${id} --insecure ${flags}`;
  const joins = `--join 127.0.0.1:${port + 1}`;
  const client = `rusty-boat client --nodes 127.0.0.1:${port + 2} --timeout 60s`;
  const founder = spawn(node(1));
  await run(`rusty-boat client --nodes 127.0.0.1:${port + 1} --timeout 60s list`);
  await founder.stop();
  const nodes = [spawn(node(1, "--no-bootstrap")), spawn(node(2, joins))];
  const status = `rusty-boat cluster status --nodes 127.0.0.1:${port + 2} --json`;
  await eventually("node 2 is a voter", async () => {
    const { text } = await spawn(status).ended;
    return /"voters":\[1,2\]/.test(text) || null;
  });
  await run(`${client} put saved v && rm n1/*.log n2/*.log`);
  for (const { ended } of nodes) expect((await ended).exit).toBe(7);

  const lines = [node(1), node(1, "--no-bootstrap"), node(2, joins)];
  const refusals = [];
  for (const line of lines) refusals.push(await run(line, 6));
  for (const text of refusals) expect(text).toMatch(/saved its store.*gather.*--replaces/s);
  await run("cp n2/rescued/* n1/rescued");
  await recover(refusals[0]);
  cleanUps.push(() => run("rusty-boat cluster down --data recovered"));
  await run(`rusty-boat cluster up --data recovered --base-port ${port + 4} --http off --detach`);
  expect(await run("rusty-boat client --data recovered list")).toContain("saved");

  await startEmpty(refusals[1]);
  expect(await run(lines[1], 6)).toContain("start once without --no-bootstrap");
  expect(existsSync(join(cwd, "n1", "node1.log"))).toBe(false);
});
