/** Tests client responses that span many datagrams. */
import { expect, test } from "bun:test";
import type { Address } from "../../../src/base/address.ts";
import { encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { millis } from "../../../src/base/ids.ts";
import { listAllKeys, putOperation, type StoreCommand } from "../../../src/operations/command.ts";
import type { ClientRequest } from "../../../src/operations/messages.ts";
import type { ReplicaInput } from "../../../src/replica/inputs-and-effects.ts";
import { encodeRequestBatch } from "../../support/harness/batches.ts";
import { fromClient, LoneReplica, writeRequest } from "../../support/harness/lone-replica.ts";

const put = (session: number, sequence: number, value: Uint8Array): StoreCommand => ({
  kind: "request",
  session,
  sequence,
  acknowledged: 1,
  operation: putOperation(toBinaryString(encodeUtf8(`${session}-${sequence}`)), value),
});

/** Returns the leader of a single-server cluster that stores 20 values, one megabyte in total. */
function leaderWithMegabyte(): LoneReplica {
  const replica = new LoneReplica({ peers: 1 });
  replica.wait(1200);
  replica.finishSyncs();
  replica.request(writeRequest(1, { kind: "register", nonce: 1 }));
  replica.finishSyncs();
  // The session ID is 3, because the registration follows the no-op and the feature level entry.
  for (let key = 1; key <= 20; key++) {
    replica.request(writeRequest(key, put(3, key, new Uint8Array(50_000))));
    replica.finishSyncs();
  }
  return replica;
}

const readAll = (id: number): ClientRequest => ({
  id,
  body: {
    kind: "read",
    operation: { ...listAllKeys, includeValues: true },
    consistency: "stale",
  },
});

test(`if one batch requests hundreds of megabytes, most of its reads are rejected as "busy"`, () => {
  const replica = leaderWithMegabyte();
  const { responses } = replica.request(...Array.from({ length: 500 }, (_, at) => readAll(at + 1)));
  const busy = responses.filter(({ outcome }) => outcome.kind === "busy");
  expect(busy.length).toBeGreaterThan(490);
});

const requestFrom = (from: Address, request: ClientRequest): ReplicaInput =>
  fromClient("request-batch", encodeRequestBatch([request]), { from });

test("a large response is sent to the request's exact source address, even an unusual one", () => {
  const replica = leaderWithMegabyte();
  const from = { host: "fe80::1%eth0", port: 0 };
  const effects = replica.replica.handle(millis(5000), [requestFrom(from, readAll(1))]);
  expect(effects.stop).toBeNull();
  expect(effects.datagrams.length).toBeGreaterThan(0);
  for (const { to } of effects.datagrams) expect(to).toEqual(from);
});
