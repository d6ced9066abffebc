/** Tests the rules that hold for every command, so that a new command cannot miss one. */
import { expect, test } from "bun:test";
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { environmentVariable, parseCommandLine } from "../../../src/cli/args/parse-args.ts";
import { type Command, flagNames } from "../../../src/cli/command.ts";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import { runCommandLine } from "../../../src/cli/run.ts";
import { open } from "../../../src/embedded.ts";
import { createSecret } from "../../../src/platform/secret-file.ts";
import { formatSecret } from "../../../src/platform/secret-text.ts";
import { useFastMachine } from "../../support/harness/fast-machine.ts";
import { freePorts } from "../../support/harness/ports.ts";
import { runProgram } from "../../support/harness/real-cluster.ts";
import { client } from "./client-support.ts";
import { Folder, LogWriter, put, register, segmentedLog } from "./inspect-support.ts";
import { runArgv } from "./support.ts";

useFastMachine();

async function leavesOf(command: Command, words: string[] = []): Promise<[string, Command][]> {
  if (command.commands === null) return [[words.join(" "), command]];
  const leaves = [];
  for (const [name, load] of Object.entries(command.commands))
    leaves.push(...(await leavesOf(await load(), [...words, name])));
  return leaves;
}
const leaves = await leavesOf(rootCommand);
const run = (line: string) => runArgv(rootCommand, line.split(" "));

function secretIn(folder: Folder): string {
  writeFileSync(folder.file("secret"), formatSecret(createSecret()), { mode: 0o600 });
  return folder.file("secret");
}

test("every command reads exactly the variables that the manual lists for it", async () => {
  const manual = readFileSync(join(import.meta.dir, "../../../docs/reference/cli.md"), "utf8");
  const flagsIn = (text: string) => [...text.matchAll(/`--([\w-]+)`/g)].map(([, name]) => name);
  const common = flagsIn(/a variable in every command: .*?\./.exec(manual)![0]);
  for (const [name, command] of leaves) {
    const row = manual
      .split("\n")
      .find((line) => line.split(" | ")[0].includes(`\`${name}\``) && line.startsWith("| "));
    const cell = row?.split(" | ")[1] ?? "";
    for (const flag of flagNames(command.args)) {
      const isDocumented =
        common.includes(flag) ||
        (cell.startsWith("All except")
          ? !flagsIn(cell).includes(flag)
          : cell.startsWith("All") || flagsIn(cell).includes(flag));
      const parse = (environment) => parseCommandLine(rootCommand, name.split(" "), environment);
      const needed = { RUSTY_BOAT_FOLLOW: flag === "follow" ? undefined : "true" };
      const { flags, error } = await parse({ ...needed, [environmentVariable(flag)]: "1" });
      const isRead =
        flags.has(flag) || error?.details.message.startsWith('invalid value "1"') === true;
      expect([name, flag, isRead]).toEqual([name, flag, isDocumented]);
    }
  }
});

test.each([
  ["cluster restore backups --overwrite", "prefix", "--prefix=a"],
  ["cluster restore backups", "dry-run", "--dry-run"],
  ["cluster restore backups", "verify", "--verify"],
  ["cluster restore backups", "abandon", "--abandon"],
  ["cluster restore backups", "at", "--at=5"],
  ["cluster restore backups", "store", "--store=unnamed"],
  ["cluster add", "learner", "--learner"],
  ["cluster recover", "dry-run", "--dry-run"],
  ["cluster key create app", "ttl", "--ttl=1h"],
  ["cluster key create app", "quota", "--quota=10MiB"],
  ["cluster client-secret", "role", "--role=reader"],
  ["cluster rotate-secret", "keep-old", "--keep-old"],
  ["node --id 1", "check", "--check"],
])("`%s` does not silently ignore the variable for --%s", async (line, flag, typed) => {
  const environment = { [environmentVariable(flag)]: "1" };
  const errorOf = async (words: string) =>
    (await parseCommandLine(rootCommand, words.split(" "), environment)).error?.details.message;
  expect(await errorOf(line)).toStartWith(`${environmentVariable(flag)} is set`);
  expect(await errorOf(`${line} ${typed}`)).toBeUndefined();
});

test("a closed pipe is an error, unless the command only lists", async () => {
  const exitOf = async (line: string) =>
    (await client(line.split(" "), { isStdoutClosed: true })).exit;
  for (const line of ["put k v", "incr n", "lease grant 1m"])
    expect([line, await exitOf(line)]).toEqual([line, 7]);
  for (const line of ["ls --json", "export", "put --help"])
    expect([line, await exitOf(line)]).toEqual([line, 0]);
});

test("a closed pipe ends a dry run quietly, but does not hide or change a verdict", async () => {
  using folder = Folder.of(segmentedLog());
  const exitOf = async (parent: "cluster" | "inspect", ...words: string[]) =>
    (await client(words, { parent, isStdoutClosed: true })).exit;
  expect(await exitOf("cluster", "recover", "--dry-run", `--data=${folder.path}`)).toBe(0);
  const log = folder.file("node1.log");
  expect(await exitOf("inspect", log, "--verify")).toBe(7);
  const logOf = (node: number) =>
    new LogWriter(node)
      .enterTerm(1, 1)
      .write(["leader", register, put("k", `${node}`)])
      .advanceCommit();
  using conflicting = Folder.of(logOf(1), logOf(2));
  expect(
    await exitOf(
      "inspect",
      conflicting.file("node1.log"),
      `--diff=${conflicting.file("node2.log")}`,
    ),
  ).toBe(1);
});

test("every command that serves etcd's API with a secret needs a CA or consent, also on loopback", async () => {
  using folder = new Folder();
  const flags = `--secret-file=${secretIn(folder)} --data=${folder.file("data")}`;
  const lines = {
    node: "node --id=1 --check --etcd=127.0.0.1:2379",
    "cluster up": "cluster up 1 --fresh --detach --etcd=127.0.0.1:2379",
    "cluster etcd": "cluster etcd --nodes=127.0.0.1:7101",
  };
  const servers = leaves.filter(([, { args }]) => "etcd" in args).map(([name]) => name);
  expect(servers.sort()).toEqual(Object.keys(lines).sort());
  for (const line of Object.values(lines)) {
    const { exit, stderr } = await run(`${line} ${flags}`);
    expect([exit, stderr]).toEqual([
      2,
      expect.stringMatching(/certificate-missing.*--etcd-insecure/s),
    ]);
  }
  expect(existsSync(folder.file("data"))).toBe(false);
  expect((await run(`${lines.node} ${flags} --etcd-insecure`)).exit).toBe(0);
  expect(
    (await run(`${lines.node} ${flags} --etcd-ca=ca.pem --etcd-advertise=https://db:2379`)).stderr,
  ).not.toContain("--etcd-insecure");
  const withoutSecret = `node --id=1 --check --insecure --data=${folder.file("data")}`;
  expect((await run(`${withoutSecret} --etcd=127.0.0.1:2379`)).exit).toBe(0);
  expect((await run(`${withoutSecret} --etcd=0.0.0.0:2379`)).stderr).toContain(
    "certificate-missing",
  );
});

const quiet = { timeoutMs: 60_000, log: () => {} };

test("a backup is not created in build output, but one that is there continues with a warning [slow]", async () => {
  using folder = new Folder();
  const [data, backup] = [folder.file("data"), folder.file("dist/backups")];
  await using boat = await open({ ...quiet, data });
  await boat.put("k", "v");
  const backUp = (target: string) => run(`cluster backup ${target} --data=${data} --timeout=60s`);
  expect((await backUp(backup)).exit).toBe(0);
  writeFileSync(folder.file("package.json"), "{}");
  expect(await backUp(backup)).toMatchObject({
    exit: 0,
    stderr: expect.stringContaining("next build"),
  });

  const fresh = folder.file("dist/other");
  mkdirSync(fresh);
  writeFileSync(join(fresh, "notes"), "");
  expect(await backUp(fresh)).toMatchObject({
    exit: 2,
    stderr: expect.stringContaining("folder-in-build-output"),
  });
  const opening = open({ ...quiet, data: folder.file("second"), backup: fresh });
  await expect(opening).rejects.toMatchObject({ code: "folder-in-build-output" });
  expect(existsSync(folder.file("second"))).toBe(false);
});

test("a named key cannot lower fencing tokens, and the error's advice raises them [slow]", async () => {
  using folder = new Folder();
  const secretFile = secretIn(folder);
  await using old = await open({ ...quiet, data: folder.file("old"), secretFile });
  for (let n = 0; n < 10; n++) await old.put(`app/${n}`, "v");
  const saved = (await old.get("app/9"))!.revision;
  await run(`cluster backup ${folder.file("backups")} --data=${folder.file("old")}`);
  writeFileSync(
    folder.file("export"),
    (await run(`client export app/ --data=${folder.file("old")}`)).stdout,
  );

  const exported = readFileSync(folder.file("export"), "utf8");
  writeFileSync(folder.file("unnamed"), exported.replace(/,"store":"\w+"/, ""));
  writeFileSync(folder.file("edited"), exported.split("\n").slice(1, -2).join("\n"));
  writeFileSync(folder.file("foreign"), '{"db":0,"key":"app/x","value":"v"}');

  const lines = [
    `cluster restore ${folder.file("backups")} --prefix=app/`,
    ...["export", "unnamed", "edited"].map((name) => `client import ${folder.file(name)}`),
  ];
  for (const [at, line] of lines.entries()) {
    const port = await freePorts();
    const nodes = `127.0.0.1:${port}`;
    await using boat = await open({
      ...quiet,
      data: folder.file(`new${at}`),
      listen: nodes,
      secretFile,
    });
    const keyFile = folder.file(`key${at}`);
    const asOperator = `--nodes=${nodes} --secret-file=${secretFile} --timeout=60s`;
    writeFileSync(
      keyFile,
      (await run(`cluster key create app --write=app/ ${asOperator}`)).stdout,
      { mode: 0o600 },
    );
    const asApplication = `--nodes=${nodes} --secret-file=${keyFile} --timeout=60s`;
    const write = (flags = "") => run(`${line} ${asApplication}${flags}`);
    expect((await write()).stderr).toContain("below the saved revision");
    // The old store may have issued more tokens after it was saved.
    while ((await boat.put("other", "v")).revision <= saved);
    if (line.endsWith("export")) {
      expect((await run(`client import ${folder.file("foreign")} ${asApplication}`)).exit).toBe(0);
      writeFileSync(folder.file("own"), (await run(`client export app/ ${asApplication}`)).stdout);
      expect((await run(`client import ${folder.file("own")} ${asApplication}`)).exit).toBe(0);
    }
    if (line.startsWith("cluster restore")) {
      expect((await write(" --dry-run")).stderr).toContain("would lower the fencing tokens");
      expect((await run(`${line} ${asOperator} --dry-run`)).exit).toBe(0);
    }
    const { exit, stderr } = await write();
    expect([exit, await boat.get("app/9")]).toEqual([1, null]);
    expect(stderr).toMatch(/: the \w+ would lower the fencing tokens.*nothing was written/s);
    expect(stderr).not.toContain("incomplete");

    const script = /echo '(.*)' \| rusty-boat client/.exec(stderr)![1];
    const words = [
      join(import.meta.dir, "../../../src/main.ts"),
      "client",
      ...asOperator.split(" "),
    ];
    const advice = await runProgram(process.execPath, words, `${script}\n`);
    expect([advice.exit, (await write()).exit]).toEqual([0, 0]);
    expect((await boat.get("app/0"))!.revision).toBeGreaterThan(saved);
  }
});

test("a named key that cannot be printed is reported, with a way to get it [slow]", async () => {
  using folder = new Folder();
  const secretFile = secretIn(folder);
  await using _ = await open({ ...quiet, data: folder.path, secretFile });
  const flags = `--data=${folder.path} --secret-file=${secretFile} --timeout=60s`;
  let stderr = "";
  const closed = () => Promise.reject(Object.assign(new Error("broken pipe"), { code: "EPIPE" }));
  const exit = await runCommandLine(rootCommand, {
    argv: `cluster key create app --write=app/ ${flags}`.split(" "),
    environment: {},
    isStdinTerminal: false,
    stdout: { sink: { write: closed, flush() {} }, isTerminal: false },
    stderr: { sink: { write: (text) => (stderr += text), flush() {} }, isTerminal: false },
  });
  expect([exit, stderr]).toEqual([
    7,
    expect.stringContaining("rusty-boat cluster key reissue app --secret-file"),
  ]);
  expect((await run(`cluster key reissue app ${flags}`)).stdout).toStartWith("named:");
});
