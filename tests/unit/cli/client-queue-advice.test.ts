/** Tests what the `client queue` commands say when they find no job or state. */
import { expect, test } from "bun:test";
import { collect, useWarnings } from "../library/jobs/support.ts";
import { useBench } from "../library/recipe-support.ts";
import { queueCommands } from "./queue-support.ts";

const t = useBench();
useWarnings();

test("the commands give the true reason, and a next step that works", async () => {
  const queue = t.boat.queue("q");
  const run = await queueCommands(t);
  await queue.add(1, { id: "done", keepIdMs: 60_000 });
  await queue.add("x".repeat(100_000), { id: "large", keepIdMs: 60_000 });
  await queue.add(2, { id: "later", delayMs: 60_000 });
  await queue.add(3, { id: "bad", failedWith: { message: "no route" } });
  await collect(queue);
  await t.cluster.advance(1000);
  for (const [line, exit, text] of [
    ["jobs q failed --after 14", 0, /no failed jobs after this position/],
    ["failed q --after bad", 0, /no failed jobs after this id/],
    ["jobs q", 2, /one of waiting/],
    ["jobs q active", 2, /\srunning\n/],
    ["cancel q --state active", 2, /--state running/],
    ["retry q --state active", 2, /--state failed/],
    ["jobs q faild", 2, /\sfailed\n/],
    ["retry q later", 1, /is delayed/],
    ["retry q other", 1, /job does not exist\n/],
    ["discard q later", 1, /no failed or completed job.*is delayed/s],
  ])
    expect(await run(line)).toMatchObject({ exit, stderr: expect.stringMatching(text) });
  for (const id of ["done", "large"]) {
    const { exit, stderr } = await run(`retry q ${id}`);
    const [copy] = /add q .*--from.*/.exec(stderr);
    expect([exit, (await run(copy.replace("JSON", "1"))).exit]).toEqual([1, 0]);
  }
  expect([(await run("discard q done")).exit, await queue.get("done")]).toEqual([0, null]);
});
