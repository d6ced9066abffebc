/** Tests the error messages, exit codes and suggested retries of the `client` commands. */
import { afterAll, describe, expect, test } from "bun:test";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { SignalName } from "../../../src/cli/signals.ts";
import {
  formatNodeReports,
  type NodeReport,
  type Rejection,
  type RequestResult,
} from "../../../src/client/request.ts";
import { storeLimits } from "../../../src/operations/command.ts";
import { type ClientTestOptions, client, FakeCluster, report } from "./client-support.ts";

const rejecting = (reason: Rejection, nodes: readonly NodeReport[] = []): FakeCluster => {
  const cluster = new FakeCluster();
  const result: RequestResult = { kind: "rejected", reason, requestId: null, nodes };
  cluster.behavior = () => result;
  return cluster;
};

const twoOfFiveAnswer: readonly NodeReport[] = [
  report(1, { kind: "answered", role: { kind: "knows-no-leader" } }),
  report(2, { kind: "refused" }),
  report(3, { kind: "silent", forMs: 2_000 }),
  report(4, { kind: "answered", role: { kind: "knows-no-leader" } }),
  report(5, { kind: "silent", forMs: 1_900 }),
];
const noneAnswers = [1, 2, 3].map((id) => report(id, { kind: "refused" }));

describe("a request that was not accepted", () => {
  test("reports the state of each node and suggests restarting one", async () => {
    const cluster = rejecting({ kind: "no-leader" }, twoOfFiveAnswer);
    const { exit, stdout, stderr } = await client(["put", "color", "blue"], { cluster });
    expect({ exit, stdout }).toEqual({ exit: 4, stdout: "" });
    expect(stderr).toBe(`error[no-quorum]: put "color" was not accepted
  why  ${formatNodeReports(twoOfFiveAnswer)}
  fix  rusty-boat cluster restart 2
   or  wait longer: --timeout 10s
  exit 4: nothing was written, a retry is safe
`);
    expect(stderr).toContain("2 of 5 nodes answered and 3 are needed (");
    expect(stderr).toContain("; 2 refused; 3, 5 silent for 2 s)");
  });

  test("prints the same error as JSON", async () => {
    const cluster = rejecting({ kind: "no-leader" }, twoOfFiveAnswer);
    const { error } = await client(["put", "color", "blue", "--json"], { cluster });
    expect(error).toMatchObject({ code: "no-quorum", applied: "no", retryable: true, exitCode: 4 });
  });

  test("does not suggest `cluster` commands for a remote cluster", async () => {
    const cluster = rejecting({ kind: "no-leader" }, twoOfFiveAnswer);
    const connection = { isLocalCluster: false };
    const words = ["put", "color", "blue", "--nodes", "10.0.0.1:7101", "--timeout", "2s"];
    const { stderr } = await client(words, { cluster, connection });
    expect(stderr).toContain("fix  rusty-boat client status --nodes 10.0.0.1:7101");
    expect(stderr).toContain("wait longer: --timeout 4s");
  });

  test.each([
    [{ kind: "unreachable" }, noneAnswers, 3, "no-cluster"],
    [{ kind: "busy" }, twoOfFiveAnswer, 4, "busy"],
    [{ kind: "refused", refusal: "malformed" }, twoOfFiveAnswer, 4, "refused"],
    [
      { kind: "no-leader" },
      [report(1, { kind: "answered", role: { kind: "knows-no-leader" } })],
      4,
      "no-leader",
    ],
  ] as const)(
    "the rejection %j maps to the right error code and exit code",
    async (reason, nodes, exit, code) => {
      for (const words of [
        ["put", "k", "v"],
        ["get", "k"],
        ["del", "k"],
        ["cas", "k", "a", "b"],
        ["ls"],
      ]) {
        const result = await client([...words, "--json"], { cluster: rejecting(reason, nodes) });
        expect(result.exit).toBe(exit);
        expect(result.error).toMatchObject({
          code,
          exitCode: exit,
          applied: "no",
          retryable: true,
        });
      }
    },
  );
});

describe("a request with an unknown outcome", () => {
  test("suggests a retry that is applied at most once", async () => {
    const cluster = new FakeCluster();
    cluster.behavior = "loses-answers";
    const words = ["put", "my key", "it's", "--if-absent", "--timeout", "2s"];
    const { exit, stderr } = await client(words, { cluster });
    expect(exit).toBe(5);
    const retry = /fix {2}(rusty-boat client put .*)\n/.exec(stderr)?.[1];
    expect(retry).toBe("rusty-boat client put 'my key' 'it'\\''s' --if-absent --request-id 1-1");
    cluster.behavior = "answers";
    const retried = await client([...words, "--request-id", "1-1", "--json"], { cluster });
    // The first attempt was applied at revision 2. With a new request ID, the condition would fail.
    expect(JSON.parse(retried.stdout)).toMatchObject({ ok: true, revision: 2 });
    expect((await client(words, { cluster })).exit).toBe(1);
  });

  test("suggests commands for the same cluster", async () => {
    const cluster = new FakeCluster();
    cluster.behavior = "loses-answers";
    const words = ["del", "k", "--data", "my data", "--nodes", "10.0.0.1:7101", "--json"];
    const { error } = await client(words, { cluster });
    expect(error).toMatchObject({
      applied: "unknown",
      retryable: true,
      exitCode: 5,
      requestId: "1-1",
    });
    expect(error["suggestions"]).toEqual([
      "rusty-boat client del k --data 'my data' --nodes 10.0.0.1:7101 --request-id 1-1",
      "rusty-boat client outcome 1-1 --data 'my data' --nodes 10.0.0.1:7101",
    ]);
  });

  test("does not suggest a retry if the session has expired", async () => {
    const { exit, stderr } = await client(["put", "k", "v", "--request-id", "77-1"]);
    expect(exit).toBe(5);
    expect(stderr).toContain("the session of request 77-1 does not exist, has expired");
    expect(stderr).toContain("fix  rusty-boat client get k");
  });
});

describe("client outcome", () => {
  /**
   * Runs the command `words` and drops its response. If `before` is given, that command runs first.
   */
  async function loseResponse(words: readonly string[], before: readonly string[] = []) {
    const cluster = new FakeCluster();
    if (before.length > 0) await client(before, { cluster });
    cluster.behavior = "loses-answers";
    const { error } = await client([...words, "--json"], { cluster });
    cluster.behavior = "answers";
    return { cluster, id: String(error["requestId"]) };
  }

  test("reports that a request was applied, even when called twice", async () => {
    const { cluster, id } = await loseResponse(["put", "k", "v"]);
    for (let call = 0; call < 2; call++) {
      const { exit, stdout } = await client(["outcome", id, "--json"], { cluster });
      expect(exit).toBe(0);
      expect(JSON.parse(stdout)).toEqual({
        ok: true,
        requestId: id,
        outcome: "applied",
        revision: 2,
      });
    }
  });

  test("cancels a request that was not applied, so that a late retry has no effect", async () => {
    const cluster = new FakeCluster();
    await client(["put", "other", "v"], { cluster });
    const outcome = await client(["outcome", "1-9"], { cluster });
    expect(outcome).toMatchObject({
      exit: 1,
      stdout: "request 1-9 was not applied and is now cancelled\n",
    });
    const late = await client(["put", "k", "v", "--request-id", "1-9", "--json"], { cluster });
    expect(late.error).toMatchObject({ code: "cancelled", applied: "no", exitCode: 1 });
    expect((await client(["get", "k"], { cluster })).exit).toBe(1);
    expect((await client(["outcome", "1-9"], { cluster })).exit).toBe(1);
  });

  test("reports a request whose condition failed", async () => {
    const failed = await loseResponse(["put", "k", "v", "--if-absent"], ["put", "k", "u"]);
    const outcome = await client(["outcome", failed.id, "--json"], failed);
    expect(outcome.exit).toBe(1);
    expect(JSON.parse(outcome.stdout)).toEqual({
      ...{ ok: false, requestId: failed.id, outcome: "condition-failed", revision: 2 },
    });
    const compaction = await loseResponse(["compact", "99"]);
    expect((await client(["outcome", compaction.id], compaction)).stdout).toContain(
      "was not applied: revision-unavailable",
    );
    const absent = await loseResponse(["del", "k"]);
    expect((await client(["outcome", absent.id], absent)).exit).toBe(1);
  });

  test("exits with 5 if the session has expired", async () => {
    const { exit, stderr } = await client(["outcome", "77-1"]);
    expect(exit).toBe(5);
    expect(stderr).toContain("request 77-1 may or may not have been applied");
  });

  test("reusing a request ID for a different request is rejected and has no effect", async () => {
    const { cluster, id } = await loseResponse(["put", "k", "v"]);
    const { error } = await client(["del", "k", "--request-id", id, "--json"], { cluster });
    expect(error).toMatchObject({ code: "request-id-reused", applied: "no", exitCode: 2 });
    const two = await loseResponse(["mput", "k", "v", "l", "w"]);
    for (const other of [
      '(do (put "k" "v"))',
      '(do (get "k") (get "l"))',
      '(if (exists "k") (do))',
    ]) {
      const words = ["txn", other, "--request-id", two.id, "--json"];
      expect((await client(words, two)).error).toMatchObject({ code: "request-id-reused" });
    }
    expect((await client(["get", "k"], { cluster })).stdout).toBe("v");
  });
});

describe("a failed condition", () => {
  test("is reported with the current revision", async () => {
    const cluster = new FakeCluster();
    await client(["put", "k", "v"], { cluster });
    const absent = await client(["put", "k", "w", "--if-absent"], { cluster });
    expect(absent.stderr).toContain(
      "the key has revision 2, but --if-absent requires that it does not exist",
    );
    const revision = await client(["put", "k", "w", "--if-revision", "7"], { cluster });
    expect(revision.stderr).toContain("the key has revision 2, but --if-revision requires 7");
    const compared = await client(["cas", "k", "x", "w", "--json"], { cluster });
    expect(compared.error).toMatchObject({ code: "compare-failed", retryable: false, exitCode: 1 });
    const missing = await client(["put", "new", "w", "--if-revision", "7"], { cluster });
    expect(missing.stderr).toContain("the key does not exist, but --if-revision requires 7");
    expect([absent.exit, revision.exit, missing.exit]).toEqual([1, 1, 1]);
  });

  test("--if-revision 0 requires that the key does not exist", async () => {
    const cluster = new FakeCluster();
    expect((await client(["put", "k", "v", "--if-revision", "0"], { cluster })).exit).toBe(0);
    expect((await client(["put", "k", "v", "--if-revision", "0"], { cluster })).exit).toBe(1);
  });
});

describe("an invalid command line sends nothing", () => {
  const folder = mkdtempSync(join(tmpdir(), "rusty-boat-client-"));
  afterAll(() => rmSync(folder, { recursive: true }));
  const large = join(folder, "large");
  const fits = join(folder, "fits");
  writeFileSync(large, new Uint8Array(storeLimits.valueBytesMax + 1));
  writeFileSync(fits, new Uint8Array(storeLimits.valueBytesMax));
  const manyBytes = new Uint8Array(storeLimits.valueBytesMax + 1);

  test.each([
    [["put", "", "v"], 2, "key-empty"],
    [["get", ""], 2, "key-empty"],
    [["put", "k".repeat(storeLimits.keyBytesMax + 1), "v"], 2, "key-too-long"],
    [["get", "é".repeat(storeLimits.keyBytesMax / 2 + 1)], 2, "key-too-long"],
    [["ls", "k".repeat(storeLimits.keyBytesMax + 1)], 2, "key-too-long"],
    [["put", "k", "--file", large], 2, "value-too-long"],
    [["put", "k", "--stdin"], 2, "value-too-long"],
    [["put", "k", "--file", join(folder, "none")], 7, "unreadable-value"],
    [["put", "k", "--file", folder], 7, "unreadable-value"],
    [["put", "k"], 2, "missing-argument"],
    [["put", "k", "v", "--stdin"], 2, "conflicting-flags"],
    [["put", "k", "v", "w"], 2, "unexpected-argument"],
    [["put", "k", "v\ufffd"], 2, "bad-utf8"],
    [["get", "k\ufffd"], 2, "bad-utf8"],
    [["put", "k", "v", "--if-absent", "--if-revision", "3"], 2, "conflicting-flags"],
    [["get", "k", "--stale", "--logged"], 2, "conflicting-flags"],
    [["del", "--prefix", "a/", "--prefix", "b/"], 2, "conflicting-flags"],
    [["queue", "cancel", "q", "--group", "x", "--group", "y"], 2, "conflicting-flags"],
    [["put", "k", "v", "--if-revision", "blue"], 2, "bad-value"],
    [["put", "k", "v", "--request-id", "12"], 2, "bad-value"],
    [["outcome", "nonsense"], 2, "bad-value"],
    [["ls", "--limit", "0"], 2, "bad-value"],
    [["get", "k", "--timeout", "5"], 2, "bad-value"],
    [["get", "k", "--timeout", "0"], 2, "bad-value"],
    [["put", "k", "v", "--til", "5s"], 2, "unknown-flag"],
  ] as const)("%j is rejected", async (words, exit, code) => {
    const setting: ClientTestOptions = { cluster: new FakeCluster(), stdin: manyBytes };
    const result = await client([...words, "--json"], setting);
    expect(result.error).toMatchObject({ code, exitCode: exit, applied: "no" });
    expect(result.exit).toBe(exit);
    expect(setting.cluster?.requests).toHaveLength(0);
  });

  test("a value of exactly 1 MiB is valid [slow]", async () => {
    expect((await client(["put", "k", "--file", fits])).exit).toBe(0);
  });
});

test("a signal interrupts a request that has not been accepted, and the exit code reflects the signal", async () => {
  const cluster = new FakeCluster();
  cluster.behavior = "hangs";
  let signal: SignalName | null = null;
  const running = client(["put", "k", "v"], {
    cluster,
    connection: { interruptedBy: () => signal },
  });
  while (cluster.requests.length === 0) await Promise.resolve();
  signal = "SIGTERM";
  cluster.timeOutAll();
  expect(await running).toMatchObject({
    exit: 143,
    stdout: "",
    stderr: 'put "k" was interrupted; nothing was done\n',
  });
});

test("variables set a client command's connection and output, but not its operation", async () => {
  const cluster = new FakeCluster();
  const environment = {
    RUSTY_BOAT_STALE: "1",
    RUSTY_BOAT_STDIN: "1",
    RUSTY_BOAT_IF_ABSENT: "1",
    RUSTY_BOAT_SECONDS: "60",
    RUSTY_BOAT_TTL: "5s",
    RUSTY_BOAT_YES: "1",
    RUSTY_BOAT_JSON: "1",
  };
  const setting = { cluster, environment, stdin: "put k again\n" };
  expect((await client(["put", "l"], setting)).exit).toBe(2);
  for (const words of [["put", "k", "typed"], []])
    expect(JSON.parse((await client(words, setting)).stdout)).not.toHaveProperty("lease");
  expect(JSON.parse((await client(["get", "k"], setting)).stdout).value).toBe("again");
  expect(cluster.requests.at(-1)?.consistency).not.toBe("stale");
  expect((await client(["del", "--prefix", ""], setting)).error.code).toBe("not-confirmed");
  const { stdout: help } = await client(["queue", "add", "--help"]);
  expect(
    help
      .match(/RUSTY_BOAT_\w+/g)
      .toSorted()
      .join()
      .replaceAll("RUSTY_BOAT_", ""),
  ).toBe("CLUSTER_ID,NODES,SECRET_FILE,TIMEOUT");
  expect((await client(["bench", "--ops", "5"], setting)).exit).toBe(0);
});
