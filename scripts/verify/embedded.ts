/**
 * `bun run verify embedded`: tests the packed library's embedded nodes in real processes, on
 * Node.js and Bun.
 */
import assert from "node:assert/strict";
import { readdirSync, readFileSync, readlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { ensureSecretFile } from "../../src/platform/secret-file.ts";
import {
  createApplication,
  embeddedExamples,
  findRuntimes,
  packLibrary,
} from "../shared/application.ts";
import { integer, parseCommandLine, pattern } from "../shared/command-line.ts";
import { Program, report, until } from "../shared/processes.ts";
import { buildExecutable, executable, say } from "../shared/programs.ts";
import { buildRelease, hasRelease, lastRelease } from "../shared/releases.ts";

const { flags } = parseCommandLine({
  name: "verify embedded",
  description: `Runs the manual's examples of embedded nodes and other programs in a folder that has only the packed library: with kill -9,
with several openers at once, in containers, and beside executables. It needs Linux. Exit code 1: a check has failed.`,
  flags: {
    only: pattern("the checks whose runtime and name match"),
    "base-port": integer("first of three UDP ports", { default: 35_910 }),
  },
});

const [firstExample = "", jobExample = ""] = embeddedExamples();
const programs = {
  "first.mjs": firstExample,
  "job.mjs": jobExample,
  "count.cjs": `require("rusty-boat/embedded").open({ data: "state" }).then(async (boat) => {
    for (;;) console.log(await boat.increment("starts"));
  });`,
  "fill.mjs": `import { connect } from "rusty-boat";
    const boat = await connect({ nodes: process.env.NODES, secretFile: "secret", timeoutMs: 30000 });
    for (let at = 0; at < 60; at++) await boat.put("large/" + (at % 4), new Uint8Array(500_000).fill(at));
    boat.close();`,
  // On SIGUSR2, this program saturates the thread pool and blocks its event loop.
  "hold.mjs": `import { pbkdf2 } from "node:crypto";
    import { open } from "rusty-boat/embedded";
    const log = ({ message }) => console.log(message);
    const boat = await open({ ...JSON.parse(process.argv[2]), log }).catch((error) => {
      console.log("refused", error.code, error.message);
      process.exit();
    });
    process.once("SIGTERM", () => boat.dispose());
    process.once("SIGUSR2", () => {
      let isBusy = true;
      const hash = () => isBusy && pbkdf2("a", "b", 3_000_000, 64, "sha512", hash);
      for (let thread = 0; thread < 4; thread++) hash();
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 4000);
      isBusy = false;
      console.log("idle again");
    });
    console.log("opened");`,
};

type Place = {
  readonly folder: string;
  readonly run: (program: string, variables?: object) => Program;
  readonly hold: (options: object, prefix?: readonly string[]) => Program;
  readonly command: (line: string, program?: string) => Program;
};

const address = (id: number): string => `127.0.0.1:${flags["base-port"] + id - 1}`;
const peers = [1, 2, 3].map((id) => `${id}=${address(id)}`).join(",");
const target = (id: number): string => `--nodes ${address(id)} --secret-file secret --timeout 30s`;

/** Returns the TCP and UDP sockets that a process has open. */
function portsOf(pid: number): readonly string[] {
  const files = readdirSync(`/proc/${pid}/fd`).flatMap((name) => {
    try {
      return readlinkSync(`/proc/${pid}/fd/${name}`);
    } catch {
      return [];
    }
  });
  return ["tcp", "tcp6", "udp", "udp6"]
    .flatMap((table) => readFileSync(`/proc/${pid}/net/${table}`, "utf8").split("\n"))
    .filter((line) => files.includes(`socket:[${line.trim().split(/\s+/)[9]}]`));
}

const checks: Readonly<Record<string, (place: Place) => Promise<unknown>>> = {
  async "a single node has no port, and keeps its data over kill -9"({ run }) {
    assert.equal(await run("first.mjs").output(), "start number 1\n");
    for (let round = 0; round < 3; round++) {
      const counter = await run("count.cjs").printed(/(\d+\n){200}/);
      assert.deepEqual(portsOf(counter.child.pid), []);
      await counter.exit("SIGKILL");
      const acknowledged = Number(counter.text.trim().split("\n").at(-1));
      const next = Number(/\d+/.exec(await run("first.mjs").output()));
      assert.ok([1, 2].includes(next - acknowledged), `${next} follows ${acknowledged}`);
    }
  },

  async "one of six openers gets the folder, also after kill -9"({ hold }) {
    for (let round = 0; round < 2; round++) {
      // This path is deliberately too long to be a Unix socket address.
      const openers = Array.from({ length: 6 }, () => hold({ data: "state".repeat(40) }));
      for (const opener of openers) await opener.printed(/^opened|^refused folder-locked/m);
      const winners = openers.filter(({ text }) => /^opened/m.test(text));
      assert.equal(winners.length, 1);
      await winners[0]!.exit("SIGKILL");
    }
  },

  async "two containers, each with pid 1, exclude each other"({ folder, hold }) {
    const container = ["unshare", "-Urnp", "--fork", "--kill-child"];
    if (Bun.which("unshare") === null || (await new Program(folder, [...container, "true"]).exit()))
      return say("  skipped: this user cannot create namespaces");
    const first = await hold({ data: "state" }, container).printed(/^opened/m);
    await hold({ data: "state" }, container).printed(/^refused folder-locked.* process 1 /m);
    await first.exit("SIGKILL");
    return hold({ data: "state" }, container).printed(/^opened/m);
  },

  async "three instances run a job once while each is killed in turn"({ run }) {
    const all: Program[] = [];
    const start = (id: number): Program => {
      all.push(run("job.mjs", { ID: `${id}`, PEERS: peers }));
      return all.at(-1)!;
    };
    const jobs = (): number[] =>
      all.flatMap(({ text }) => [...text.matchAll(/^job (\d+)/gm)].map(([, at]) => Number(at)));
    const moreJobs = (): Promise<void> => {
      const wanted = Math.floor(Date.now() / 1000) + 2;
      return until(() => jobs().includes(wanted), "further jobs");
    };
    const instances = [1, 2, 3].map(start);
    await until(() => jobs().length > 0, "the first job");
    const since = Math.ceil(Date.now() / 1000);
    for (const at of [0, 1, 2]) {
      await instances[at]!.exit("SIGKILL");
      await moreJobs();
      instances[at] = start(at + 1);
      await moreJobs();
    }
    const seconds = jobs().filter((second) => second >= since);
    assert.equal(new Set(jobs()).size, jobs().length, "a job ran twice");
    // Allow one missed job per kill, because an instance can die after claiming a job.
    const missing = Math.max(...seconds) - since + 1 - seconds.length;
    assert.ok(missing <= 3, `${missing} jobs did not run`);
    say(`  ${seconds.length} jobs ran once, ${missing} did not run`);
    for (const instance of instances) assert.equal(await instance.exit("SIGTERM"), 0);
  },

  async "a busy application causes no election"({ hold, command }) {
    const options = (id: number): object => ({ data: "state", id, peers, secretFile: "secret" });
    const nodes = [1, 2, 3].map((id) => hold(options(id)));
    await command(`client put k v ${target(1)}`).output();
    const status = async () =>
      JSON.parse(await command(`cluster status --json ${target(1)}`).output());
    const before = await status();
    const leader = nodes[before.leader - 1]!;
    leader.child.kill("SIGUSR2");
    while (!leader.text.includes("idle again"))
      await command(`client put k v ${target(1)}`).output();
    assert.equal((await status()).term, before.term);
    assert.equal(await leader.exit("SIGTERM"), 0);
    assert.match(leader.text, /transfers leadership/);
  },

  async "an embedded node and executables join each other"({ hold, command }) {
    const node = (id: number, more = ""): Program =>
      command(`node --id ${id} --data n${id} --listen ${address(id)} --secret-file secret${more}`);
    await (await node(1).printed(/is leader/)).exit("SIGTERM");
    const first = await node(1, " --no-bootstrap").printed(/is leader/);
    await command(`client put k before ${target(1)}`).output();
    const options = { id: 2, listen: address(2), join: address(1), secretFile: "secret" };
    const second = await hold({ ...options, data: "n2" }).printed(/is a voter now/);
    await node(3, ` --join ${address(2)}`).printed(/is a voter now/);
    await first.exit("SIGKILL");
    await command(`client put other after ${target(2)}`).output();
    assert.equal((await command(`client get k ${target(2)}`).output()).trim(), "before");
    // An embedded node can take over the folder of the killed standalone node.
    await hold({ data: "n1", listen: address(1), secretFile: "secret", bootstrap: false }).printed(
      /^opened/m,
    );
    await second.exit("SIGKILL");
    await command(`client put third again ${target(1)}`).output();
    const again = { ...options, data: "lost", join: address(1) };
    await hold(again).printed(/^refused join-refused/m);
  },

  async "nodes send snapshots, serve an export, and repair a journal"({
    folder,
    run,
    hold,
    command,
  }) {
    const options = (id: number): object => ({
      ...{ data: `n${id}`, id, listen: address(id), secretFile: "secret", memoryBytes: 128 << 20 },
      ...(id === 1 ? { bootstrap: false } : { join: address(1) }),
    });
    const founder = await hold({ ...options(1), bootstrap: true }).printed(/^opened/m);
    await founder.exit("SIGTERM");
    await hold(options(1)).printed(/^opened/m);
    await run("fill.mjs", { NODES: address(1) }).output();
    await hold(options(2)).printed(/is a voter now/);
    const third = await hold(options(3)).printed(/is a voter now/);
    assert.match(third.text, /snapshot/);
    assert.match(await command(`client export ${target(1)}`).output(), /large\/3/);
    assert.equal(await third.exit("SIGTERM"), 0);
    const snapshot = readdirSync(join(folder, "n3")).find((name) => name.endsWith(".snapshot"));
    const file = join(folder, "n3", snapshot!);
    writeFileSync(file, readFileSync(file).fill(255, 5000, 5010));
    await hold(options(3)).printed(/^refused [\w-]+-damaged/m);
    await hold({ ...options(3), repair: true }).printed(
      /the damaged files were renamed.*^opened/ms,
    );
  },

  async "the executable reads the files, and takes them over"({ run, hold, command }) {
    await run("first.mjs").output();
    const holder = await hold({ data: "state" }).printed(/^opened/m);
    assert.match(await command("inspect state/node1.log --key starts").output(), /starts/);
    const line = `node --id 1 --data state --listen ${address(1)} --secret-file secret`;
    await command(line).printed(/already running/);
    await holder.exit("SIGKILL");
    const node = await command(line).printed(/is leader/);
    assert.equal((await command(`client get starts ${target(1)}`).output()).trim(), "1");
    await hold({ data: "state" }).printed(/^refused folder-locked/m);
    await node.exit("SIGKILL");
    assert.equal(await run("first.mjs").output(), "start number 2\n");
  },

  async "the last release never shares a folder"({ hold, command }) {
    if (!hasRelease(lastRelease)) return say("  skipped: this clone has no history");
    const old = (await buildRelease(lastRelease)).executable;
    const line = (data: string, port = 1): string =>
      `node --id 1 --data ${data} --listen ${address(port)} --peers 1=${address(1)} --secret-file secret`;
    await hold({ data: "state" }).printed(/^opened/m);
    assert.equal(await command(line("state"), old).exit(), 7);
    const released = await command(line("old"), old).printed(/is leader/);
    await hold({ data: "old" }).printed(/^refused folder-locked/m);
    await command(line("old", 2)).printed(/already running/);
    await released.exit("SIGKILL");
    const current = await command(line("old")).printed(/is leader/);
    await command(line("old", 2), old).printed(/already running/);
    await command(`cluster upgrade ${target(1)}`).output();
    await current.exit("SIGKILL");
    await hold({ data: "old" }).printed(/^opened/m);
    return assert.equal(await command(line("old"), old).exit(), 7);
  },
};

await buildExecutable();
const tarball = await packLibrary();
for (const { name: runtimeName, path: runtime } of await findRuntimes()) {
  for (const [name, check] of Object.entries(checks)) {
    const title = `${runtimeName}: ${name}`;
    if (flags.only?.test(title) === false) continue;
    const folder = await createApplication(tarball, programs);
    ensureSecretFile(join(folder, "secret"));
    await report(title, async () => {
      await check({
        folder,
        run: (program, variables) => new Program(folder, [runtime, program], variables),
        hold: (options, prefix = []) =>
          new Program(folder, [...prefix, runtime, "hold.mjs", JSON.stringify(options)]),
        command: (line, program = executable) => new Program(folder, [program, ...line.split(" ")]),
      });
    });
  }
}
