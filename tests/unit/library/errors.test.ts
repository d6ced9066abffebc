/** Tests the stack traces, reasons and suggestions in the library's errors. */
import { expect, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { boatDriver } from "../../../src/adapters/unstorage.ts";
import { BoatError, connect } from "../../../src/index.ts";
import { findTarget } from "../../../src/library/target.ts";
import { testCluster } from "../../../src/testing.ts";
import { poll } from "../../support/harness/poll.ts";

test("an error's stack trace includes the caller", async () => {
  const boat = await connect({ nodes: "127.0.0.1:1", timeoutMs: 100 });
  const stackOf = async (call: () => Promise<unknown>): Promise<string> => {
    try {
      return `${await call()}`;
    } catch (error) {
      return (error as Error).stack ?? "";
    }
  };
  expect(await stackOf(() => boat.get("settings"))).toContain("errors.test.ts");
  expect(await stackOf(() => boat.lock("name", { waitMs: 100 }))).toContain("errors.test.ts");
  boat.close();
});

test("every kind of call gives its error the caller's stack trace", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const boat = await cluster.connect({ timeoutMs: 100 });
  cluster.pause(1);
  async function applicationCode(client, name, ...words) {
    await client[name](...words);
  }
  const calls = [
    ...[boat, boat.namespace("a/")].flatMap((client) => [
      [client, "get", "k"],
      [client, "put", "k", "v"],
      [client, "delete", "k"],
      [client, "delete", "k", { ifRevision: 1 }],
      [client, "delete", { prefix: "k" }],
      [client, "increment", "k"],
      [client, "expire", "k", { ttlMs: 1000 }],
      [client, "ttl", "k"],
      [client, "history", "k"],
      [client, "txn", { do: [{ delete: "k" }] }],
    ]),
    [boat, "now"],
    [boat, "lease", { ttlMs: 1000 }],
    [boat, "rateLimit", "r", { limit: 1, windowMs: 1000 }],
    [boat.queue("q"), "add", 1],
  ];
  for (const call of calls) {
    const { stack } = await applicationCode(...call).catch((error) => error);
    expect(stack, call[1]).toContain("applicationCode");
  }
});

test("an argument that the cluster cannot store is rejected with a specific code before anything is sent", async () => {
  const boat = await connect({ nodes: "127.0.0.1:1", timeoutMs: 60_000 });
  const codeOf = (call: () => Promise<unknown>): Promise<unknown> =>
    call().then(
      () => "resolved",
      (error) => (error instanceof BoatError ? error.code : error),
    );
  const calls = [
    () => boat.get("k", { at: -1 }),
    () => boat.put("k", "v", { ifRevision: 2 ** 48 }),
    () => boat.txn({ if: [{ key: "k", revision: 1.5 }], do: [{ put: "k", value: "v" }] }),
    async () => boat.watch({ after: Number.NaN }).next(),
    () => boat.put("", "v"),
    () => boat.delete({ prefix: "log/", to: "" }),
    () => boat.put("k", undefined as unknown as string),
    () => boat.lock(""),
  ];
  expect(await Promise.all(calls.map(codeOf))).toEqual([
    ...Array.from({ length: 4 }, () => "number-out-of-range"),
    ...["key-empty", "key-empty", "value-not-json", "name-empty"],
  ]);
  boat.close();
});

test("an argument that would be ignored or misinterpreted is rejected before anything is sent", async () => {
  const boat = await connect({ nodes: "127.0.0.1:1", timeoutMs: 100 });
  const wrong = (value: unknown) => value as never;
  const entry = { key: "a", revision: 2 };
  const notRanges = [entry, ["a"], 7, null, {}, { prefix: undefined }, { prefx: "a", to: "b" }];
  const calls: readonly (() => unknown)[] = [
    ...notRanges.map((keys) => () => boat.delete(wrong(keys))),
    () => boat.delete({ from: "" }),
    ...["a/", ["a/"], null, { prefx: "a/" }].flatMap((range) => [
      () => boat.list(wrong(range)),
      () => boat.watch(wrong(range)),
    ]),
    () => boat.put("k", "v", { ifAbsent: wrong(1) }),
    () => boat.put("k", "v", wrong({ ttl: 1000 })),
    () => boat.txn(wrong({ iff: [], do: [] })),
    () => boat.get("\ud800"),
    () => boat.put(wrong(entry), "v"),
    () => boat.put("k", "v", { ttlMs: 1000, lease: wrong({ id: 1 }) }),
    () => boat.put("k", "v", { ifAbsent: true, ifRevision: 3 }),
    () => boat.increment("k", 1, { signal: wrong(null) }),
    () => boat.get("k", { timeoutMs: wrong("500") }),
    () => boat.lock("k", { waitMs: Number.NaN }),
    () => connect({ nodes: "127.0.0.1:1", timeoutMs: Number.NaN }),
    () => boat.txn({ if: [{ key: "k", exists: true, value: "v" }], do: [] }),
    () => boat.txn({ if: [{ key: "k", exists: wrong(undefined) }], do: [] }),
    () => boat.txn({ do: [{ put: "a", value: "v", delete: "b" }] }),
  ];
  for (const call of calls) {
    const error = { code: "invalid-argument", applied: "no" };
    await expect((async () => call())(), `${call}`).rejects.toMatchObject(error);
  }
  expect(() => boat.watch({ prefix: "x".repeat(2 << 20) })).toThrow("at most 1572864 bytes");
  expect(() => boat.watch({ after: 2 ** 48 - 1 })).toThrow(BoatError);
  boat.close();
});

test("every call rejects unknown options", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const boat = await cluster.connect();
  const wrong = (value: unknown) => value as never;
  const misspelled = wrong({ timeout: 100 });
  const calls: readonly (() => Promise<unknown>)[] = [
    () => boat.get("k", misspelled),
    () => boat.put("k", "v", misspelled),
    () => boat.delete("k", wrong({ ifAbsent: true })),
    () => boat.list({}, wrong({ offset: 10 })),
    async () => boat.pages({}, misspelled),
    () => boat.count({}, wrong({ limit: 10 })),
    () => boat.history("k", wrong({ at: 3 })),
    () => boat.ttl("k", misspelled),
    () => boat.increment("k", 1, wrong({ ttl: 1000 })),
    () => boat.txn({ do: [] }, misspelled),
    () => boat.txn({ do: [wrong({ put: "k", value: "v", ifAbsent: true })] }),
    () => boat.txn({ do: [wrong({ increment: "k", value: 5 })] }),
    () => boat.txn({ if: [wrong({ key: "k", revision: 0, relation: ">" })], do: [] }),
    () => boat.lock("a", wrong({ limit: 2 })),
    () => boat.lock("b", wrong({ timeoutMs: 100 }), () => undefined),
    () => boat.semaphore("c", 2, misspelled),
    () => boat.elect("d", "me", () => undefined, misspelled),
    () => boat.leader("d", misspelled),
    () => boat.lease(wrong({ ttlMs: 10_000, id: 7 })),
    () => boat.compact(1, misspelled),
    () => boat.status(misspelled),
    () => connect(wrong({ node: "127.0.0.1:1" })),
    () => testCluster(wrong({ node: 5 })),
    () => cluster.connect(misspelled),
  ];
  const accepted: string[] = [];
  for (const call of calls) {
    const error = await call().catch((error: unknown) => error);
    if (!(error instanceof BoatError) || error.code !== "invalid-argument")
      accepted.push(`${call}`);
  }
  expect(accepted).toEqual([]);
  expect(await boat.list()).toEqual([]);
});

test("the unstorage driver passes `connect` only the options that it accepts", async () => {
  // Nitro adds the driver's name to the options.
  const options = { driver: "boat", prefix: "p/", nodes: "127.0.0.1:1", timeoutMs: 1 };
  const driver = boatDriver(options);
  // A timeout on a busy machine can blame the event loop instead of the nodes.
  await poll(() => expect(driver.getItem("k")).rejects.toThrow("(127.0.0.1:1 "));
  await driver.dispose();
});

test("the error hint explains how to start a cluster, or which secret to use if a node asks for one", async () => {
  const [previousFolder, url] = [process.cwd(), process.env["RUSTY_BOAT_URL"]];
  const folder = mkdtempSync(join(tmpdir(), "rusty-boat-"));
  delete process.env["RUSTY_BOAT_URL"];
  process.chdir(folder);
  try {
    expect((await findTarget({})).hint([])).toContain("npx rusty-boat cluster up 3");
    const { hint } = await findTarget({ nodes: "127.0.0.1:7101" });
    expect(hint([{ id: null, reachability: { kind: "other-secret" } }])).toContain("client-secret");
  } finally {
    process.chdir(previousFolder);
    if (url !== undefined) process.env["RUSTY_BOAT_URL"] = url;
    rmSync(folder, { recursive: true });
  }
});

test("a call on a closed client names its caller even if it is not awaited", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const boat = await cluster.connect();
  boat.close();
  function applicationCode() {
    return [boat.put("k", "v"), boat.get("k"), boat.delete("k")];
  }
  for (const { reason } of await Promise.allSettled(applicationCode()))
    expect(reason.stack).toContain("applicationCode");
});

test("`add` reports a wrong receiver as a rejection, like any async function", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const { add } = (await cluster.connect()).queue("q");
  await expect(add(1)).rejects.toThrow(TypeError);
});
