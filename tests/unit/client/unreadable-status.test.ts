/**
 * Tests that a request that depends on a node's release fails if the node's status cannot be
 * parsed.
 */
import { expect, test } from "bun:test";
import { seededRandom } from "../../../src/base/random.ts";
import { ClientCore } from "../../../src/client/client-core.ts";
import { checkLargeCommand, unreadableStatus } from "../../../src/client/core/older-levels.ts";
import { classifyResult } from "../../../src/client/failure.ts";
import { statusResponseSchema } from "../../../src/protocol/status-messages.ts";
import { get } from "./support.ts";

function submit(request: object) {
  const from = { host: "127.0.0.1", port: 7101 };
  const options = { nodes: [{ id: 1, address: from }], cluster: 9, datagramBytesMax: 60_000 };
  const client = new ClientCore({ ...options, random: seededRandom(3) }, 5000);
  client.submit({ consistency: "stale", retryOf: null, deadline: 9000, ...request }, 5000);
  expect(client.drainOutput().datagrams.map(({ kind }) => kind)).toEqual(["status-request"]);
  return (text: string) => {
    const sender = { cluster: 9, node: 1, incarnation: 1, role: "client" };
    const body = statusResponseSchema.encode({ id: 0, text });
    client.receive({ from, sender, kind: "status-response", body }, 5000);
    const { datagrams, completed } = client.drainOutput();
    return { sent: datagrams.map(({ kind }) => kind), result: completed[0]?.result };
  };
}

const readOfLevel3 = { operation: { kind: "identity" } };
const readOfEtcdUser = { operation: get, onBehalfOf: "/" };

test.each([
  [readOfLevel3, "(node 1"],
  [readOfLevel3, "(node 1 (supported-level x))"],
  [readOfEtcdUser, "{}"],
])("the request %j is rejected immediately after the unparsable status %j", (request, text) => {
  const { sent, result } = submit(request)(text);
  expect(sent).toEqual([]);
  expect(classifyResult(result)).toMatchObject({
    library: "refused",
    applied: "no",
    reason: "cannot read a node's status; the client and node versions probably differ",
  });
});

test("if the status can be parsed, its supported level decides whether the request is sent", () => {
  const { result } = submit(readOfLevel3)("(node 1 (supported-level 2))");
  expect(result.reason).toEqual({ kind: "level-too-low", level: 3 });
  expect(submit(readOfLevel3)("(node 1 (supported-level 3))").sent).toEqual(["request-batch"]);
  expect(submit(readOfEtcdUser)("(node 1)").sent).toEqual(["request-batch"]);
});

test("an unparsable status rejects a large command only if the status is not older than the command", () => {
  const pending = { submittedAt: 7, openAttempts: [], mayHaveApplied: false, requestId: null };
  const leader = { supportedLevel: null, statusAt: 0 };
  expect(checkLargeCommand({ ...leader, unreadableStatusAt: 6 }, pending)).toBe("ask-status");
  expect(checkLargeCommand({ ...leader, unreadableStatusAt: 7 }, pending)).toBe(unreadableStatus);
});
