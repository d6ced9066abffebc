/**
 * Tests the backup of an embedded node in the built package, on Node.js and Bun, against a mock S3
 * server on loopback.
 */
import { beforeAll, expect, test } from "bun:test";
import { join } from "node:path";
import { createApplication, packLibrary } from "../../../scripts/shared/application.ts";
import { createKeyFile } from "../../../src/backup/encryption/key-file.ts";
import { jitVariables } from "../../support/harness/real-cluster.ts";
import { s3Error, startS3 } from "../../support/harness/s3-mock.ts";
import { lacksProgram } from "../../support/harness/skip.ts";

const root = join(import.meta.dir, "../../..");
let folder: string;
const runtimes = [
  { name: "Bun", program: process.execPath },
  { name: "Node.js", program: lacksProgram("node") ? null : Bun.which("node") },
];

/**
 * The test application. With LARGE set, its values need a multipart upload and a temporary file.
 * With KILL set, it kills itself as soon as the backup contains its writes.
 */
const application = `const { open } = require("rusty-boat/embedded");
  const { DATA: data, BACKUP: backup, KEY: backupKeyFile, KILL, LARGE } = process.env;
  open({ data, backup, ...(backupKeyFile && { backupKeyFile }), restoreIfEmpty: backup !== undefined, timeoutMs: 60000, log() {} }).then(async (boat) => {
    const starts = await boat.increment("starts");
    if (starts === 1) for (let at = 0; at < 9; at++) await boat.put("large/" + at, "x".repeat(LARGE ? 1000000 : 1));
    const { revision } = await boat.put("lease", "1", { ttlMs: 3600000 });
    const isLoaded = Object.keys(require.cache).some((path) => path.includes("embedded-backup"));
    const hasAge = Object.keys(require.cache).some((path) => path.includes("embedded-age"));
    console.log(starts, await boat.count(), (isLoaded ? "loaded" : "not loaded") + (hasAge ? " with age" : ""));
    while (KILL && (await boat.status()).backup.revision < revision);
    if (KILL) process.kill(process.pid, "SIGKILL");
    await boat.dispose();
  }, (error) => console.log(error.name, error.code));`;

beforeAll(async () => {
  folder = await createApplication(await packLibrary(), { "app.cjs": application });
  for (const name of ["key", "other-key"]) await createKeyFile(join(folder, name), "");
});

let disks = 0;

/**
 * Runs the application in a new data folder and returns its output. It inherits no environment
 * variables, so it cannot pick up another endpoint.
 */
async function run(program: string, variables: Record<string, string>): Promise<string> {
  const env = { ...jitVariables, ...variables, DATA: `disk-${++disks}`, NO_COLOR: "1" };
  const child = Bun.spawn([program, "app.cjs"], { cwd: folder, env, stderr: "pipe" });
  return (await Promise.all([child.stdout.text(), child.stderr.text()])).join("").trim();
}

for (const { name, program } of runtimes) {
  test.skipIf(program === null)(`an application is restored from S3 twice on ${name}`, async () => {
    using s3 = startS3();
    const variables = { ...s3.variables, BACKUP: "s3://bucket/app", LARGE: "1" };
    expect(await run(program!, { ...variables, KILL: "1" })).toBe("1 11 loaded");
    for (const kind of ["list", "get", "part"] as const)
      s3.faults[kind] = [() => s3Error(503, "SlowDown")];
    expect(await run(program!, variables)).toBe("2 11 loaded");
    expect(Object.values(s3.faults).flat()).toEqual([]);
    s3.faults.list = Array(9).fill(() => s3Error(403, "AccessDenied"));
    expect(await run(program!, variables)).toBe("BoatError backup-target-failed");
    s3.faults.list = [];
    expect(await run(program!, variables)).toBe("3 11 loaded");
  });

  test.skipIf(program === null)(
    `an encrypted backup in S3 is restored only with its key, on ${name}`,
    async () => {
      using s3 = startS3();
      const variables = { ...s3.variables, BACKUP: "s3://bucket/app", LARGE: "1" };
      expect(await run(program!, { ...variables, KEY: "key", KILL: "1" })).toBe(
        "1 11 loaded with age",
      );
      expect([...s3.objects.values()].filter((bytes) => bytes.includes("large/"))).toEqual([]);
      // The killed process may still have an upload in flight, so these runs have their own S3 user.
      const refused = { ...variables, S3_ACCESS_KEY_ID: "refused" };
      expect(await run(program!, refused)).toBe("BoatError backup-key-missing");
      expect(await run(program!, { ...refused, KEY: "other-key" })).toBe(
        "BoatError backup-key-wrong",
      );
      expect(await run(program!, { ...refused, KEY: "no-key" })).toBe(
        "BoatError backup-key-invalid",
      );
      const kinds = s3.requests
        .filter(({ headers }) => headers.get("authorization")?.includes("Credential=refused/"))
        .map(({ kind }) => kind);
      expect(kinds).toContain("list");
      expect(kinds.filter((kind) => kind !== "list" && kind !== "get")).toEqual([]);
      expect(await run(program!, { ...variables, KEY: "key" })).toBe("2 11 loaded with age");
    },
  );

  test.skipIf(program === null)(
    `an application loads the backup code only if it uses a backup, on ${name}`,
    async () => {
      expect(await run(program!, {})).toBe("1 11 not loaded");
      const variables = { BACKUP: `backup-${disks}` };
      expect([await run(program!, variables), await run(program!, variables)]).toEqual([
        "1 11 loaded",
        "2 11 loaded",
      ]);
    },
  );
}

test("the backup code stays out of the other bundles, and is not loaded when running from source either", async () => {
  for (const file of ["embedded.cjs", "core.cjs", "embedded-worker.cjs"])
    expect(await Bun.file(join(folder, "node_modules/rusty-boat", file)).text()).not.toMatch(
      /AWS4-HMAC|RUSTBACK/,
    );
  const program = `await (await require("${root}/src/embedded.ts").open({ data: "source" })).dispose();
    console.log(Object.keys(require.cache).filter((path) => /src.backup|aws4/.test(path)).map((path) => path.split("/").at(-1)).join());`;
  const { stdout } = Bun.spawnSync([process.execPath, "-e", program], { cwd: folder });
  expect(stdout.toString()).toBe("location.ts\n");
});
