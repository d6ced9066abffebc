/**
 * Tests S3 requests in simulated time, covering retries, timeouts and credential renewal. `fetch`
 * and `exec` are fakes, so nothing leaves the process.
 */
import { afterEach, beforeEach, expect, mock, test } from "bun:test";
import * as processes from "node:child_process";
import { getEventListeners } from "node:events";
import { AwsV4Signer } from "aws4fetch";
import { encodeComponent } from "../../../src/backup/s3/bucket.ts";
import { BucketStorage } from "../../../src/backup/s3/bucket-storage.ts";
import { Credentials } from "../../../src/backup/s3/credentials.ts";
import { elementIn, errorIn } from "../../../src/backup/s3/requests.ts";
import { RefusedError } from "../../../src/backup/storage.ts";
import { restoreStubs, stub, stubTime } from "../../support/harness/stubs.ts";

let time: ReturnType<typeof stubTime>;
let requests: object[];
/** The responses to the next requests. The last response is repeated indefinitely. */
let responses: ((signal: AbortSignal) => unknown)[];
let command: {
  output: object;
  error: object | null;
  stderr: string;
  runs: object[];
  end: () => void;
};

const issued = { Version: 1, AccessKeyId: "a", SecretAccessKey: "b" };
const variables = { S3_ENDPOINT: "s3.test", S3_REGION: "r", S3_CREDENTIAL_PROCESS: "exit 127" };

afterEach(restoreStubs);
beforeEach(() => {
  time = stubTime();
  requests = [];
  command = { output: issued, error: null, stderr: "", runs: [], end: mock() };
  stub(Date, "now", time.now);
  stub(Math, "random", () => 0.5);
  // Real signing runs in the thread pool, which simulated time does not wait for.
  stub(AwsV4Signer.prototype, "signature", async () => "signature");
  stub(globalThis, "fetch", async (url, options) => {
    requests.push({ ...options, url, at: time.now() });
    return (responses.length > 1 ? responses.shift() : responses[0])(options.signal);
  });
  stub(processes, "exec", (_, options, done) => {
    command.runs.push(options);
    done(command.error, JSON.stringify(command.output), command.stderr);
    return { stdin: { end: command.end } };
  });
});

const answer =
  (text = "", status = 200, headers = {}) =>
  () => ({ status, headers: new Headers(headers), body: text ? [Buffer.from(text)] : null });
const refusal = (code, status = 400) => answer(`<Code>${code}</Code>`, status);
const silence = (signal) =>
  time.sleep(1e9, null, { signal }).catch(() => Promise.reject(new Error("aborted")));
const pauses = () => requests.slice(1).map(({ at }, index) => at - requests[index].at);

function bucket(answers, limits = {}) {
  responses = answers;
  return new BucketStorage("s3://b", variables, limits);
}

test.each([
  ["AuthorizationHeaderMalformed", ["auto", "eu-1", "eu-1"]],
  ["InvalidRegion", ["auto", "eu-1", "eu-1"]],
  ["AccessDenied", ["auto", "auto"]],
])(
  "with two accounts configured and the error %s, requests are signed for the regions %j",
  async (code, regions) => {
    responses = [refusal(code)];
    const other = { AWS_ACCESS_KEY_ID: "other", AWS_REGION: "eu-1" };
    const storage = new BucketStorage("s3://b", { ...variables, S3_REGION: "", ...other }, {});
    for (const name of ["a", "b"]) await time.finish(storage.remove(name, {}));
    const regionOf = ({ headers }) => headers.get("authorization").split("/")[2];
    expect(requests.map(regionOf)).toEqual(regions);
  },
);

test("the backoff between eight attempts doubles up to 5 s, minus jitter", async () => {
  const onRetry = mock();
  const { signal } = new AbortController();
  const cause = new Error("reset");
  const storage = bucket([
    refusal("Other", 503),
    () => Promise.reject(new Error("fetch failed", { cause })),
  ]);
  expect(await time.finish(storage.list({ onRetry, signal }))).toBe(cause);
  expect(pauses()).toEqual([100, 200, 400, 800, 1600, 3200, 5000].map((ms) => 0.75 * ms));
  expect(onRetry).toHaveBeenCalledTimes(7);
  expect([time.timerCount(), getEventListeners(signal, "abort")]).toEqual([0, []]);
  expect(requests[0].url).toBe("https://s3.test/b/?list-type=2&delimiter=%2F&prefix=");
  expect(requests[0].headers.get("authorization")).toContain("/r/s3/aws4_request");
});

test("the time allowed for sending an upload doubles after each timeout, for up to four attempts", async () => {
  const storage = bucket([silence], { backoffMs: 0, uploadBytesPerSecond: 2 });
  const error = await time.finish(storage.write("a", [new Uint8Array(2)], {}));
  expect([pauses(), error.message]).toEqual([[11_000, 12_000, 14_000], "no response within 18 s"]);
  expect(requests[0].url).toBe("https://s3.test/b/a");
});

test.each([
  [5000, 40_000, [10_000, 10_000, 10_000]],
  [60_000, 60_000, [10_000, 20_000, 20_000]],
  [300_000, 300_000, [10_000, 20_000, 40_000]],
  [Infinity, 3_600_000, [10_000, 20_000, 40_000]],
])(
  "with a timeout of %d ms, a silent service is given %d ms",
  async (timeoutMs, totalMs, waits) => {
    await time.finish(bucket([silence], { backoffMs: 0 }).list({ timeoutMs }));
    expect([pauses(), time.now()]).toEqual([waits, totalMs]);
  },
);

test("only the first slow listing needs a retry", async () => {
  const storage = bucket([
    (signal) => time.sleep(12_000, answer("</ListBucketResult>")(), { signal }),
  ]);
  for (const _ of "12") expect(await time.finish(storage.list({ timeoutMs: 60_000 }))).toEqual([]);
  expect(requests).toHaveLength(3);
});

test("a look-up starts at the first name, skips empty pages, and covers the names of one page", async () => {
  const more = "<IsTruncated>true</IsTruncated><NextContinuationToken>t</NextContinuationToken>";
  const item = "<Contents><Key>b2</Key><Size>1</Size></Contents>";
  const storage = bucket([more, more + item, ""].map((xml) => answer(`${xml}</ListBucketResult>`)));
  const lookUp = () => time.finish(storage.lookUp(["b1", "b2", "b3"], {}));
  expect(await lookUp()).toEqual({ checked: 2, files: [{ name: "b2", bytes: 1 }] });
  expect(await lookUp()).toEqual({ checked: 3, files: [] });
  expect(requests[0].url).toContain("start-after=b&");
});

test("a response does not time out as long as data keeps arriving", async () => {
  async function* slowly(signal) {
    for (const text of "abc") yield await time.sleep(9999, Buffer.from(text), { signal });
  }
  const storage = bucket([(signal) => ({ status: 206, body: slowly(signal) })], { partBytes: 3 });
  const parts = await time.finish(Array.fromAsync(storage.read({ name: "a", bytes: 6 }, {})));
  expect(parts.join()).toBe("abc,abc");
  expect(requests.map(({ headers }) => headers.get("range"))).toEqual(["bytes=0-2", "bytes=3-5"]);
});

test.each([
  ["before the call", silence, [0, 0, 0, 0]],
  ["during the command", silence, [1, 0, 0, 0]],
  ["during a request", silence, [1, 1, 0, 5]],
  ["during a pause", refusal("SlowDown"), [1, 1, 1, 5]],
])("an abort %s stops the call immediately", async (when, response, counts) => {
  const stopping = new AbortController();
  const abort = () => stopping.abort("why");
  const onRetry = mock();
  if (when === "before the call") abort();
  if (when === "during the command") command.end = abort;
  setTimeout(abort, 5);
  expect(await time.finish(bucket([response]).list({ signal: stopping.signal, onRetry }))).toBe(
    "why",
  );
  expect([command.runs.length, requests.length, onRetry.mock.calls.length, time.now()]).toEqual(
    counts,
  );
});

test.each([
  ...["ExpiredToken", "InvalidToken", "TokenRefreshRequired", "InvalidAccessKeyId"].map((code) => [
    code,
    2,
    2,
  ]),
  ...[
    "RequestTimeout",
    "SlowDown",
    "InternalError",
    "BadDigest",
    "ClientDisconnect",
    "IncompleteBody",
    "OperationAborted",
  ].map((code) => [code, 8, 1]),
  ...["use virtual hosts", "no path-style", "InvalidPathAccess"].map((code) => [code, 2, 1]),
  ["NoSuchKey", 1, 1],
])(
  "the error %s is thrown after %d requests and %d runs of the credential command",
  async (code, count, runs) => {
    const error = await time.finish(bucket([refusal(code, 300)]).write("a", [], {}));
    expect([error.code, requests.length, command.runs.length]).toEqual([code, count, runs]);
    expect(time.now() > 0).toBe(count === 8);
  },
);

test.each([
  ...[200, 408, 429, 500, 502].map((status) => [status, false, ""]),
  ...[403, 499, 501].map((status) => [status, true, ""]),
  ...[301, 400].map((status) => [status, true, "; the bucket is in the region r"]),
])("whether HTTP status %d is a permanent error: %p", (status, isRefused, hint) => {
  const error = errorIn({
    status,
    headers: new Headers({ "x-amz-bucket-region": "r" }),
    body: Buffer.of(),
  });
  expect([error instanceof RefusedError, error.message]).toEqual([
    isRefused,
    `HTTP status ${status}${hint}`,
  ]);
});

test("names are decoded using XML entities and encoded according to RFC 3986", () => {
  expect(elementIn("<A>&amp;&lt;&gt;&quot;&apos;&#65;&#x42;&other;</A>", "A")).toBe(
    `&<>"'AB&other;`,
  );
  expect(encodeComponent("a!'()*~")).toBe("a%21%27%28%29%2A~");
});

const started = answer("<UploadId>u</UploadId>");
const part = answer("", 200, { etag: "e" });
const upload = (storage) => storage.write("a", [new Uint8Array(3)], {});
const small = { partBytes: 2, attemptsMax: 1 };

test.each([
  ["is not a complete S3 listing", [], (storage) => storage.list({})],
  ["has no UploadId", [], upload],
  ["has no ETag", [started], upload],
  ["has no ETag", [], (storage) => storage.write("a", [new Uint8Array(1)], {})],
  [
    "has 0 of 1 bytes",
    [answer("ab")],
    (storage) => Array.fromAsync(storage.read({ name: "a", bytes: 3 }, {})),
  ],
])("a response that %s results in an error that says so", async (text, before, call) => {
  expect((await time.finish(call(bucket([...before, answer()], small)))).message).toBe(
    `the response ${text}`,
  );
});

test("an upload is completed with the numbers and ETags of its parts", async () => {
  const completed = answer("<CompleteMultipartUploadResult>");
  expect(
    await time.finish(upload(bucket([started, part, part, completed], small))),
  ).toBeUndefined();
  const parts = [1, 2].map(
    (number) => `<Part><PartNumber>${number}</PartNumber><ETag>e</ETag></Part>`,
  );
  const { body, headers } = requests[3];
  expect([requests[0].url, `${Buffer.from(body)}`, headers.get("content-type")]).toEqual([
    "https://s3.test/b/a?uploads=",
    `<CompleteMultipartUpload>${parts.join("")}</CompleteMultipartUpload>`,
    "application/xml",
  ]);
});

test.each([
  [503, "SlowDown"],
  [429, "TooManyRequests"],
  [307, "TemporaryRedirect"],
  [200, "InternalError"],
])(
  "after status %d, a request is repeated at the same URL until the timeout",
  async (status, code) => {
    const error = `<?xml version="1.0"?>\n<Error><Code>${code}</Code></Error>`;
    const storage = bucket([answer(error, status, { location: "https://other.test/" })]);
    expect((await time.finish(storage.write("a", [], { timeoutMs: 300_000 }))).code).toBe(code);
    expect(time.now()).toBeWithin(300_000, 305_000);
    expect(new Set(requests.map(({ url }) => url))).toEqual(new Set(["https://s3.test/b/a"]));
  },
);

test("a server that does not respond to connections gets eight attempts, whatever the timeout", async () => {
  await time.finish(
    bucket([() => Promise.reject(new Error("reset"))]).list({ timeoutMs: 300_000 }),
  );
  expect(requests).toHaveLength(8);
});

test.each([
  ["15", 300_000, 15_000],
  [new Date(20_000).toUTCString(), 300_000, 20_000],
  ["3600", 60_000, 60_000],
  ["3600", 0, 100],
  ["soon", 300_000, 75],
])(
  "with Retry-After: %s and a timeout of %d ms, the pause is %d ms",
  async (value, timeoutMs, ms) => {
    const storage = bucket([answer("", 503, { "retry-after": value }), answer()]);
    await time.finish(storage.remove("a", { timeoutMs }));
    expect(pauses()).toEqual([ms]);
  },
);

test("a file that begins like an error is read as it is", async () => {
  const read = bucket([answer("<Error>")]).read({ name: "a", bytes: 7 }, {});
  expect((await time.finish(Array.fromAsync(read))).join()).toBe("<Error>");
});

test("a server that names a new region each time gets three requests", async () => {
  let count = 0;
  const storage = bucket([() => answer("", 400, { "x-amz-bucket-region": `r${++count}` })()]);
  expect(await time.finish(storage.remove("a", {}))).toBeInstanceOf(RefusedError);
  expect(requests.map(({ headers }) => headers.get("authorization").split("/")[2])).toEqual([
    "r",
    "r1",
    "r2",
  ]);
});

test("credentials are renewed 5 minutes before they expire or halfway through their lifetime, and stay in use if the renewal fails", async () => {
  const credentials = new Credentials(variables);
  command.output = { ...issued, SessionToken: "", Expiration: new Date(1_000_000) };
  async function expectRunAt(ms) {
    const before = command.runs.length;
    for (const runs of [0, 1]) {
      await time.advance(ms - 1 + runs - time.now());
      const [keys] = await Promise.all([credentials.get(), credentials.get()]);
      expect([keys, command.runs.length]).toStrictEqual([
        { accessKeyId: "a", secretAccessKey: "b" },
        before + runs,
      ]);
    }
  }
  expect(credentials.discard({})).toBe(true);
  await credentials.get();
  credentials.discard({});
  await expectRunAt(700_000);
  command.error = { code: 1 };
  for (let ms = 850_000; ms < 1_000_000; ms += 10_000) await expectRunAt(ms);
  await time.advance(10_000);
  expect((await time.finish(credentials.get())).message).toContain("exit 1");
  expect(command.runs[0]).toEqual({
    env: variables,
    timeout: 60_000,
    killSignal: "SIGKILL",
    windowsHide: true,
  });
});

test.each([
  [{ killed: true }, "", "did not finish within 60 s", false],
  [{ signal: "SIGTERM" }, "a\nb\nlast\n", "has failed (SIGTERM): last", false],
  [{ code: 126 }, "x".repeat(301), `has failed (exit 126): ${"x".repeat(300)}`, true],
])(
  "a credential command that fails with %j results in a descriptive error",
  async (error, stderr, text, isRefused) => {
    Object.assign(command, { error, stderr });
    const thrown = await time.finish(new Credentials(variables).get());
    expect([thrown.message, thrown instanceof RefusedError]).toEqual([
      `the command in S3_CREDENTIAL_PROCESS ${text}`,
      isRefused,
    ]);
  },
);

test("credentials need both an access key ID and a secret access key", async () => {
  command.output = { ...issued, SecretAccessKey: "" };
  for (const given of [variables, { S3_SECRET_ACCESS_KEY: "b" }])
    expect(await time.finish(new Credentials(given).get())).toBeInstanceOf(RefusedError);
});

test("a failed request throws the error from the credential command or from `fetch`", async () => {
  const storage = bucket([() => Promise.reject(new Error("reset"))], small);
  command.error = { code: 127 };
  expect((await time.finish(storage.list({}))).message).toContain("exit 127");
  command.error = null;
  expect((await time.finish(storage.list({}))).message).toBe("reset");
});

test("every object of a large page is listed once", async () => {
  const files = Array.from({ length: 250 }, (_, bytes) => ({ name: `é${bytes}`, bytes }));
  const items = files.map(
    ({ name, bytes }) => `<Contents><Key>p/${name}</Key><Size>${bytes}</Size></Contents>`,
  );
  const storage = bucket([answer(`${items.join("")}</ListBucketResult>`)]);
  expect(await time.finish(storage.list({}))).toEqual(files);
});

test.each([
  ["GLACIER", true],
  ["DEEP_ARCHIVE", true],
  ["GLACIER_IR", undefined],
  ["ARCHIVE", undefined],
])("whether a file in the storage class %s is archived: %p", async (name, isArchived) => {
  const item = `<Contents><Key>a</Key><Size>1</Size><StorageClass>${name}</StorageClass></Contents>`;
  const [file] = await time.finish(bucket([answer(`${item}</ListBucketResult>`)]).list({}));
  expect(file.isArchived).toBe(isArchived);
});
