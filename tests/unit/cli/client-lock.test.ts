/**
 * Tests the argument checks of `client lock` and `client elect`, as well as --show and --observe.
 * Running a command under a lock is tested in tests/cluster/lock.test.ts.
 */

import { describe, expect, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { logIndex, millis, term, revision as toRevision } from "../../../src/base/ids.ts";
import type { SignalName } from "../../../src/cli/signals.ts";
import { queuePrefix } from "../../../src/client/locks/lock-queue.ts";
import type { WatchUpdate } from "../../../src/connection/watch-stream.ts";
import { type LockName, waiterKey } from "../../../src/operations/lock-keys.ts";
import { keyVersion } from "../../support/harness/key-versions.ts";
import { posixTest } from "../../support/harness/skip.ts";
import { client, FakeCluster, watchOf } from "./client-support.ts";

/** Returns a cluster in which `owners` are queued for the lock, in the given order. */
function clusterWithQueue(lock: LockName, ...owners: readonly string[]): FakeCluster {
  const cluster = new FakeCluster();
  // The keys deliberately sort in a different order than the queue.
  for (const [at, owner] of owners.entries()) {
    cluster.write(waiterKey(queuePrefix(lock), 9 - at), owner);
  }
  return cluster;
}

describe("an invalid command line sends nothing", () => {
  const invalid: readonly (readonly [words: readonly string[], code: string])[] = [
    [["lock"], "missing-argument"],
    [["lock", "a"], "missing-argument"],
    [["lock", "a", "--"], "missing-argument"],
    [["lock", "", "--", "true"], "bad-value"],
    [["lock", "n".repeat(3 << 19), "--", "true"], "bad-value"],
    [["lock", "a", "--ttl", "999ms", "--", "true"], "bad-value"],
    [["lock", "a", "--ttl", "61m", "--", "true"], "bad-value"],
    [["lock", "a", "--wait", "5", "--", "true"], "bad-value"],
    [["lock", "a", "--show", "--", "true"], "conflicting-flags"],
    [["lock", "a", "--observe"], "unknown-flag"],
    [["elect", "a", "--show", "--observe"], "conflicting-flags"],
    [["elect", "a", "--as", "x".repeat(1025)], "bad-value"],
  ];
  for (const [words, code] of invalid) {
    test(`${words.join(" ").slice(0, 40)} fails with ${code}`, async () => {
      const cluster = new FakeCluster();
      const result = await client([...words.slice(0, 1), "--json", ...words.slice(1)], { cluster });
      expect({ exitCode: result.exit, code: result.error["code"] }).toEqual({ exitCode: 2, code });
      expect(cluster.requests).toEqual([]);
    });
  }

  test("a command that does not exist fails before the lock is requested", async () => {
    const cluster = new FakeCluster();
    const result = await client(["lock", "a", "--", "no-such-command"], { cluster });
    expect(result.exit).toBe(127);
    expect(cluster.requests).toEqual([]);
  });

  test("a command is not run if one of its arguments was not valid UTF-8", async () => {
    const cluster = new FakeCluster();
    const result = await client(["lock", "a", "--", "echo", "caf\ufffd"], { cluster });
    expect(result.stderr).toContain("error[bad-utf8]");
    expect(cluster.requests).toEqual([]);
  });
});

/** A fake cluster whose clock follows the system clock, starting at the first request. */
class ClusterInRealTime extends FakeCluster {
  #startedAt: number | null = null;

  override get now() {
    if (this.requests.length > 0) this.#startedAt ??= performance.now();
    return millis(this.#startedAt === null ? 0 : performance.now() - this.#startedAt);
  }
}

posixTest(
  "if a lock queue entry may have been left behind, the error does not claim that nothing was written",
  async () => {
    const cluster = new ClusterInRealTime();
    const requestId = { session: 1, sequence: 1 };
    const at = { index: logIndex(7), term: term(1), requestId };
    cluster.behavior = ({ operation, retryOf }) => {
      if (operation.kind !== "put")
        return { kind: "rejected", reason: { kind: "no-leader" }, requestId: null, nodes: [] };
      return retryOf === null
        ? { kind: "unknown", reason: "deadline", requestId, nodes: [] }
        : {
            kind: "committed",
            reply: { kind: "written", revision: toRevision(7), lease: 7 },
            ...at,
          };
    };
    const flags = ["--wait", "50ms", "--timeout", "300ms"];
    const result = await client(["lock", "a", ...flags, "--", "true"], { cluster });
    expect(result.exit).toBe(4);
    expect(result.stderr).toContain("any queue entry will expire with its lease");
  },
);

describe("lock --show", () => {
  const lock = { kind: "lock", name: "a" } as const;
  const show = (...format: readonly string[]) =>
    client(["lock", "a", "--show", ...format], { cluster: clusterWithQueue(lock, "one", "two") });

  test("prints the holder and the waiting processes in queue order", async () => {
    expect((await show()).stdout).toBe("2  holds  one\n3  waits  two\n");
    expect((await show("--json")).stdout).toBe(
      '{"ok":true,"name":"a","holder":{"token":2,"lease":0,"owner":"one","key":"lock/a/000000000009"},' +
        '"waiting":[{"token":3,"lease":0,"owner":"two","key":"lock/a/000000000008"}],"revision":3}\n',
    );
    expect((await show("--sexpr")).stdout).toBe(
      '((ok true) (name "a") (holder (token 2) (lease 0) (owner "one") (key "lock/a/000000000009")) ' +
        '(waiting ((token 3) (lease 0) (owner "two") (key "lock/a/000000000008"))) (revision 3))\n',
    );
  });

  test("prints all holders of a semaphore", async () => {
    const lock = { kind: "semaphore", name: "a" } as const;
    const cluster = clusterWithQueue(lock, "one", "two", "three");
    const words = ["lock", "a", "--limit", "2", "--show"];
    const { stdout } = await client(words, { cluster });
    expect(stdout).toBe("2  holds  one\n3  holds  two\n4  waits  three\n");
    const other = await client(["lock", "b", "--limit", "2", "--show", "--json"], { cluster });
    expect(other.error).toMatchObject({
      suggestions: ["rusty-boat client lock b --limit 2 -- COMMAND"],
    });
  });

  test("exits with 1 if the lock is not held, even if a lock with a longer name is", async () => {
    const cluster = clusterWithQueue({ kind: "lock", name: "a/b" }, "one");
    const result = await client(["lock", "a", "--show", "--json"], { cluster });
    expect(result.exit).toBe(1);
    expect(result.error).toMatchObject({ code: "not-held" });
    expect(result.stdout).toBe("");
  });
});

test("--observe prints the current leader and then each leadership change once", async () => {
  const lock = { kind: "elect", name: "a" } as const;
  const cluster = clusterWithQueue(lock, "one", "two");
  const event = (revision: number, nonce: number, value: string | null) =>
    keyVersion(waiterKey(queuePrefix(lock), nonce), revision, value);
  // Process 3 joins the queue; then 2, 1 and 3 leave it.
  const events = [event(4, 1, "three"), event(5, 8, null), event(6, 9, null), event(7, 1, null)];
  const deliveries: WatchUpdate[] = [{ kind: "events", events, next: toRevision(8) }];
  let signal: SignalName | null = null;
  const openWatch = async () => {
    signal = "SIGINT";
    return watchOf(deliveries);
  };
  const words = ["elect", "a", "--observe", "--json"];
  const result = await client(words, {
    cluster,
    connection: { openWatch, interruptedBy: () => signal },
  });
  expect(result.exit).toBe(130);
  const leaders = result.stdout
    .trim()
    .split("\n")
    .map((line) => JSON.parse(line));
  expect(leaders.map(({ revision, leader }) => [revision, leader?.owner ?? null])).toEqual([
    [3, "one"],
    [6, "three"],
    [7, null],
  ]);
  expect(must(leaders[1], "there is a second leader").leader.token).toBe(4);
});
