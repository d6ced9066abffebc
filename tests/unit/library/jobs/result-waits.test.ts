/** Tests how a worker learns that the handler of a suspect job waits for another job. */
import { expect, test } from "bun:test";
import { beginResultWait } from "../../../../src/library/queue/result-waits.ts";
import { Isolation } from "../../../../src/library/queue/worker/isolation.ts";

test("a handler no longer counts as waiting once it has its result", async () => {
  const isolation = new Isolation({}, { keys: { name: "q" }, suspectCrashes: 2, dispatch() {} });
  const handler = () => beginResultWait({ queue: "q", since: 0, crashes: 0 });
  const endWait = await isolation.observe({}, handler)();
  const whileWaiting = isolation.hasWaitingHandler();
  endWait();
  expect([whileWaiting, isolation.hasWaitingHandler()]).toEqual([true, false]);
});
