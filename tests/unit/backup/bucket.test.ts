/** Tests how an s3:// URL and the environment variables determine a bucket's address. */
import { expect, test } from "bun:test";
import { findBucket } from "../../../src/backup/s3/bucket.ts";
import { RefusedError } from "../../../src/backup/storage.ts";

test.each([
  ["my-b.1", "a.test/p//", "https://my-b.1.a.test/p"],
  ["b", "1.test", "https://b.1.test"],
  ["b", "minio1", "https://b.minio1"],
  ...["[::1]", "127.0.0.1"].map((host) => ["b", host, null]),
  ...["-b", "b-", "a_b"].map((name) => [name, "a.test", null]),
])(
  "for the bucket %s at the endpoint %s, the virtual-hosted URL is %p",
  (name, S3_ENDPOINT, url) => {
    expect(findBucket(`s3://${name}`, { S3_ENDPOINT }).hostedUrl).toBe(url);
  },
);

const twoAccounts = {
  S3_CREDENTIAL_PROCESS: "exit 1",
  AWS_CREDENTIAL_PROCESS: "exit 2",
  AWS_REGION: "r",
};

test.each([
  [
    "b",
    { S3_ENDPOINT: "bucket.s3.us-gov-west-10.vpce.amazonaws.com" },
    { region: "us-gov-west-10" },
  ],
  ["b", { S3_ENDPOINT: "s3.cn-north-1.amazonaws.com.cn" }, { region: "cn-north-1" }],
  ["b", { S3_ENDPOINT: "s3.eu-west-1.amazonaws.com.test" }, { region: "auto" }],
  ["b", { S3_ENDPOINT: "a.test", AWS_ADDRESSING_STYLE: "virtual" }, { url: "https://b.a.test" }],
  ["b", twoAccounts, { region: "r" }],
  ["b", { ...twoAccounts, S3_ENDPOINT: "a.test" }, { region: "auto" }],
  ["b", { ...twoAccounts, S3_ENDPOINT: "a.test", S3_REGION: "own" }, { region: "own" }],
  ["1b2c3//p/q", { S3_REGION: "r" }, { url: "https://1b2c3.s3.r.amazonaws.com", prefix: "p/q/" }],
  ["abc.def", { S3_REGION: "r" }, { url: "https://s3.r.amazonaws.com/abc.def" }],
])("s3://%s with the environment %j resolves to %j", (path, given, expected) => {
  expect(findBucket(`s3://${path}`, given)).toMatchObject(expected);
});

test.each([
  ["b/./p", {}],
  ["b", { S3_REGION: "a/b" }],
  ["b", { S3_ENDPOINT: "xhttp://a.test" }],
  ["b", { S3_ENDPOINT: "a.test:port" }],
])("s3://%s with the environment %j is rejected", (path, given) => {
  expect(() => findBucket(`s3://${path}`, given)).toThrow(RefusedError);
});
