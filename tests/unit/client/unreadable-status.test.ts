/**
 * Tests that a request that depends on a node's release fails if the node's status cannot be
 * parsed.
 */
import { afterEach, expect, test } from "bun:test";
import { seededRandom } from "../../../src/base/random.ts";
import { ClientCore } from "../../../src/client/client-core.ts";
import { classifyResult } from "../../../src/client/failure.ts";
import { latestLevel } from "../../../src/machine/feature-level.ts";
import * as levels from "../../../src/operations/levels.ts";
import { statusResponseSchema } from "../../../src/protocol/status-messages.ts";
import { restoreStubs, stub } from "../../support/harness/stubs.ts";
import { get } from "./support.ts";

afterEach(restoreStubs);

/** Submits a read that the previous release cannot decode. */
function submit() {
  stub(levels, "levelOfOperation", () => latestLevel);
  const from = { host: "127.0.0.1", port: 7101 };
  const options = { nodes: [{ id: 1, address: from }], cluster: 9, datagramBytesMax: 60_000 };
  const client = new ClientCore({ ...options, random: seededRandom(3) }, 5000);
  client.submit({ consistency: "stale", retryOf: null, deadline: 9000, operation: get }, 5000);
  expect(client.drainOutput().datagrams.map(({ kind }) => kind)).toEqual(["status-request"]);
  return (text: string) => {
    const sender = { cluster: 9, node: 1, incarnation: 1, role: "client" };
    const body = statusResponseSchema.encode({ id: 0, text });
    client.receive({ from, sender, kind: "status-response", body }, 5000);
    const { datagrams, completed } = client.drainOutput();
    return { sent: datagrams.map(({ kind }) => kind), result: completed[0]?.result };
  };
}

test.each(["(node 1", "(node 1 (supported-level x))", "{}"])(
  "the read is rejected immediately after the unparsable status %j",
  (text) => {
    const { sent, result } = submit()(text);
    expect(sent).toEqual([]);
    expect(classifyResult(result)).toMatchObject({
      library: "refused",
      applied: "no",
      reason: "cannot read a node's status; the client and node versions probably differ",
    });
  },
);

test("if the status can be parsed, its supported level decides whether the request is sent", () => {
  const statusAt = (level: number) => `(node 1 (supported-level ${level}))`;
  const { result } = submit()(statusAt(latestLevel - 1));
  expect(result.reason).toEqual({ kind: "level-too-low", level: latestLevel });
  expect(submit()(statusAt(latestLevel)).sent).toEqual(["request-batch"]);
});
