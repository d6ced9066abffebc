/**
 * Tests `LockedCommand`: when the command is started and stopped, how signals are handled, and
 * which result is reported.
 */

import { describe, expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { millis, revision as toRevision } from "../../../src/base/ids.ts";
import {
  LockedCommand,
  type LockedCommandResult,
} from "../../../src/cli/commands/client/locked-command.ts";
import { queuePrefix } from "../../../src/client/locks/lock-queue.ts";
import type { RequestResult } from "../../../src/client/request.ts";
import type { KeyVersion, Operation } from "../../../src/operations/command.ts";
import { waiterKey } from "../../../src/operations/lock-keys.ts";
import type { ForwardedSignal, ProcessExit } from "../../../src/platform/child-process.ts";
import { keyVersion } from "../../support/harness/key-versions.ts";
import {
  committed,
  listed,
  PlayedCluster,
  rejected,
} from "../../support/harness/played-cluster.ts";

const prefix = queuePrefix({ kind: "lock", name: "a" });

const success: ProcessExit = { code: 0, signal: null };

type Step =
  | { readonly kind: "start"; readonly token: number; readonly key: string }
  | { readonly kind: "signal"; readonly signal: string }
  | { readonly kind: "waiting"; readonly predecessor: KeyVersion }
  | { readonly kind: "end"; readonly result: LockedCommandResult; readonly isReleased: boolean };

/**
 * Drives a locked command that has a TTL of 1200 ms and starts at time 100. Its lease is valid
 * until 900, and the command must have exited by 1100. The test acts as the cluster.
 */
class Harness {
  now = millis(100);
  readonly command: LockedCommand;
  lockClientCount = 0;
  /** All effects except requests. */
  readonly steps: Step[] = [];
  readonly cluster = new PlayedCluster().at(100);

  constructor({ waitMs = Number.POSITIVE_INFINITY } = {}) {
    // Each lock client generates exactly one random number, its nonce, so this counts the clients.
    const random = { below: () => ++this.lockClientCount };
    const value = encodeUtf8("me");
    this.command = new LockedCommand(
      { prefix, value, limit: 1, random, ttlMs: 1200, waitMs, requestTimeoutMs: 5000 },
      {
        services: this.cluster.services,
        onInput: () => this.command.step(this.now),
        start: (held) => this.steps.push({ kind: "start", ...held }),
        signal: (signal) => this.steps.push({ kind: "signal", signal }),
        onWaiting: (predecessor) => this.steps.push({ kind: "waiting", predecessor }),
        onEnd: (result, isReleased) => this.steps.push({ kind: "end", result, isReleased }),
      },
      this.now,
    );
  }

  at(ms: number): this {
    this.now = millis(ms);
    this.cluster.at(ms);
    this.command.step(this.now);
    return this;
  }

  respond(kind: Operation["kind"], result: RequestResult): this {
    this.at(this.now).cluster.respond(kind, result);
    return this;
  }

  enqueue(index: number): this {
    return this.respond(
      "put",
      committed({ kind: "written", revision: toRevision(index), lease: index }),
    );
  }

  listWaiters(...waiters: readonly (readonly [nonce: number, index: number])[]): this {
    const items = waiters.map(([nonce, index]) => keyVersion(waiterKey(prefix, nonce), index, "x"));
    return this.respond("list", listed(items, 20));
  }

  /** Acquires the lock with token 7, which starts the command. */
  acquire(): this {
    return this.enqueue(7).listWaiters([1, 7]);
  }

  sendSignal(signal: ForwardedSignal): this {
    this.command.onSignal(signal, this.now);
    return this.at(this.now);
  }

  exit(exit: ProcessExit = success): this {
    this.command.onExit(exit, this.now);
    return this.at(this.now);
  }

  confirmRelease(): this {
    return this.respond(
      "lease-revoke",
      committed({ kind: "lease-revoked", revision: toRevision(9), lease: 7, keys: 1 }),
    );
  }

  get signals(): readonly string[] {
    return this.steps.flatMap((step) => (step.kind === "signal" ? [step.signal] : []));
  }

  get kinds(): readonly string[] {
    return this.steps.map(({ kind }) => kind);
  }

  /** The operation kinds of the pending requests. */
  get pendingOperations(): readonly string[] {
    return this.cluster.pendingKinds;
  }

  get lastStep() {
    const last = this.steps.at(-1);
    return last?.kind === "end" ? last : null;
  }
}

describe("a locked command", () => {
  test("starts the command once it holds the lock, and releases the lock when the command exits", () => {
    const harness = new Harness().acquire();
    expect(harness.steps).toEqual([{ kind: "start", token: 7, key: waiterKey(prefix, 1) }]);
    harness.at(200).exit({ code: 3, signal: null });
    expect(harness.cluster.request("lease-revoke").operation).toEqual({
      kind: "lease-revoke",
      lease: 7,
    });
    harness.confirmRelease();
    const result = { kind: "ran", exit: { code: 3, signal: null } } as const;
    expect(harness.lastStep).toEqual({ kind: "end", result, isReleased: true });
  });

  test("does nothing after it has finished", () => {
    const harness = new Harness().acquire().exit().confirmRelease();
    const { length } = harness.steps;
    harness.sendSignal("SIGTERM").at(9000);
    expect(harness.steps).toHaveLength(length);
    expect(Number(harness.command.wakeAt(harness.now))).toBe(Number.POSITIVE_INFINITY);
  });

  test("reports its predecessor once, and does not start until it is first in the queue", () => {
    const harness = new Harness().enqueue(7).listWaiters([5, 3], [1, 7]);
    expect(harness.steps).toMatchObject([{ kind: "waiting", predecessor: { revision: 3 } }]);
    harness.at(300).cluster.change(keyVersion(waiterKey(prefix, 5), 21, null));
    expect(harness.kinds).toEqual(["waiting", "start"]);
  });

  test("rejoins the queue if it loses its entry while waiting", () => {
    const harness = new Harness().enqueue(7).listWaiters([5, 3]);
    expect(harness.lockClientCount).toBe(2);
    harness.enqueue(11).listWaiters([2, 11]);
    expect(harness.steps.at(-1)).toMatchObject({ kind: "start", token: 11 });
  });

  test("sends SIGTERM when its lease is no longer valid, and SIGKILL after the grace period", () => {
    const harness = new Harness().acquire();
    harness.at(500).at(899);
    expect(harness.signals).toEqual([]);
    harness.at(900);
    expect(harness.signals).toEqual(["SIGTERM"]);
    expect(Number(harness.command.wakeAt(harness.now))).toBe(1100);
    harness.at(1099);
    expect(harness.signals).toEqual(["SIGTERM"]);
    harness.at(1100).at(1200);
    expect(harness.signals).toEqual(["SIGTERM", "SIGKILL"]);
    harness.exit({ code: null, signal: "SIGKILL" });
    expect(harness.lastStep?.result).toMatchObject({
      ...{ kind: "lost", reason: "not-renewed", wasStopped: true },
    });
  });

  test("sends SIGKILL immediately if the grace period has already passed", () => {
    const harness = new Harness().acquire().at(1100);
    expect(harness.signals).toEqual(["SIGKILL"]);
  });

  test("gives the command only the grace period if the lease was revoked", () => {
    const harness = new Harness().acquire().at(500);
    harness.respond("lease-keep-alive", committed({ kind: "lease-unknown", lease: 7 }));
    expect(harness.signals).toEqual(["SIGTERM"]);
    harness.at(699).at(700);
    expect(harness.signals).toEqual(["SIGTERM", "SIGKILL"]);
    harness.exit();
    expect(harness.lastStep?.result).toMatchObject({ kind: "lost", reason: "lease-ended" });
  });

  test("lets the command run as long as the lease is renewed", () => {
    const harness = new Harness().acquire().at(500);
    harness
      .respond("lease-keep-alive", committed({ kind: "lease-renewed", lease: 7, ttlMs: 1200 }))
      .at(1299);
    expect(harness.signals).toEqual([]);
    harness.at(1300);
    expect(harness.signals).toEqual(["SIGTERM"]);
  });

  test("kills the command's remaining processes before finishing if the lock is lost", () => {
    const harness = new Harness().acquire().at(900).at(950).exit({ code: null, signal: "SIGTERM" });
    expect(harness.kinds.slice(-3)).toEqual(["signal", "signal", "end"]);
    expect(harness.signals).toEqual(["SIGTERM", "SIGKILL"]);
  });

  test("reports a lost lock if the command exits after the lease has become invalid", () => {
    const harness = new Harness().acquire();
    harness.now = millis(5000);
    harness.exit();
    expect(harness.lastStep?.result).toMatchObject({
      kind: "lost",
      wasStopped: false,
      exit: success,
    });
  });

  test("forwards signals to the command, and keeps the lock until the command exits", () => {
    const harness = new Harness()
      .acquire()
      .sendSignal("SIGINT")
      .sendSignal("SIGUSR1")
      .sendSignal("SIGHUP");
    expect(harness.signals).toEqual(["SIGINT", "SIGUSR1", "SIGHUP"]);
    expect(harness.lastStep).toBeNull();
    // The lease is renewed, not revoked.
    harness.at(500);
    expect(harness.pendingOperations).toEqual(["lease-keep-alive"]);
    harness.exit({ code: null, signal: "SIGINT" }).confirmRelease();
    expect(harness.lastStep?.result).toMatchObject({ kind: "ran", exit: { signal: "SIGINT" } });
  });

  test("checks its lease after being suspended, before it lets the command continue", () => {
    const early = new Harness().acquire();
    early.command.onResumed();
    expect(early.at(600).signals).toEqual(["SIGCONT"]);
    const late = new Harness().acquire();
    late.command.onResumed();
    expect(late.at(2000).signals).toEqual(["SIGKILL", "SIGCONT"]);
  });

  test("leaves the queue without starting the command if interrupted while waiting, even if it is then first in line", () => {
    const harness = new Harness().enqueue(7);
    harness.sendSignal("SIGTERM").listWaiters([1, 7]);
    expect(harness.pendingOperations).toEqual(["lease-revoke"]);
    expect(harness.kinds).toEqual([]);
  });

  test("deletes its queue entry if it is interrupted before the enqueue request returns", () => {
    const harness = new Harness().at(100).sendSignal("SIGINT").enqueue(7);
    expect(harness.cluster.request("lease-revoke").operation).toEqual({
      kind: "lease-revoke",
      lease: 7,
    });
    harness.confirmRelease();
    const result = { kind: "interrupted", signal: "SIGINT" } as const;
    expect(harness.lastStep).toEqual({ kind: "end", result, isReleased: true });
  });

  test("ignores SIGUSR1 while waiting", () => {
    const harness = new Harness().sendSignal("SIGUSR1").acquire();
    expect(harness.kinds).toEqual(["start"]);
  });

  test("stops waiting for the release on a second signal, but not on a duplicate of the first", () => {
    const harness = new Harness()
      .acquire()
      .sendSignal("SIGINT")
      .exit({ code: null, signal: "SIGINT" });
    harness.at(399).sendSignal("SIGINT");
    expect(harness.lastStep).toBeNull();
    harness.at(400).sendSignal("SIGINT");
    expect(harness.lastStep).toMatchObject({ result: { kind: "ran" }, isReleased: false });
  });

  test("finishes without confirmation if no node responds to the release", () => {
    const harness = new Harness().acquire().at(200).exit().at(5199);
    expect(harness.lastStep).toBeNull();
    harness.at(5200);
    expect(harness.lastStep).toMatchObject({
      result: { kind: "ran", exit: success },
      isReleased: false,
    });
  });

  test("releases the lock if the command could not be started", () => {
    const harness = new Harness().acquire();
    harness.command.onStartFailed(harness.now);
    harness.at(100).confirmRelease();
    expect(harness.lastStep).toMatchObject({ result: { kind: "not-started" }, isReleased: true });
  });

  test("leaves the queue after the maximum wait time", () => {
    const harness = new Harness({ waitMs: 300 }).enqueue(7).listWaiters([5, 3], [1, 7]);
    expect(Number(harness.command.wakeAt(harness.now))).toBe(400);
    harness.at(400);
    harness.confirmRelease();
    expect(harness.lastStep).toMatchObject({
      result: { kind: "busy", predecessor: { revision: 3 } },
      isReleased: true,
    });
  });

  test('reports "unanswered" instead of "busy" if no node has responded when the wait times out', () => {
    const harness = new Harness({ waitMs: 500 }).at(700).at(9000);
    expect(harness.lastStep).toMatchObject({ result: { kind: "unanswered" }, isReleased: false });
  });

  test('reports "busy" immediately if it may not wait and another client holds the lock', () => {
    const harness = new Harness({ waitMs: 0 }).enqueue(7).listWaiters([5, 3], [1, 7]);
    harness.confirmRelease();
    expect(harness.lastStep).toMatchObject({ result: { kind: "busy" }, isReleased: true });
  });

  test("gives up after the request timeout if it cannot join the queue", () => {
    const harness = new Harness().respond("put", rejected);
    expect(harness.at(5099).lastStep).toBeNull();
    harness.at(5100);
    expect(harness.lastStep?.result).toEqual({ kind: "unanswered", result: rejected });
  });

  test("reports a rejection if the cluster has reached its lease limit", () => {
    const reply = committed({ kind: "lease-limit", of: "leases" });
    const harness = new Harness().respond("put", reply);
    expect(harness.lastStep?.result).toEqual({ kind: "refused", result: reply });
  });
});
