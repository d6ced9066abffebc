/**
 * Tests the client in an application that blocks the event loop, uses fake timers, or starts before
 * the other instances.
 */
import { afterAll, expect, jest, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { programsIn } from "../../../scripts/shared/application.ts";
import { millis } from "../../../src/base/ids.ts";
import { Stalls } from "../../../src/client/stalls.ts";
import { open } from "../../../src/embedded.ts";
import { freePorts } from "../../support/harness/ports.ts";

const basePort = await freePorts();
const folder = mkdtempSync(join(tmpdir(), "rusty-boat-busy-"));
afterAll(() => rmSync(folder, { recursive: true }));
const timeoutMs = 60_000;

test("if a call times out because the event loop was blocked, the error says so [slow]", async () => {
  await using boat = await open({ data: join(folder, "blocked"), timeoutMs });
  const calls = Promise.allSettled([
    boat.get("k", { timeoutMs: 50 }),
    boat.put("k", "v", { timeoutMs: 50 }),
  ]);
  Bun.sleepSync(150);
  const message = expect.stringContaining("this process's event loop was blocked");
  for (const result of await calls)
    expect(result).toMatchObject({ reason: { code: "no-answer", applied: "no", message } });
});

test.each([
  [0, 0],
  [900, 1500],
  [2450, 0],
])(
  "after a stall from 1000 to 2500 ms, a request that ran from %d to 3000 ms was blocked for %d ms",
  (start, ms) => {
    const stalls = new Stalls();
    stalls.expectTurnAt(millis(1000));
    stalls.onTurn(millis(2500));
    expect(stalls.blockedMsSince(millis(start), millis(3000))).toBe(ms);
  },
);

test("calls still complete and time out under fake timers", async () => {
  jest.useFakeTimers();
  try {
    await using boat = await open({ data: join(folder, "fake"), timeoutMs });
    await boat.lock("job", { ttlMs: 600_000 });
    await expect(boat.lock("job", { waitMs: 50 })).rejects.toMatchObject({ name: "TimeoutError" });
  } finally {
    jest.useRealTimers();
  }
});

test("on the first instance, locks, mirrors and workers wait for the other instances, and other calls say how to wait [slow]", async () => {
  const peers = `1=127.0.0.1:${basePort},2=127.0.0.1:${basePort + 1}`;
  const common = { data: join(folder, "peers"), peers, insecure: true, log: () => {} };
  await using first = await open({ ...common, id: 1, timeoutMs: 1 });
  const stop = new AbortController();
  const { signal } = stop;
  const waits = [
    first.lock("job", { signal }),
    first.mirror({ signal }),
    first.queue("mail").work(() => {}, { signal }),
  ].map((call) => call.catch((error) => error.code));
  // It takes a while before the node reports that it has no leader.
  for (let message = ""; !message.includes("to wait for the other instances to start");)
    message = await first.put("k", "v", { timeoutMs: 200 }).catch((error) => error.message);
  stop.abort();
  expect(await Promise.all(waits)).toEqual(["aborted", "aborted", "aborted"]);

  const lock = first.lock("other", { ttlMs: 600_000 });
  await using _ = await open({ ...common, id: 2 });
  expect((await lock).signal.aborted).toBe(false);
});

test("the guide's call waits for the other instances, and later calls keep their timeout [slow]", async () => {
  const [program] = programsIn("docs/operations/embedded-cluster.md");
  const wait = new Function("boat", `return ${/^await (boat\..*);/m.exec(program)[1]}`);
  const peers = `1=127.0.0.1:${basePort + 2},2=127.0.0.1:${basePort + 3}`;
  const common = { data: join(folder, "late"), peers, insecure: true, log: () => {} };
  await using first = await open({ ...common, id: 1, timeoutMs: 300 });
  const waiting = wait(first);
  for (let call = 0; call < 3; call++)
    await expect(first.get("k")).rejects.toMatchObject({ applied: "no" });
  expect(Bun.peek.status(waiting)).toBe("pending");

  await using _ = await open({ ...common, id: 2 });
  expect((await waiting).isOk).toBe(true);
  await first.queue("q").repeat("s", 0, { everyMs: 1000, overlap: "skip", timeoutMs });
});
