/**
 * Tests the S3 client against a server on the loopback interface. Amazon's addresses are only
 * computed and never contacted.
 */

import { afterAll, expect, spyOn, test } from "bun:test";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { findBucket } from "../../../src/backup/s3/bucket.ts";
import { BucketStorage } from "../../../src/backup/s3/bucket-storage.ts";
import { Credentials } from "../../../src/backup/s3/credentials.ts";
import type { Variables } from "../../../src/backup/s3/settings.ts";
import { RefusedError } from "../../../src/backup/storage.ts";
import { type Fault, type Kind, s3Error, silence, startS3 } from "../../support/harness/s3-mock.ts";
import { lacksPosix, posixTest } from "../../support/harness/skip.ts";
import { sampled } from "../../support/harness/sweep.ts";

const folder = mkdtempSync(join(tmpdir(), "rusty-boat-s3-"));
afterAll(() => rmSync(folder, { recursive: true }));

const s3Keys = { S3_ACCESS_KEY_ID: "s3-id", S3_SECRET_ACCESS_KEY: "s3-key" };
const awsKeys = { AWS_ACCESS_KEY_ID: "aws-id", AWS_SECRET_ACCESS_KEY: "aws-key" };
const virtual = { S3_ADDRESSING_STYLE: "virtual" };

test.each([
  ["b", { ...virtual, S3_ENDPOINT: "a.test:9000" }, "https://b.a.test:9000 auto"],
  ["b", { ...virtual, S3_ENDPOINT: "b.a.test" }, "https://b.a.test auto"],
  ["b", { S3_ENDPOINT: "b.a.test" }, "https://b.a.test/b auto"],
  ["b", { ...awsKeys, S3_ENDPOINT: "a.test", AWS_REGION: "r" }, "https://a.test/b r"],
  ["b", { ...awsKeys, S3_ENDPOINT: "a.test", AWS_ENDPOINT: "a.test" }, "https://a.test/b auto"],
  ["b", { ...s3Keys, AWS_ENDPOINT: "a.test", AWS_REGION: "r" }, "https://a.test/b r"],
  ["b", { ...s3Keys, ...awsKeys, S3_ENDPOINT: "a.test", AWS_REGION: "r" }, "https://a.test/b auto"],
  ["b", { ...s3Keys, AWS_ACCESS_KEY_ID: "s3-id", AWS_ENDPOINT: "a.test" }, "https://a.test/b auto"],
  ["b-1", {}, "https://b-1.s3.us-east-1.amazonaws.com us-east-1"],
  ["b.c", { AWS_REGION: "eu-west-1" }, "https://s3.eu-west-1.amazonaws.com/b.c eu-west-1"],
  [
    "b-1",
    { AWS_DEFAULT_REGION: "cn-north-1" },
    "https://b-1.s3.cn-north-1.amazonaws.com.cn cn-north-1",
  ],
  ["b", { S3_ENDPOINT: "a.test:9000" }, "https://a.test:9000/b auto"],
  [
    "b",
    { AWS_ENDPOINT: "http://a.test/sub/", S3_REGION: "r", AWS_REGION: "x" },
    "http://a.test/sub/b r",
  ],
  ["b", { AWS_ENDPOINT_URL: "http://a.test", S3_ENDPOINT: "" }, "http://a.test/b auto"],
  ["b", { AWS_ENDPOINT_URL_S3: "http://a.test", AWS_ENDPOINT_URL: "x" }, "http://a.test/b auto"],
  ["b", { AWS_ENDPOINT: "http://a.test", AWS_ENDPOINT_URL_S3: "x" }, "http://a.test/b auto"],
  ["b", { S3_ENDPOINT: "http://a.test", AWS_ENDPOINT: "x" }, "http://a.test/b auto"],
  ["b", { ...s3Keys, ...awsKeys, AWS_ENDPOINT_URL: "a.test" }, "https://a.test/b auto"],
  ["b", { ...awsKeys, AWS_ENDPOINT: "a.test", S3_ENDPOINT: "c.test" }, "https://c.test/b auto"],
  [
    "b",
    { S3_ENDPOINT: "s3.eu-west-3.amazonaws.com" },
    "https://s3.eu-west-3.amazonaws.com/b eu-west-3",
  ],
  ["b", { S3_ENDPOINT: "s3.amazonaws.com" }, "https://s3.amazonaws.com/b us-east-1"],
  [
    "b",
    { S3_ENDPOINT: "a.r2.cloudflarestorage.com", AWS_DEFAULT_REGION: "x" },
    "https://a.r2.cloudflarestorage.com/b auto",
  ],
  [
    "b",
    { S3_ENDPOINT: "a.r2.cloudflarestorage.com", AWS_REGION: "eu-west-1" },
    "https://a.r2.cloudflarestorage.com/b auto",
  ],
] as [string, Variables, string][])(
  "the bucket %s with the environment %j has the URL and region %s",
  (name, variables, expected) => {
    const { url, region } = findBucket(`s3://${name}/p`, variables);
    expect(`${url} ${region}`).toBe(expected);
  },
);

test.each([
  ["s3://b", { AWS_ENDPOINT_URL: "ftp://a.test" }, "AWS_ENDPOINT_URL is not a URL"],
  ["s3://b", { S3_ENDPOINT: "http://" }, "S3_ENDPOINT is not a URL"],
  ["s3://b", { S3_REGION: "a.test/" }, "is not a region"],
  ["s3://b", { S3_ENDPOINT: "a.test", S3_ADDRESSING_STYLE: "host" }, "not auto, path or virtual"],
  ["s3://b", { ...virtual, S3_ENDPOINT: "127.0.0.1" }, "is not a host name"],
  ["s3://c.test#", { ...virtual, S3_ENDPOINT: "a.test" }, "is not a host name"],
  ["s3://b/p/../q", {}, "contains a . or .. segment"],
])("%s with the environment %j is rejected", (location, variables, message) => {
  expect(() => findBucket(location, variables)).toThrow(message);
});

const prefix = "a b/&+ü<'/";
const limits = { partBytes: 10, backoffMs: 1 };
const storageOf = (variables: Variables, changed = {}) =>
  new BucketStorage(`s3://bucket/${prefix}`, variables, { ...limits, ...changed });
const bytesOf = (length: number) => Uint8Array.from({ length }, (_, at) => at);

/** Sends every kind of request, except the one that aborts an upload. */
async function useAll(storage: BucketStorage): Promise<void> {
  const large = bytesOf(25);
  await storage.write("large", [large.subarray(0, 3), large.subarray(3)], {});
  for (const name of ["small", "gone"]) await storage.write(name, [bytesOf(9)], {});
  await storage.write("two parts", [bytesOf(20)], {});
  await storage.remove("gone", {});
  const files = await storage.list({});
  expect(files).toEqual([
    { name: "large", bytes: 25 },
    { name: "small", bytes: 9 },
    { name: "two parts", bytes: 20 },
  ]);
  const read = Buffer.concat(await Array.fromAsync(storage.read(files[0]!, {})));
  expect([...read]).toEqual([...large]);
}

test("uploads use checksums and parts of equal size, and a listing includes all pages", async () => {
  using s3 = startS3({ pageKeys: 2 });
  await useAll(storageOf(s3.variables));
  expect([...s3.objects.keys()][0]).toBe(`${prefix}large`);
  const parts = s3.requests.filter(({ kind }) => kind === "part");
  expect(parts.map(({ bytes }) => bytes)).toEqual([10, 10, 5, 10, 10]);
});

test("a file with large parts is read back intact, in chunks that stay valid", async () => {
  using s3 = startS3();
  const storage = storageOf(s3.variables, { partBytes: 600_000 });
  const bytes = new Uint8Array(1_500_000).map((_, at) => at % 251);
  await storage.write("large", [bytes.subarray(0, 10), bytes.subarray(10)], {});
  const chunks = await Array.fromAsync(storage.read({ name: "large", bytes: bytes.length }, {}));
  expect(Buffer.concat(chunks).equals(bytes)).toBe(true);
});

test.each([
  ["accepts streams", [], [true, false]],
  ["refuses a stream", [() => s3Error(411, "MissingContentLength")], [true, false, false]],
  ["fails once", [() => s3Error(500, "Other")], [true, false, false]],
])("only the first attempt streams a large body, if the server %s", async (_, faults, expected) => {
  using s3 = startS3();
  using sent = spyOn(globalThis, "fetch");
  s3.faults.put = faults;
  const storage = storageOf(s3.variables, { streamedBytesMin: 9 });
  for (const length of [9, 8]) await storage.write(`${length}`, [bytesOf(length)], {});
  expect(s3.requests[0].headers.get("content-length")).toBe("9");
  expect(sent.mock.calls.map(([, { body }]) => body instanceof ReadableStream)).toEqual(expected);
  expect(sent.mock.calls[0][1].headers.get("content-length")).toBe("9");
  expect([...s3.objects.get(`${prefix}9`)]).toEqual([...bytesOf(9)]);
});

const kinds: readonly Kind[] = ["list", "get", "put", "start", "part", "complete", "delete"];
const lostResponse: Fault = (serve) => serve() && s3Error(502, "BadGateway");

test.each(
  sampled(
    [
      ["500", () => s3Error(500, "Other")],
      ["503", () => s3Error(503, "SlowDown")],
      ["429", () => new Response("", { status: 429 })],
      ["RequestTimeout", () => s3Error(400, "RequestTimeout")],
      ["silence", silence],
      ["a lost response", lostResponse],
      [
        "a stalled response body",
        () => new Response(new ReadableStream({ start: (to) => to.enqueue("<") })),
      ],
    ] as [string, Fault][],
    5,
  ),
)("every kind of request is retried after %s", async (_, fault) => {
  using s3 = startS3();
  // An upload cannot be completed twice, so the target looks for the file (s3-providers.test.ts).
  for (const kind of kinds)
    if (kind !== "complete" || fault !== lostResponse) s3.faults[kind] = [fault];
  await useAll(storageOf(s3.variables, { silenceMs: 100, silencesMax: 8 }));
  expect(Object.values(s3.faults).flat()).toEqual([]);
});

test("a request is retried if the response has status 200 but is not a valid result", async () => {
  using s3 = startS3();
  const page = () => new Response("<html>");
  const truncated = "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>";
  s3.faults.list = [page, () => new Response(truncated)];
  s3.faults.complete = [() => s3Error(200, "Other"), page];
  for (const kind of ["put", "delete"] as const) s3.faults[kind] = [() => s3Error(200, "Other")];
  s3.faults.put.push(page);
  for (const kind of ["start", "part", "get"] as const) s3.faults[kind] = [page];
  await useAll(storageOf(s3.variables));
});

test("the client tolerates a server that ignores ranges or returns 404 when deleting a missing object", async () => {
  using s3 = startS3();
  s3.faults.get = Array(3).fill(() => new Response(bytesOf(25)));
  s3.faults.delete = [(serve) => serve() && s3Error(404, "NoSuchKey")];
  await useAll(storageOf(s3.variables));
  expect(s3.requests.filter(({ kind }) => kind === "get")).toHaveLength(3);
  s3.faults.delete = [() => s3Error(403, "AccessDenied")];
  await expect(storageOf(s3.variables).remove("small", {})).rejects.toThrow("mocked");
});

test.each([
  [() => s3Error(403, "AccessDenied"), "mocked"],
  [() => s3Error(501, "NotImplemented"), "mocked"],
  [() => s3Error(400, "ExpiredToken"), "mocked"],
  [() => s3Error(301, "Moved", { "x-amz-bucket-region": "r", location: "/" }), "in the region r"],
])("a permanent error is not retried, and a redirect is not followed", async (fault, message) => {
  using s3 = startS3();
  s3.faults.list = [fault];
  const error = await storageOf(s3.variables)
    .list({})
    .catch((thrown) => thrown);
  expect([error instanceof RefusedError, error.message, s3.requests.length]).toEqual([
    true,
    expect.stringContaining(message),
    1,
  ]);
});

test("a failed upload is aborted and leaves no object behind", async () => {
  using s3 = startS3();
  function* blocks() {
    yield bytesOf(15);
    throw new Error("no more");
  }
  await expect(storageOf(s3.variables).write("a", blocks(), {})).rejects.toThrow("no more");
  s3.faults.complete = [() => s3Error(404, "NoSuchUpload")];
  await expect(storageOf(s3.variables).write("a", [bytesOf(15)], {})).rejects.toThrow("mocked");
  expect([s3.objects.size, s3.uploads.size]).toEqual([0, 0]);
});

test("an abort signal cancels a pending request", async () => {
  using s3 = startS3();
  const ending = new AbortController();
  s3.faults.list = [() => (ending.abort(new Error("stop")) as never) ?? silence()];
  const listing = storageOf(s3.variables, { silenceMs: 1e6 }).list({ signal: ending.signal });
  await expect(listing).rejects.toThrow("stop");
});

test.each([
  [
    { ...awsKeys, AWS_SESSION_TOKEN: "aws-token", S3_ACCESS_KEY_ID: "" },
    "aws-id aws-key aws-token",
  ],
  [{ ...s3Keys, ...awsKeys, AWS_SESSION_TOKEN: "aws-token" }, "s3-id s3-key"],
  [{ ...s3Keys, S3_SESSION_TOKEN: "s3-token", ...awsKeys }, "s3-id s3-key s3-token"],
  [{ ...s3Keys, AWS_CREDENTIAL_PROCESS: "exit 127" }, "s3-id s3-key"],
  [{ S3_ACCESS_KEY_ID: "s3-id", AWS_SECRET_ACCESS_KEY: "aws-key" }, "s3-id aws-key"],
  [{ S3_SESSION_TOKEN: "s3-token", ...awsKeys }, "aws-id aws-key s3-token"],
  [{ ...s3Keys, AWS_SESSION_TOKEN: "token" }, "s3-id s3-key token"],
  [{ ...s3Keys, AWS_ACCESS_KEY_ID: "s3-id", AWS_SESSION_TOKEN: "token" }, "s3-id s3-key token"],
  [{ ...s3Keys, AWS_CREDENTIAL_PROCESS: "exit 127", AWS_SESSION_TOKEN: "token" }, "s3-id s3-key"],
])(
  "the environment %j yields credentials from a single account: %s",
  async (variables, expected) => {
    expect(Object.values(await new Credentials(variables).get()).join(" ")).toBe(expected);
  },
);

test.each([
  [{ S3_ACCESS_KEY_ID: "a", ...awsKeys }, "S3_SECRET_ACCESS_KEY"],
  [{ AWS_ACCESS_KEY_ID: "a" }, "AWS_SECRET_ACCESS_KEY"],
  [{}, "S3_ACCESS_KEY_ID"],
])("the environment %j is rejected because %s is missing", async (variables, name) => {
  await expect(new Credentials(variables).get()).rejects.toThrow(name);
});

/**
 * Replaces `fetch` with a fake provider that answers path-style requests with `refusal`. No host
 * name is resolved.
 */
function hostedProvider(refusal: () => Response) {
  const urls: string[] = [];
  const mock = spyOn(globalThis, "fetch").mockImplementation((async (url: string) => {
    const { host, pathname } = new URL(url);
    urls.push(`${host}${pathname}`);
    const isHosted = host === "bucket.s3.test" && !pathname.startsWith("/bucket/");
    if (!isHosted) return refusal();
    return new Response(pathname === "/" ? "<ListBucketResult></ListBucketResult>" : null, {
      headers: { etag: "e" },
    });
  }) as typeof fetch);
  return { urls, [Symbol.dispose]: () => mock.mockRestore() };
}

test.each([
  ["s3.test", "SecondLevelDomainForbidden"],
  ["s3.test", "PathStyleDomainForbidden"],
  ["s3.test", "VirtualHostDomainRequired"],
  ["bucket.s3.test", "NoSuchKey"],
])("after %s responds with %s, the client switches to virtual-hosted URLs", async (host, code) => {
  using provider = hostedProvider(() => s3Error(403, code));
  const storage = new BucketStorage("s3://bucket", { ...s3Keys, S3_ENDPOINT: host });
  await Promise.all([storage.list({}), storage.list({})]);
  await storage.write("a", [bytesOf(1)], {});
  expect(provider.urls.filter((url) => url !== `${host}/bucket/`)).toEqual(
    ["", "", "a"].map((name) => `bucket.s3.test/${name}`),
  );
});

test.each([
  ["AccessDenied", {}, 1],
  ["PathStyleDomainForbidden", { S3_ADDRESSING_STYLE: "path" }, 1],
  ["PathStyleDomainForbidden", { S3_ENDPOINT: "other.test" }, 2],
])(
  "the error %s with the environment %j is thrown after %d requests",
  async (code, more, count) => {
    using provider = hostedProvider(() => s3Error(403, code));
    const storage = new BucketStorage("s3://bucket", {
      ...s3Keys,
      S3_ENDPOINT: "s3.test",
      ...more,
    });
    await expect(storage.list({})).rejects.toMatchObject({ code });
    expect(provider.urls).toHaveLength(count);
  },
);

posixTest("credentials that the server reports as expired are renewed once", async () => {
  using s3 = startS3();
  const file = join(folder, "keys");
  const keys = { Version: 1, AccessKeyId: "a", SecretAccessKey: "b" };
  const issue = (SessionToken: string) =>
    writeFileSync(file, JSON.stringify({ ...keys, SessionToken }));
  const variables = { S3_CREDENTIAL_PROCESS: `cat ${file}`, PATH: process.env["PATH"] };
  const storage = storageOf({ ...s3.variables, ...variables });
  const expired = () => s3Error(400, "ExpiredToken");
  issue("first");
  await storage.list({});
  issue("second");
  s3.faults.list = [expired];
  await storage.list({});
  const tokens = s3.requests.map(({ headers }) => headers.get("x-amz-security-token"));
  expect(tokens).toEqual(["first", "first", "second"]);
  s3.faults.list = [expired, expired];
  await expect(storage.list({})).rejects.toMatchObject({ code: "ExpiredToken" });
});

test.skipIf(lacksPosix()).each([
  ["echo hidden", "is not JSON"],
  [`echo '{"AccessKeyId":"a","SecretAccessKey":"hidden"}'`, 'lacks "Version": 1'],
  [`echo '{"Version":1,"SecretAccessKey":"hidden"}'`, "lacks AccessKeyId"],
  [
    `echo '{"Version":1,"AccessKeyId":"a","SecretAccessKey":"hidden","Expiration":"x"}'`,
    "not a time",
  ],
  ["/no/such/program hidden", "exit 127"],
])(
  "the credential command %s is rejected without revealing its secrets",
  async (command, message) => {
    const error = await new Credentials({ S3_CREDENTIAL_PROCESS: command })
      .get()
      .catch((one) => one);
    expect([error instanceof RefusedError, error.message.includes("hidden")]).toEqual([
      true,
      false,
    ]);
    expect(error.message).toContain(message);
  },
);
