/**
 * Tests encrypted backups with real processes: the commands against a mock S3 server on loopback,
 * the `age` program, and the executables and libraries of earlier releases.
 */
import { afterAll, beforeAll, expect, onTestFinished, test } from "bun:test";
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { open } from "../../../src/embedded.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  jitVariables,
  RealCluster,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";
import { startS3 } from "../../support/harness/s3-mock.ts";
import { lacksProgram } from "../../support/harness/skip.ts";

const folder = temporaryFolder();
const s3 = startS3();
let source: RealCluster;

const startCluster = async (size: number) =>
  RealCluster.up({ size, basePort: await freePorts(), flags: ["--http=off"] });

/** Child processes inherit no variables, so they cannot pick up other credentials or endpoints. */
function start(words: string[], variables = {}) {
  const env = { ...jitVariables, ...s3.variables, ...variables, AWS_EC2_METADATA_DISABLED: "true" };
  const child = Bun.spawn(words, { cwd: folder, env, stdout: "pipe", stderr: "pipe" });
  const texts = Promise.all([child.stdout.text(), child.stderr.text(), child.exited]);
  return { child, result: texts.then(([stdout, stderr, exit]) => ({ exit, stdout, stderr })) };
}

const command = (line: string, cluster?: RealCluster, program = executable) =>
  start([
    program,
    ...line.split(" "),
    ...(cluster ? ["--data", cluster.folder, "--timeout", "60s"] : []),
  ]);

async function run(line: string, cluster?: RealCluster, program = executable): Promise<string> {
  const { exit, stdout, stderr } = await command(line, cluster, program).result;
  expect([line, exit, stderr]).toEqual([line, 0, expect.any(String)]);
  return stdout.trim();
}

const contentsOf = (target: string) =>
  Object.fromEntries(
    readdirSync(join(folder, target)).map((name) => [
      name,
      Bun.hash(readFileSync(join(folder, target, name))),
    ]),
  );

beforeAll(async () => {
  await buildExecutable();
  source = await startCluster(3);
  await run("cluster backup-key key");
  await run("client put color blue", source);
});

afterAll(async () => {
  s3[Symbol.dispose]();
  await source.destroy();
});

test.skipIf(lacksProgram("age"))(
  "a lost cluster is restored from S3 with a recovery key, and `age` reads every file",
  async () => {
    await run("-o recovery", undefined, Bun.which("age-keygen")!);
    const recipient = await run("-y recovery", undefined, Bun.which("age-keygen")!);
    const bucket = "s3://bucket/cluster";
    const backup = command(
      `cluster backup ${bucket} --follow --backup-key-file key --backup-recipient ${recipient}`,
      source,
    );
    onTestFinished(() => backup.child.kill("SIGKILL"));
    const hasFile = (ending: string) =>
      [...s3.objects.keys()].some((name) => name.endsWith(ending)) || null;
    await eventually("there is a full copy", () => hasFile(".full.age"), 60_000);
    await run("client put color green", source);
    await eventually("the change is saved", () => hasFile(".changes.age"), 60_000);
    backup.child.kill("SIGKILL");

    const fresh = await startCluster(1);
    onTestFinished(() => fresh.destroy());
    const refused = await command(`cluster restore ${bucket} --json`, fresh).result;
    expect([refused.exit, refused.stdout + refused.stderr]).toEqual([
      2,
      expect.stringContaining("backup-key-missing"),
    ]);
    await run(`cluster restore ${bucket} --backup-key-file recovery`, fresh);
    expect(await run("client get color", fresh)).toBe("green");
    const full = [...s3.objects.keys()].find((name) => name.endsWith(".full.age"))!;
    await run(`cluster restore ${bucket} --backup-key-file key --key color --at ${full}`, fresh);
    expect(await run("client get color", fresh)).toBe("blue");

    for (const name of ["downloaded", "decrypted"]) mkdirSync(join(folder, name));
    const names = [...s3.objects.keys()].map((key) => basename(key));
    for (const name of names) {
      writeFileSync(join(folder, "downloaded", name), s3.objects.get(`cluster/${name}`)!);
      const output = name.endsWith(".age") ? `decrypted/${basename(name, ".age")}` : "guard";
      await run(`-d -i key -o ${output} downloaded/${name}`, undefined, Bun.which("age")!);
    }
    expect(await run("cluster restore decrypted --verify")).toContain("can restore revisions");
    const paths = names.map((name) => `downloaded/${name}`).join(" ");
    expect(await run(`inspect ${paths} --key color --backup-key-file key`)).toMatch(
      /blue.*\n.*green/,
    );
  },
);

test("the key can come from a variable, and every output says how the backup is encrypted", async () => {
  const recipient = await run("cluster backup-key second");
  const text = readFileSync(join(folder, "key"), "utf8");
  const startWith = (variables, line: string) =>
    start([executable, ...line.split(" ")], {
      RUSTY_BOAT_DATA: source.folder,
      RUSTY_BOAT_TIMEOUT: "60s",
      ...variables,
    });
  const withKey = (line: string) => startWith({ RUSTY_BOAT_BACKUP_KEY: text }, line);
  const stdoutOf = async (line: string) => {
    const { exit, stdout, stderr } = await withKey(line).result;
    expect([line, exit, stderr]).toEqual([line, 0, ""]);
    return stdout;
  };
  const forTwo = { encrypted: true, recipientCount: 2 };
  const backup = `cluster backup variable --backup-recipient ${recipient}`;
  expect(JSON.parse(await stdoutOf(`${backup} --json`))).toMatchObject({
    event: "full",
    ...forTwo,
  });
  const file = readdirSync(join(folder, "variable")).find((name) => name.endsWith(".full.age"));
  for (const line of [
    "cluster restore variable --verify",
    "cluster restore variable --dry-run",
    `inspect variable/${file} --verify`,
  ]) {
    expect(await stdoutOf(line)).toContain("encrypted for 2 keys");
    expect(JSON.parse(await stdoutOf(`${line} --json`))).toMatchObject(forTwo);
  }

  const port = await freePorts();
  const following = withKey(`${backup} --follow --metrics 127.0.0.1:${port}`);
  onTestFinished(() => following.child.kill("SIGKILL"));
  const scrape = () =>
    fetch(`http://127.0.0.1:${port}/metrics`).then(
      (response) => response.text(),
      () => null,
    );
  const metrics = await eventually("the metrics are served", scrape, 60_000);
  following.child.kill("SIGKILL");
  await following.result;
  expect(metrics).toMatch(/^rusty_boat_backup_encrypted 1$.*^rusty_boat_backup_recipients 2$/ms);
  expect(metrics).not.toContain("age1");

  await run("client put extra 1", source);
  const before = contentsOf("variable");
  const fewer = await withKey("cluster backup variable").result;
  expect([fewer.exit, fewer.stderr]).toEqual([2, expect.stringContaining("only for 1")]);
  expect(contentsOf("variable")).toEqual(before);
  const third = await run("cluster backup-key third");
  const swapped = await withKey(`cluster backup variable --backup-recipient ${third}`).result;
  expect([swapped.exit, swapped.stderr]).toEqual([2, expect.stringContaining("does not have")]);
  expect(contentsOf("variable")).toEqual(before);
  expect(await stdoutOf(`${backup} --backup-recipient ${third}`)).toMatch(
    /^\S+ {2}the backup is encrypted for 3 keys\n/,
  );
  await run("cluster restore variable --verify --backup-key-file second");
  await run("client del extra", source);

  const plain = await startWith({ RUSTY_BOAT_BACKUP_KEY: "" }, "cluster backup plain").result;
  expect([plain.exit, readdirSync(folder).includes("plain")]).toEqual([2, false]);
});

test.skipIf(lacksProgram("age"))(
  "an encrypted key file works once `age -d` has decrypted it",
  async () => {
    const age = Bun.which("age")!;
    await run(`-r ${await run("cluster backup-key outer")} -o sealed key`, undefined, age);
    const refused = await command("cluster backup opened --backup-key-file sealed", source).result;
    expect(refused.stderr).toContain("itself encrypted");
    await run("-d -i outer -o unsealed sealed", undefined, age);
    await run("cluster backup opened --backup-key-file unsealed", source);
  },
);

test("`open` takes the key from `backupKey` or the variable, and does not drop a recovery key", async () => {
  const recipient = await run("cluster backup-key spare");
  const [main, spare] = ["key", "spare"].map((name) => readFileSync(join(folder, name), "utf8"));
  const lines = [];
  const options = {
    backup: join(folder, "from-text"),
    restoreIfEmpty: true,
    timeoutMs: 60_000,
    log: ({ message }) => lines.push(message),
  };
  const data = join(folder, "text-data");
  {
    await using boat = await open({
      ...options,
      data,
      backupKey: main,
      backupRecipients: [recipient],
    });
    await boat.put("color", "red");
    expect(lines[0]).toEndWith("from-text is encrypted for 2 keys");
    expect((await boat.status()).backup).toMatchObject({ encrypted: true, recipientCount: 2 });
    expect(await boat.metrics()).toContain("rusty_boat_backup_recipients 2");
  }
  await (await open({ ...options, data, backupKey: main })).dispose();
  expect(lines.join()).toMatch(/only for 1 .*`backupRecipients`/);
  await expect(open({ ...options, data, backupKey: "" })).rejects.toMatchObject({
    code: "backup-key-invalid",
  });
  Object.assign(process.env, { RUSTY_BOAT_BACKUP_KEY: spare, RUSTY_BOAT_BACKUP_KEY_FILE: "key" });
  const opening = open({ ...options, data: join(folder, "text-restored") });
  await using restored = await opening.finally(() => {
    delete process.env.RUSTY_BOAT_BACKUP_KEY;
    delete process.env.RUSTY_BOAT_BACKUP_KEY_FILE;
  });
  expect((await restored.get("color")).text()).toBe("red");
  expect(lines.join()).toContain("ignores RUSTY_BOAT_BACKUP_KEY_FILE");
});

test("`open` checks the key before it creates a data folder, and also if the store needs no restore", async () => {
  const options = {
    data: join(folder, "data"),
    backup: join(folder, "embedded"),
    restoreIfEmpty: true,
    timeoutMs: 60_000,
    log() {},
  };
  const codeOf = (more) =>
    open({ ...options, ...more }).then(
      (boat) => boat.dispose(),
      (error) => error.code,
    );
  expect(await codeOf({ backupKeyFile: join(folder, "no-key") })).toBe("backup-key-invalid");
  expect(await codeOf({ backupRecipients: ["age1"] })).toBe("invalid-argument");
  expect(existsSync(options.data)).toBe(false);
  const backupKeyFile = join(folder, "key");
  const boat = await open({ ...options, backupKeyFile });
  await boat.put("color", "red");
  await boat.dispose();
  expect(await codeOf({ backupKeyFile })).toBeUndefined();
  await run("cluster backup-key other-key");
  const before = contentsOf("embedded");
  expect(await codeOf({})).toBe("backup-key-missing");
  expect(await codeOf({ backupKeyFile: join(folder, "other-key") })).toBe("backup-key-wrong");

  const keyless = await open({ ...options, restoreIfEmpty: false });
  await keyless.put("color", "black");
  const error = await eventually(
    "the backup has failed",
    async () => (await keyless.status()).backup!.error,
  );
  await keyless.dispose();
  expect(error).toContain("is encrypted");
  expect(contentsOf("embedded")).toEqual(before);
});

test("in a shared folder, an encrypted backup is not left to a process without the key", async () => {
  const options = {
    data: join(folder, "shared"),
    backup: join(folder, "shared-backup"),
    shared: true,
    timeoutMs: 60_000,
    log() {},
  };
  await using owner = await open(options);
  await owner.put("color", "red");
  // The guest would remove an unfinished copy, and the owner would report that error first.
  await eventually(
    "the owner's first copy is complete",
    () => {
      const names = existsSync(options.backup) ? readdirSync(options.backup) : [];
      return names.find((name) => name.endsWith(".full")) ?? null;
    },
    60_000,
  );
  await using _guest = await open({ ...options, backupKeyFile: join(folder, "key") });
  const error = await eventually(
    "the owner's backup stops",
    async () => (await owner.status()).backup!.error,
    60_000,
  );
  expect(error).toContain("is encrypted");
});

test("`restoreIfEmpty` with a key refuses an unencrypted backup, and its advice restores it", async () => {
  const backup = join(folder, "before-the-key");
  const base = { timeoutMs: 60_000, log() {} };
  {
    await using old = await open({ ...base, data: join(folder, "plain-data"), backup });
    await old.put("color", "red");
  }
  const data = join(folder, "keyed-data");
  const options = {
    ...base,
    data,
    backup,
    restoreIfEmpty: true,
    backupKeyFile: join(folder, "key"),
  };
  await expect(open(options)).rejects.toMatchObject({
    code: "backup-not-encrypted",
    message: expect.stringContaining("--accept-unencrypted"),
  });
  {
    await using _ = await open({ ...base, data });
    await run(
      `cluster restore ${backup} --backup-key-file key --accept-unencrypted --data ${data}`,
    );
  }
  await (await open(options)).dispose();
  await using restored = await open({ ...options, data: join(folder, "keyed-again") });
  expect((await restored.get("color")).text()).toBe("red");
});
