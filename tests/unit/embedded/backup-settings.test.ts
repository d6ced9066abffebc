/** Tests that `open` refuses backup settings that can never work, and only those. */
import { afterEach, expect, test } from "bun:test";
import { existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { checkLocation } from "../../../src/embedded/backup/node-backup.ts";
import { open } from "../../../src/embedded.ts";
import { eventually, temporaryFolder } from "../../support/harness/real-cluster.ts";
import { startS3 } from "../../support/harness/s3-mock.ts";
import { posixTest } from "../../support/harness/skip.ts";

const original = process.env;
afterEach(() => {
  process.env = original;
});

function setVariables(variables: object): void {
  const others = Object.entries(original).filter(([name]) => !/^(S3|AWS)_/.test(name));
  process.env = { ...Object.fromEntries(others), ...variables };
}

const keys = { S3_ACCESS_KEY_ID: "id", S3_SECRET_ACCESS_KEY: "secret" };
const local = { ...keys, S3_ENDPOINT: "http://127.0.0.1:1" };

async function reasonFor(location: string, variables: object): Promise<string | null> {
  setVariables(variables);
  return (await checkLocation(location))?.details.reason ?? null;
}

test.each([
  ["s3://bucket", {}, "no credentials"],
  ["s3://bucket", { S3_ACCESS_KEY_ID: "id" }, "no credentials"],
  ["s3://bucket", { ...keys, S3_SECRET_ACCESS_KEY: "" }, "no credentials"],
  ["s3://bucket", { AWS_PROFILE: "app", AWS_ROLE_ARN: "role" }, "S3_CREDENTIAL_PROCESS"],
  ["s3://bucket", { ...keys, S3_ACCESS_KEY_ID: "id\n" }, "the access key ID has a line break"],
  ["s3://bucket", { ...keys, S3_SESSION_TOKEN: "to…ken" }, "the session token"],
  ["s3://bucket", { ...local, S3_REGION: "auto\r" }, "the region"],
  ["s3://bucket", { ...keys, S3_REGION: "US East" }, "is not a region"],
  ["s3://bucket", { ...keys, S3_ENDPOINT: "ftp://host" }, "S3_ENDPOINT is not a URL"],
  ["s3://bucket", { ...local, S3_ADDRESSING_STYLE: "host" }, "is not auto, path or virtual"],
  ["s3://bucket", { ...local, S3_ADDRESSING_STYLE: "virtual" }, "is not a host name"],
  ["s3://bucket/../app", keys, "segment"],
  ["s3://my bucket/app", keys, "name is not valid"],
])("%s with %j is refused", async (location, variables, reason) => {
  expect(await reasonFor(location, variables)).toContain(reason);
});

test.each([
  ["s3://Old_Bucket/app", { AWS_ACCESS_KEY_ID: "id", AWS_SECRET_ACCESS_KEY: "secret" }],
  ["s3://tenant:bucket", local],
  ["s3://bucket", { ...keys, S3_SESSION_TOKEN: "token\n" }],
  ["s3://bucket", { S3_CREDENTIAL_PROCESS: "exit 1" }],
  ["s3://bucket", { S3_CREDENTIAL_PROCESS: "no-such-program x || cat keys.json" }],
  ["s3://bucket", { S3_CREDENTIAL_PROCESS: "PROFILE=app helper" }],
  ["/not/mounted/yet", {}],
])("%s with %j is accepted", async (location, variables) => {
  expect(await reasonFor(location, variables)).toBeNull();
});

posixTest("a credential command is refused if its program does not exist", async () => {
  for (const S3_CREDENTIAL_PROCESS of ["no-such-program --format process", "/no/such/program"])
    expect(await reasonFor("s3://bucket", { S3_CREDENTIAL_PROCESS })).toContain("does not exist");
});

test("`open` refuses before it creates the data folder", async () => {
  using s3 = startS3();
  setVariables({ S3_ENDPOINT: s3.variables.S3_ENDPOINT });
  const data = join(temporaryFolder(), "data");
  await expect(open({ data, backup: "s3://bucket/app" })).rejects.toMatchObject({
    code: "backup-target-failed",
    message: expect.stringContaining("cannot back up to s3://bucket/app: no credentials found"),
  });
  expect([existsSync(data), s3.requests]).toEqual([false, []]);
});

posixTest("the backup starts once a file with credentials has arrived [slow]", async () => {
  using s3 = startS3();
  const file = join(temporaryFolder(), "keys.json");
  const { S3_ENDPOINT, S3_ACCESS_KEY_ID, S3_SECRET_ACCESS_KEY } = s3.variables;
  setVariables({ S3_ENDPOINT, S3_CREDENTIAL_PROCESS: `cat ${file}` });
  await using boat = await open({
    data: temporaryFolder(),
    backup: "s3://bucket/app",
    timeoutMs: 60_000,
    log() {},
  });
  const { revision } = await boat.put("key", "");
  const issued = { AccessKeyId: S3_ACCESS_KEY_ID, SecretAccessKey: S3_SECRET_ACCESS_KEY };
  writeFileSync(file, JSON.stringify({ Version: 1, ...issued }));
  await eventually("the write is saved", async () =>
    (await boat.status()).backup!.revision >= revision ? true : null,
  );
});
