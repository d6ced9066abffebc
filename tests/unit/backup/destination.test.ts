/** Tests the requests that an import or a restore sends to its destination. */
import { expect, test } from "bun:test";
import { restoringCaller } from "../../../src/operations/identity.ts";
import { create } from "./scripted-destination.ts";

const always = { kind: "txn", compare: { kind: "and", operands: [] }, success: [], failure: [] };

test("a request can use a multiple of the timeout, is tagged during a restore, and is not sent after an abort", async () => {
  const stopping = new AbortController();
  const { destination, send } = create({
    throwIfAborted: () => stopping.signal.throwIfAborted(),
  });
  await expect(destination.expect({ kind: "sizes" })).rejects.toThrow("the import has failed");
  destination.isRestoring = true;
  send.mockResolvedValue({
    kind: "failed",
    failure: { commandLine: "busy", reason: "r", advice: "wait" },
  });
  await expect(destination.send(always, 3)).rejects.toMatchObject({
    details: { code: "busy", suggestions: ["wait"] },
  });
  stopping.abort("why");
  await expect(destination.send(always)).rejects.toBe("why");
  expect(send.mock.calls.map(([{ onBehalfOf }, timeoutMs]) => [onBehalfOf, timeoutMs])).toEqual([
    [undefined, 5000],
    [restoringCaller, 15_000],
  ]);
  const wording = { send: (_, timeoutMs) => timeoutMs };
  expect(await create({ wording, timeoutMs: 7 }).destination.send(always, 3)).toBe(21);
});
