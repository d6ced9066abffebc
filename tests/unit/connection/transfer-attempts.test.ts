/**
 * Tests that a client makes only a few attempts at a leadership transfer, because each attempt
 * pauses writes.
 */
import { expect, spyOn, test } from "bun:test";
import { NodeClient, runAdminRequest } from "../../../src/connection/node-client.ts";

const started = { kind: "pending", reason: "started" };
const refused = { kind: "refused", reason: "no-successor" };

/**
 * Runs a leadership transfer in which each request takes 1.5 s. `outcomeAt` answers the requests
 * that include the expected term. Returns the result and the times of those requests.
 */
async function transfer(outcomeAt: (now: number) => object) {
  let now = 0;
  const times: number[] = [];
  async function ask({ command }) {
    now += 1500;
    if (command.expectedVersion === null)
      return { kind: "admin", outcome: { kind: "version-conflict", term: 1 } };
    times.push(now);
    return { kind: "admin", outcome: outcomeAt(now) };
  }
  using _clock = spyOn(performance, "now").mockImplementation(() => now);
  using _open = spyOn(NodeClient, "open").mockResolvedValue({ ask, close() {} });
  const result = await runAdminRequest({
    action: { kind: "transfer", target: 2 },
    nodes: () => [{ host: "127.0.0.1", port: 1 }],
    timeoutMs: 60_000,
  });
  return { result, times };
}

test("a transfer whose target does not win the election is attempted three times, with delays in between", async () => {
  expect(await transfer(() => started)).toEqual({ result: refused, times: [3000, 7500, 12_000] });
});

test("a silent target is given two seconds to respond", async () => {
  expect(await transfer(() => refused)).toEqual({ result: refused, times: [3000, 4500, 6000] });
  const { result } = await transfer((now) => (now < 4000 ? refused : { kind: "done" }));
  expect(result).toEqual({ kind: "done" });
});

test("a target that goes silent again after an attempt is given another two seconds", async () => {
  const outcomes = [refused, started, refused, refused, { kind: "done" }];
  expect((await transfer(() => outcomes.shift())).result).toEqual({ kind: "done" });
});
