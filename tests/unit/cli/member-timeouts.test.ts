/** Tests how the steps of a membership command share its `--timeout`. Time is simulated. */
import { afterEach, expect, test } from "bun:test";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import * as nodeClient from "../../../src/connection/node-client.ts";
import { restoreStubs, stub } from "../../support/harness/stubs.ts";
import { runArgv } from "./support.ts";

afterEach(restoreStubs);

/** Runs `cluster remove 3` against a cluster that takes 800 ms for every step. */
async function remove(outcome) {
  let now = 0;
  stub(performance, "now", () => now);
  const members = { voters: [1, 2, 3], outgoing: [], learners: [], isChanging: false };
  stub(nodeClient, "queryPatiently", async (_, patience) => {
    remaining.push(patience.remainingMs);
    now += 800;
    return { leader: 1, term: 1, quorum: "yes", members, nodes: [] };
  });
  stub(nodeClient, "runAdminRequest", async ({ timeoutMs }) => {
    remaining.push(timeoutMs);
    now += 800;
    return outcome;
  });
  const remaining = [];
  const words = "cluster remove 3 --data absent --nodes 127.0.0.1:1 --timeout 1s".split(" ");
  return { exit: (await runArgv(rootCommand, words)).exit, remaining };
}

test("each step that succeeds gives the next step the whole timeout", async () => {
  expect(await remove({ kind: "done" })).toEqual({ exit: 0, remaining: Array(5).fill(1000) });
});

test("a step that times out ends the command", async () => {
  const outcome = { kind: "timed-out", reason: null };
  expect(await remove(outcome)).toEqual({ exit: 5, remaining: Array(4).fill(1000) });
});
