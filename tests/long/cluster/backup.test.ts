/**
 * Tests backups and restores with real processes.
 *
 * `BACKUP_TEST_SECONDS=30` runs the randomized test at full size, which means for that many seconds
 * and with 20 restores. The S3 test needs SeaweedFS's `weed` on the PATH.
 */
import { afterAll, afterEach, beforeAll, expect, onTestFinished, test } from "bun:test";
import { copyFileSync, readdirSync, readFileSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { between, seededRandom } from "../../../src/base/random.ts";
import type { Client } from "../../../src/connection/client.ts";
import { joinPages, readPages } from "../../../src/connection/pages.ts";
import {
  listAllKeys,
  type Operation,
  putOperation,
  type Reply,
} from "../../../src/operations/command.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  jitVariables,
  RealCluster,
  request,
  runExecutable,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";
import { lacks } from "../../support/harness/skip.ts";

const basePort = await freePorts();
const ports = {
  source: basePort,
  old: basePort + 20,
  metrics: basePort + 25,
  s3: basePort + 30,
};
const folder = temporaryFolder();
const children: Bun.Subprocess[] = [];
let source: RealCluster;

beforeAll(async () => {
  await buildExecutable();
  source = await RealCluster.up({ size: 3, basePort: ports.source, flags: ["--http=off"] });
});

afterEach(async () => {
  for (const child of children) child.kill("SIGKILL");
  await Promise.all(children.splice(0).map(({ exited }) => exited));
  const client = await source.client();
  await send(client, { kind: "delete-range", prefix: "", from: "", to: "" });
  client.close();
});

afterAll(() => source.destroy());

const startEmptyCluster = async (): Promise<RealCluster> =>
  RealCluster.up({ size: 1, basePort: await freePorts(), flags: ["--http=off"] });

/**
 * The environment for child processes. They inherit nothing, so they cannot pick up other
 * credentials or another endpoint.
 */
const environment = {
  S3_ENDPOINT: `http://127.0.0.1:${ports.s3}`,
  S3_ACCESS_KEY_ID: "test",
  S3_SECRET_ACCESS_KEY: "test-secret",
  AWS_EC2_METADATA_DISABLED: "true",
};

function start(words: readonly string[], changed: Record<string, string> = {}) {
  const env = { ...jitVariables, ...environment, ...changed };
  const child = Bun.spawn([...words], { cwd: folder, env, stdout: "pipe", stderr: "pipe" });
  children.push(child);
  const texts = Promise.all([child.stdout.text(), child.stderr.text(), child.exited]);
  return { child, result: texts.then(([stdout, stderr, exit]) => ({ exit, stdout, stderr })) };
}

const wordsOf = (cluster: RealCluster, line: string, program = executable): string[] => [
  ...[program, ...line.split(" ")],
  ...["--data", cluster.folder, ...(line.startsWith("inspect") ? [] : ["--timeout", "60s"])],
];

const attempt = (cluster: RealCluster, line: string) => start(wordsOf(cluster, line)).result;

async function run(cluster: RealCluster, line: string, program = executable): Promise<string> {
  const { exit, stdout, stderr } = await start(wordsOf(cluster, line, program)).result;
  expect([line, exit, stderr]).toEqual([line, 0, expect.any(String)]);
  return stdout;
}

const follow = (target: string) =>
  start(wordsOf(source, `cluster backup ${target} --follow --metrics 127.0.0.1:${ports.metrics}`));

async function metric(name: string): Promise<number> {
  const response = await fetch(`http://127.0.0.1:${ports.metrics}/metrics`).catch(() => null);
  return Number(
    new RegExp(`^rusty_boat_backup_${name} (.*)`, "m").exec((await response?.text()) ?? "")?.[1],
  );
}

/** Waits until the backup contains everything that has been written so far. */
async function caughtUp(): Promise<void> {
  const since = Date.now();
  const isStored = async () =>
    Date.now() - 1000 * (await metric("lag_seconds")) > since ? true : null;
  await eventually("the backup has caught up", isStored, 120_000);
}

async function send(client: Client, operation: Operation): Promise<Reply> {
  const result = await request(client, operation, { withinMs: 60_000 });
  if (result.kind !== "committed") throw new Error(JSON.stringify(result));
  return result.reply;
}

/** Reads all keys at one revision. Returns null if that revision is compacted during the read. */
async function readAll(client: Client): Promise<{ revision: number; keys: string[] } | null> {
  const read = async (operation: Operation) => {
    const reply = await send(client, operation);
    return reply.kind === "listed" ? reply : Promise.reject(new RangeError());
  };
  const all = await joinPages(readPages(read, { ...listAllKeys, includeValues: true })).catch(
    (error) => (error instanceof RangeError ? null : Promise.reject(error)),
  );
  const keys = all?.items.map(({ key, value, lease }) => `${key} ${Bun.hash(value!)} ${lease > 0}`);
  return all && { revision: all.revision, keys: keys! };
}

const fullSeconds = Number(process.env["BACKUP_TEST_SECONDS"] ?? 0);

test("a restore matches a read at the same revision, even if the leader and the backup are killed under load", async () => {
  const seed = Date.now() % 1e6;
  const random = seededRandom(seed);
  await using restored = await startEmptyCluster();
  const [client, reader] = await Promise.all([source.client(), restored.client()]);
  const key = (): string => `k${random.below(400)}`;
  const value = (): Uint8Array =>
    crypto.getRandomValues(new Uint8Array(random.below(10) === 0 ? 4096 : 64));
  const operations: readonly (() => Operation)[] = [
    ...Array.from({ length: 6 }, () => () => putOperation(key(), value())),
    () => putOperation(key(), value(), { expiry: { kind: "ttl", ttlMs: 3_600_000 } }),
    () => ({ kind: "delete", key: key() }),
    () => ({
      kind: "txn",
      compare: { kind: "and", operands: [] },
      success: [
        putOperation(key(), value()),
        {
          kind: "delete-range",
          prefix: `k${between(random, { min: 10, max: 39 })}`,
          from: "",
          to: "",
        },
      ],
      failure: [],
    }),
  ];
  let backup = follow("random");
  await caughtUp();
  let isLoaded = true;
  const reads: { revision: number; keys: string[] }[] = [];
  const load = Array.from({ length: 64 }, async (_, at) => {
    while (isLoaded) {
      if (at > 0) await send(client, operations[random.below(operations.length)]!());
      else reads.push(...[await readAll(client)].filter((read) => read !== null));
      if (fullSeconds === 0) await Bun.sleep(at > 0 ? 200 : 40);
    }
  });
  const afterReads = (): Promise<unknown> => {
    const count = reads.length + between(random, { min: 1, max: 30 });
    return eventually("the load goes on", () => (reads.length >= count ? true : null), 120_000);
  };
  const endAt = performance.now() + 1000 * fullSeconds;
  let kills = 0;
  do {
    await afterReads();
    const leader = await source.leader();
    await source.runClusterCommand("kill", `${leader}`);
    await afterReads();
    backup.child.kill("SIGKILL");
    await backup.result;
    backup = follow("random");
    await source.runClusterCommand("restart", `${leader}`);
    kills += 1;
  } while (performance.now() < endAt);
  await afterReads();
  isLoaded = false;
  await Promise.all(load);
  await caughtUp();
  backup.child.kill("SIGTERM");
  expect((await backup.result).exit).toBe(0);
  const { restorable } = JSON.parse(await run(source, "cluster restore random --verify --json"));
  const spans: readonly { from: number; to: number }[] = restorable;
  // The backup has a gap if it was down for longer than the history is retained.
  const covered = reads.filter(({ revision }) =>
    spans.some(({ from, to }) => from <= revision && revision <= to),
  );
  expect(spans.at(-1)?.to).toBe((await readAll(client))!.revision);
  for (let count = 0; count < (fullSeconds > 0 ? 20 : 2); count++) {
    const { revision, keys } = covered[random.below(covered.length)]!;
    await run(restored, `cluster restore random --at ${revision} --overwrite`);
    expect([seed, (await readAll(reader))?.keys]).toEqual([seed, keys]);
  }
  if (fullSeconds > 0)
    process.stderr.write(
      `${JSON.stringify({ kills, spans, reads: reads.length, covered: covered.length })}\n`,
    );
  for (const one of [client, reader]) one.close();
});

const tokenOf = async (cluster: RealCluster): Promise<number> =>
  JSON.parse(await run(cluster, "client put token 1 --json")).revision;

test("a prefix can be restored into a running cluster, and fencing tokens keep increasing after a restore or import", async () => {
  const { lease } = JSON.parse(await run(source, "client lease grant 1h --json"));
  await run(source, `client put user/1 Ann --lease ${lease}`);
  await run(source, "client put user/2 Bob");
  await run(source, "cluster backup once");
  writeFileSync(join(folder, "export.jsonl"), await run(source, "client export"));
  await run(source, "client del user/1");
  await run(source, "client put user/3 Cid");
  expect(await run(source, "cluster restore once --prefix user/ --dry-run")).toMatch(
    /^\+ user\/1\n- user\/3\ndry run .* 1 added, 0 changed, 1 deleted, 1 unchanged/,
  );
  expect((await attempt(source, "cluster restore once")).stderr).toContain("cluster-not-empty");
  const tokens = [await tokenOf(source)];
  expect((await attempt(source, "cluster restore once --prefix user/")).stderr).toContain(
    "not-confirmed",
  );
  await run(source, "cluster restore once --prefix user/ --overwrite");
  expect(JSON.parse(await run(source, "client ls user/ --json")).items).toMatchObject([
    { key: "user/1", lease },
    { key: "user/2" },
  ]);
  await run(source, "client get token");
  let restored: RealCluster;
  onTestFinished(() => restored?.destroy());
  for (const line of ["cluster restore once --overwrite", "client import export.jsonl"]) {
    tokens.push(await tokenOf(source));
    await restored?.destroy();
    restored = await startEmptyCluster();
    await run(restored, line.replace(" --overwrite", ""));
    tokens.push(await tokenOf(restored));
    expect(JSON.parse(await run(restored, "client get user/1 --json")).lease).toBeGreaterThan(
      lease,
    );
    expect(tokens.at(-1)).toBeGreaterThan(Math.max(...tokens.slice(0, -1)));
  }
  expect((await attempt(restored, "cluster backup once")).stderr).toContain(
    "backup-of-other-store",
  );

  const copies = readdirSync(join(folder, "once")).filter((name) => name.endsWith(".full"));
  expect(copies).toHaveLength(1);
  const file = join("once", copies[0]!);
  expect(await run(source, `inspect ${file} --key user/2`)).toMatch(
    /^\S+Z {2}\d+ {2}put user\/2 Bob\n$/,
  );
  truncateSync(join(folder, file), Bun.file(join(folder, file)).size - 8);
  for (const line of [
    "cluster restore once --verify",
    "cluster restore once --overwrite",
    `inspect ${file}`,
  ])
    expect(await attempt(restored, line)).toMatchObject({
      exit: 6,
      stderr: expect.stringContaining("the file ends before its last block"),
    });
  await run(restored, "client get token");
});

test("an empty import raises the fencing tokens above a restored copy's tokens, and keeps the keys", async () => {
  const cluster = await startEmptyCluster();
  const copy = await startEmptyCluster();
  onTestFinished(async () => void (await Promise.all([cluster.destroy(), copy.destroy()])));
  await run(cluster, "client put color blue");
  await run(cluster, "cluster backup stray");
  await run(copy, "cluster restore stray");
  const strayToken = await tokenOf(copy);
  expect(await tokenOf(cluster)).toBeLessThan(strayToken);
  const words = wordsOf(cluster, "client import -").slice(1);
  expect(await runExecutable(words, "[]\n")).toMatchObject({ exit: 0 });
  expect(await tokenOf(cluster)).toBeGreaterThan(strayToken);
  expect(await run(cluster, "client get color")).toContain("blue");
  await run(cluster, "cluster backup stray");
});

/** Runs a backup, replaces its cluster with a recovered one, and waits for the backup's advice. */
async function recoverDuringBackup(target: string) {
  const original = await startEmptyCluster();
  onTestFinished(() => original.destroy());
  const { basePort } = original;
  const up = async (folder: string) => {
    const cluster = await RealCluster.up({ size: 1, basePort, folder, flags: ["--http=off"] });
    onTestFinished(() => cluster.destroy());
    return cluster;
  };
  await run(original, "client put before 1");
  const flags = `--nodes 127.0.0.1:${basePort} --secret-file ${original.secretFile} --metrics 127.0.0.1:${ports.metrics}`;
  const words = [executable, ...`cluster backup ${target} --follow --json ${flags}`.split(" ")];
  const log = join(temporaryFolder(), "log");
  const backup = Bun.spawn(words, {
    cwd: folder,
    env: jitVariables,
    stdout: Bun.file(`${log}.json`),
    stderr: Bun.file(log),
  });
  children.push(backup);
  await caughtUp();
  await original.interrupt();
  const data = join(temporaryFolder(), "recovered");
  const recover = ["cluster", "recover", "--data", original.folder, "--from", "1", "--out", data];
  expect(await runExecutable(recover)).toMatchObject({
    exit: 0,
    stdout: expect.stringMatching(/cluster backup --follow.*restart it/),
  });
  copyFileSync(original.secretFile, join(data, "secret"));
  const recovered = await up(data);
  await run(recovered, "client put after 2");
  const warnings = () => readFileSync(log, "utf8").match(/^warning: .* restart the backup.*/gm);
  await eventually("the backup advises a restart", async () => warnings(), 120_000);
  const event = await eventually("the advice is among the events", () => {
    const lines = readFileSync(`${log}.json`, "utf8").split("\n").slice(0, -1);
    return (
      lines.map((line) => JSON.parse(line)).find(({ event }) => event === "other-cluster") ?? null
    );
  });
  expect([event.address, `warning: ${event.message}`]).toEqual([
    `127.0.0.1:${basePort}`,
    warnings()[0],
  ]);
  return { backup, words, recovered, warnings, startOriginal: () => up(original.folder) };
}

test("a backup continues with a recovered cluster after the restart that it advises", async () => {
  const { backup, words } = await recoverDuringBackup("continued");
  backup.kill("SIGTERM");
  await backup.exited;
  start(words);
  await caughtUp();
  expect(await run(source, "cluster restore continued --dry-run")).toMatch(
    /^\+ after\n\+ before\n/,
  );
});

test("a recovery drill at the node's address leaves nothing in a running backup", async () => {
  const { recovered, warnings, startOriginal } = await recoverDuringBackup("drilled");
  await recovered.interrupt();
  await run(await startOriginal(), "client put back 3");
  await caughtUp();
  expect(await run(source, "cluster restore drilled --dry-run")).toMatch(/^\+ back\n\+ before\n/);
  expect(warnings()).toHaveLength(1);
});

test("a running backup resumes after an unrelated cluster has used its node's address", async () => {
  const own = await startEmptyCluster();
  onTestFinished(() => own.destroy());
  const { basePort } = own;
  await run(own, "client put before 1");
  const flags = `--nodes 127.0.0.1:${basePort} --secret-file ${own.secretFile} --metrics 127.0.0.1:${ports.metrics}`;
  start([executable, ...`cluster backup resumed --follow ${flags}`.split(" ")]);
  await caughtUp();
  await own.interrupt();
  const data = temporaryFolder();
  copyFileSync(own.secretFile, join(data, "secret"));
  const other = await RealCluster.up({ size: 3, basePort, folder: data, flags: ["--http=off"] });
  onTestFinished(() => other.destroy());
  // Two rounds of timeouts outlast the time after which a client can switch clusters.
  const failuresMin = (await metric("failures_total")) + 5;
  const hasWaited = async () => ((await metric("failures_total")) >= failuresMin ? true : null);
  await eventually("the backup has kept failing", hasWaited, 120_000);
  expect(await other.runClusterCommand("kill", "1")).toMatchObject({ exit: 0 });
  const back = await RealCluster.up({
    size: 1,
    basePort,
    folder: own.folder,
    flags: ["--http=off"],
  });
  onTestFinished(() => back.destroy());
  await run(back, "client put after 2");
  await caughtUp();
  expect(await run(source, "cluster restore resumed --dry-run")).toMatch(/^\+ after\n\+ before\n/);
});

test("an export completes even if its revision is compacted repeatedly", async () => {
  const client = await source.client();
  const value = new Uint8Array(100_000).fill(65);
  await Promise.all(
    Array.from({ length: 60 }, (_, at) => send(client, putOperation(`large/${at}`, value))),
  );
  let isExporting = true;
  const compacting = (async () => {
    while (isExporting) {
      const written = await send(client, putOperation("large/1", value));
      if (written.kind === "written")
        await send(client, { kind: "compact", revision: written.revision });
    }
  })();
  const lines = (await run(source, "client export large/")).trimEnd().split("\n");
  isExporting = false;
  await compacting;
  client.close();
  const keys = lines.slice(1, -1).map((line) => JSON.parse(line).key);
  expect(keys).toEqual(Array.from({ length: 60 }, (_, at) => `large/${at}`).sort());
  const withoutFile = await start(wordsOf(source, "client export large/"), {
    TMPDIR: join(folder, "none"),
  }).result;
  expect(withoutFile.stderr).toContain("cannot use a temporary file");
  expect(withoutFile.stdout).toEndWith('"keys":60}\n');
});

const weed = Bun.which("weed");
const aws = Bun.which("aws");

/** Runs the manual's recipes on a bucket whose backup files have been overwritten and deleted. */
async function followVersioningRecipes(): Promise<void> {
  const shell = async (script: string): Promise<void> => {
    const { exit, stderr } = await start(["bash", "-eo", "pipefail", "-c", script], {
      PATH: process.env["PATH"]!,
      HOME: folder,
      AWS_ENDPOINT_URL: environment.S3_ENDPOINT,
      AWS_ACCESS_KEY_ID: environment.S3_ACCESS_KEY_ID,
      AWS_SECRET_ACCESS_KEY: environment.S3_SECRET_ACCESS_KEY,
      AWS_DEFAULT_REGION: "us-east-1",
      AWS_EC2_METADATA_DISABLED: "true",
    }).result;
    expect({ exit, stderr }).toMatchObject({ exit: 0 });
  };
  const manual = await Bun.file(join(import.meta.dir, "../../../docs/reference/backups.md")).text();
  const [lifecycle, download] = manual
    .split("### Versioned buckets")[1]!
    .matchAll(/```sh\n(.*?)```/gs)
    .map(([, script]) => script!.replaceAll("BUCKET", "versioned").replaceAll("PREFIX", "boat"));
  await shell(`aws s3api create-bucket --bucket versioned
    aws s3api put-bucket-versioning --bucket versioned --versioning-configuration Status=Enabled`);
  await shell(lifecycle!);
  await run(source, "client put s3/versioned kept");
  await run(source, "cluster backup s3://versioned/boat");
  await shell(`for key in $(aws s3api list-objects-v2 --bucket versioned --query 'Contents[].Key' --output text); do
      echo spoiled | aws s3 cp - "s3://versioned/$key"
    done
    aws s3 rm --recursive s3://versioned/boat/`);
  expect((await attempt(source, "cluster restore s3://versioned/boat --verify")).exit).not.toBe(0);
  await shell(download!);
  await using restored = await startEmptyCluster();
  await run(restored, "cluster restore recovered");
  expect(await run(restored, "client get s3/versioned")).toContain("kept");
}

test.skipIf(lacks("`weed` of SeaweedFS on the PATH", weed !== null))(
  "a backup to S3 resumes after an S3 outage",
  async () => {
    const credentials = [
      { accessKey: environment.S3_ACCESS_KEY_ID, secretKey: environment.S3_SECRET_ACCESS_KEY },
    ];
    const identities = [{ name: "test", credentials, actions: ["Admin", "Read", "Write", "List"] }];
    writeFileSync(join(folder, "s3.json"), JSON.stringify({ identities }));
    const portFlags = ["s3", "master", "volume", "filer"].flatMap((name, at) => [
      `-${name}.port=${ports.s3 + 2 * at}`,
      `-${name}.port.grpc=${ports.s3 + 2 * at + 1}`,
    ]);
    const startServer = () =>
      start([
        ...[
          weed!,
          "server",
          "-s3",
          "-s3.config=s3.json",
          "-s3.port.iceberg=0",
          "-dir=.",
          ...portFlags,
        ],
        ...[
          "-ip=127.0.0.1",
          "-ip.bind=127.0.0.1",
          "-master.telemetry=false",
          "-master.volumeSizeLimitMB=64",
          "-volume.max=100",
        ],
        ...["-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock"],
      ]);
    const server = startServer();
    const bucket = new Bun.S3Client({
      endpoint: environment.S3_ENDPOINT,
      accessKeyId: environment.S3_ACCESS_KEY_ID,
      secretAccessKey: environment.S3_SECRET_ACCESS_KEY,
      bucket: "backups",
    });
    // SeaweedFS creates a bucket when the first object is written to it.
    await eventually(
      "S3 responds",
      () => bucket.write("boat/notes.txt", "x").catch(() => null),
      120_000,
    );
    const client = await source.client();
    // Write enough data that the full copy needs a multipart upload.
    for (let at = 0; at < 20; at++)
      await send(client, putOperation(`s3/${at}`, new Uint8Array(1 << 20).fill(at)));
    const backup = follow("s3://backups/boat");
    await caughtUp();
    server.child.kill("SIGKILL");
    await server.result;
    await run(source, "client put s3/outage 1");
    const during = await readAll(client);
    await eventually(
      "a write fails",
      async () => ((await metric("failures_total")) > 0 ? true : null),
      120_000,
    );
    await run(source, "client del s3/1");
    startServer();
    await caughtUp();
    backup.child.kill("SIGTERM");
    expect((await backup.result).stdout).toContain("changes are being stored again");
    await eventually(
      "S3 has its volumes",
      async () =>
        (await attempt(source, "cluster restore s3://backups/boat --verify")).exit === 0
          ? true
          : null,
      120_000,
    );
    await using restored = await startEmptyCluster();
    await run(restored, `cluster restore s3://backups/boat --at ${during!.revision} --overwrite`);
    const reader = await restored.client();
    expect((await readAll(reader))?.keys).toEqual(during!.keys);
    for (const one of [client, reader]) one.close();
    await run(source, "client put s3/last 1");
    await run(source, "cluster backup s3://backups/boat --keep 1s");
    const removed = await eventually(
      "a copy is old enough",
      async () =>
        /removed \d+/.exec(await run(source, "cluster backup s3://backups/boat --keep 1s")),
      60_000,
    );
    expect([removed.length, await bucket.exists("boat/notes.txt")]).toEqual([1, true]);
    const refused = await start(wordsOf(source, "cluster backup s3://backups/boat"), {
      S3_SECRET_ACCESS_KEY: "wrong",
    }).result;
    expect(refused).toMatchObject({
      exit: 7,
      stderr: expect.stringContaining("SignatureDoesNotMatch"),
    });
    if (!lacks("`aws` on the PATH", aws !== null)) await followVersioningRecipes();
  },
);
