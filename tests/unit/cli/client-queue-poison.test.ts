/** Tests how `client queue` and the metrics show suspect jobs, crashes and timed pauses. */
import { expect, test } from "bun:test";
import { sampled } from "../../support/harness/sweep.ts";
import { gate, times, useBench } from "../library/recipe-support.ts";
import { queueCommands } from "./queue-support.ts";

const t = useBench();

/** Starts a worker whose handlers hang, and ends its process in the given way. */
async function endProcess(how: "close" | "dispose", concurrency = 1) {
  const boat = await t.cluster.connect();
  await boat.queue("q").work(() => gate().opened, { concurrency, ttlMs: 300, onError() {} });
  await t.cluster.advance(500);
  await (how === "close" ? boat.close() : boat.dispose({ timeoutMs: 0 }));
}

const crashesOf = async () => /crashes_total\{queue="q"\} (\d+)/.exec(await t.boat.metrics())[1];

test.each(
  sampled(
    [
      ["no options", {}],
      ["a priority", { priority: 1 }],
      ["a group", { group: "g" }],
    ],
    3,
  ),
)(
  "`show` names a job with %s that has ended two processes, until it is gone",
  async (_, options) => {
    const queue = t.boat.queue("q");
    await queue.add(0, { id: "bad\x1b", ...options });
    const run = await queueCommands(t);
    await endProcess("dispose");
    expect((await run("show q")).stdout).not.toContain("poison");
    await endProcess("close");
    await endProcess("dispose");
    const { stdout } = await run("show q");
    expect(stdout).toMatch(/\n\nsuspected poison jobs:\n +bad\S+ +1 crash, 2 interruptions\n$/);
    expect(stdout).not.toContain("\x1b");
    expect((await run("jobs q waiting")).stdout).toContain("1 crash, 2 interruptions");
    // The list is rebuilt from the keys after a restart.
    t.cluster.restart(1);
    expect(JSON.parse((await run("show q --json")).stdout).suspects).toEqual({
      jobs: [{ queue: "q", id: "bad\x1b", crashes: 1, interruptions: 2 }],
      total: 1,
    });
    await queue.cancel("bad\x1b");
    expect((await run("show q")).stdout).not.toContain("poison");
  },
);

test("`show` lists the job with the highest count first, and only a few jobs", async () => {
  await t.boat.queue("q").addMany(times(8, (at) => ({ id: `${9 - at}`, data: 0 })));
  await t.boat.queue("other").add(0);
  for (const concurrency of [8, 8, 1]) await endProcess("dispose", concurrency);
  const run = await queueCommands(t);
  const lines = (await run("show q")).stdout.split("poison jobs:\n")[1].trimEnd().split("\n");
  expect([lines.length, lines[0], lines.at(-1)]).toEqual([
    6,
    "  9  3 interruptions",
    "  and 3 more",
  ]);
  expect((await run("show other")).stdout).not.toContain("poison");
});

test("the store remembers a limited number of suspects, and ignores records that are not jobs", async () => {
  const steps = times(600, (at) => ({
    put: `queue/q/:waiting/${at}`,
    value:
      at % 2 === 0 ? { id: `${at}`, expiries: 2 } : { id: at, expiries: 1e99, interruptions: -0.5 },
  }));
  await t.boat.txn({ do: [...steps, { put: "queue/q/:waiting/x", value: '{"expiries":' }] });
  const run = await queueCommands(t);
  expect(JSON.parse((await run("show q --json")).stdout).suspects.total).toBe(500);
});

test("two dead workers with two jobs each count as 4 crashes", async () => {
  await t.boat.queue("q").addMany([{ data: 0 }, { data: 0, group: "g" }]);
  for (const how of ["close", "close", "dispose"]) await endProcess(how, 2);
  expect(await crashesOf()).toBe("4");
  expect((await (await queueCommands(t))("show q")).exit).toBe(0);
});

test("`pause --for` reports the pause that is in effect, and the listings show its end", async () => {
  await t.boat.queue("q").add(0, { group: "g" });
  const run = await queueCommands(t);
  const outputOf = async (line: string) => (await run(line)).stdout;
  expect(await outputOf("pause q --group g --for 10m")).toBe("ok  group paused until TIME\n");
  expect(await outputOf("groups q")).toContain("g  (paused until TIME)");
  expect(await outputOf("show q --group g")).toMatch(/^state +paused until TIME\n/);
  expect(await outputOf("pause q --for 1m")).toBe("ok  queue paused until TIME\n");
  expect(await outputOf("ls")).toContain("q  (paused until TIME)");
  expect(await outputOf("pause q")).toBe("ok  queue paused\n");
  expect(await outputOf("pause q --for 1s")).toBe("ok  queue stays paused until it is resumed\n");
});
