/** Tests the `Signals` class. */
import { expect, test } from "bun:test";
import { duplicateSignalMs, Signals } from "../../../src/cli/signals.ts";
import { posixTest } from "../../support/harness/skip.ts";

test("a signal that arrives twice in quick succession is delivered once, but a later signal is delivered", async () => {
  let now = 0;
  const signals = new Signals(() => now);
  try {
    signals.raise("SIGINT");
    now = duplicateSignalMs - 1;
    signals.raise("SIGINT");
    now = duplicateSignalMs;
    signals.raise("SIGTERM");
    expect(await signals.next()).toBe("SIGINT");
    expect(await signals.next()).toBe("SIGTERM");
  } finally {
    signals.close();
  }
});

posixTest("a signal is delivered to the listener instead of killing the process", async () => {
  // If an earlier test file has created a temporary folder, the harness has a listener that would
  // exit on this signal.
  const others = process.listeners("SIGTERM");
  process.removeAllListeners("SIGTERM");
  const signals = new Signals();
  try {
    const next = signals.next();
    process.kill(process.pid, "SIGTERM");
    expect(await next).toBe("SIGTERM");
  } finally {
    signals.close();
    for (const listener of others) process.on("SIGTERM", listener);
  }
});

test("a duplicate signal that arrives just after `close` does not kill the process", async () => {
  const before = process.listenerCount("SIGINT");
  let now = 0;
  const signals = new Signals(() => now);
  signals.raise("SIGINT");
  signals.close();
  expect(process.listenerCount("SIGINT")).toBe(before + 1);
  now = duplicateSignalMs;
  signals.close();
  expect(process.listenerCount("SIGINT")).toBe(before);
});

test("a second signal that arrives while the first is being handled is not lost", async () => {
  let now = 0;
  const signals = new Signals(() => now);
  try {
    const first = signals.next();
    signals.raise("SIGINT");
    now = duplicateSignalMs;
    signals.raise("SIGTERM");
    expect([await first, Bun.peek(signals.next())]).toEqual(["SIGINT", "SIGTERM"]);
  } finally {
    signals.close();
  }
});
