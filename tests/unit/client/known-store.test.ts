/**
 * Tests a client that connects to a store before the store has an ID, which happens when a cluster
 * first starts and during an upgrade.
 */
import { expect, test } from "bun:test";
import { seededRandom } from "../../../src/base/random.ts";
import { ClientCore } from "../../../src/client/client-core.ts";
import { refersToStore, StoreTracker } from "../../../src/client/stores/known-store.ts";
import { storeCodec } from "../../../src/operations/messages.ts";
import { watchEventsSchema } from "../../../src/operations/watch-messages.ts";
import { statusResponseSchema } from "../../../src/protocol/status-messages.ts";
import { encodeResponseBatch } from "../../support/harness/batches.ts";
import { get } from "./support.ts";

const id = 0x5f0c2a9e41d7;
const identity = (until: number) => `(identity (id "5f0c2a9e41d7") (unnamed-until ${until}))`;

function connect(firstStatus = "(store (revision 5))") {
  const from = { host: "127.0.0.1", port: 7101 };
  const options = { nodes: [{ id: 1, address: from }], cluster: 9, datagramBytesMax: 60_000 };
  const client = new ClientCore({ ...options, random: seededRandom(3) }, 0);
  const sender = { cluster: 9, node: 1, incarnation: 1, role: "client" };
  const receive = (kind, body) => client.receive({ from, sender, kind, body }, 0);
  const status = (fields: string) =>
    receive("status-response", statusResponseSchema.encode({ id: 0, text: `(node 1 ${fields})` }));
  status(firstStatus);
  return { client, receive, status };
}

test.each([
  [5, id],
  [4, 0],
])(
  "if a client has seen revision 5 and the store had no ID until revision %d, the client records the store ID %d",
  (until, known) => {
    const { client, status } = connect();
    status(identity(until));
    expect(client.store).toEqual({ id: known, isReplaced: false, isRestored: false });
  },
);

test("watch events from after the store got its ID may arrive before the status that reports the ID", () => {
  const { client, receive, status } = connect();
  const batch = { id: 1, from: 6, to: 9, current: 9, ageMs: 0, events: [] };
  receive("watch-events", watchEventsSchema.encode(batch));
  status(identity(5));
  expect(client.store).toEqual({ id, isReplaced: false, isRestored: false });
});

test("a reply from before the store got its ID may arrive after the status that reports the ID", () => {
  const { client, receive, status } = connect();
  const { store } = client;
  client.submit({ operation: get, consistency: "linearizable", retryOf: null, deadline: 5000 }, 0);
  const { body } = client.drainOutput().datagrams.find(({ kind }) => kind === "request-batch");
  const [request] = storeCodec.decodeRequests(body);
  status(identity(5));
  const outcome = { kind: "replied", reply: { kind: "absent" }, index: 7, term: 1 };
  receive("response-batch", encodeResponseBatch([{ id: request.id, outcome }]));
  expect(store).toEqual({ id, isReplaced: false, isRestored: false });
});

test("a replaced store is marked, and the new node's store becomes the current one", () => {
  const tracker = new StoreTracker();
  const hear = (store: number) =>
    tracker.onDatagram({ node: 1, incarnation: store }, { id: store, unnamedUntil: 1 });
  tracker.isCurrent(hear(id));
  const old = tracker.current;
  expect(tracker.isCurrent(hear(id + 1))).toBe(false);
  tracker.replace(hear(id + 1));
  expect([old.isReplaced, tracker.isCurrent(hear(id + 1))]).toEqual([true, true]);
  tracker.replace(null);
  expect(tracker.current).toBeNull();
});

const put = { kind: "put", key: "k", condition: { kind: "always" }, expiry: null };
const number = (field: string, operand: number) => ({ kind: "number", field, operand });
const txn = (fields) => ({
  ...{ kind: "txn", compare: { kind: "and", operands: [] }, success: [], failure: [] },
  ...fields,
});

test.each([
  [put, false],
  [{ ...put, expiry: { kind: "ttl" } }, false],
  [{ ...put, expiry: { kind: "lease" } }, true],
  [{ ...put, kind: "update", condition: { kind: "revision" } }, true],
  [{ kind: "delete", key: "k" }, false],
  [{ kind: "get", revision: 0 }, false],
  [{ kind: "get", revision: 1 }, true],
  [{ kind: "history", before: 1 }, false],
  [{ kind: "history", before: 2 }, true],
  [{ kind: "jump", revision: 9 }, false],
  [{ kind: "lease-grant", lease: 9 }, false],
  [{ kind: "lease-revoke", lease: 9 }, true],
  [{ kind: "leases-keep-alive", leases: [9] }, true],
  [txn({ success: [put] }), false],
  [txn({ success: [put, { kind: "lease-revoke", lease: 9 }] }), true],
  [txn({ failure: [txn({ compare: number("created", 2) })] }), true],
  [txn({ compare: number("revision", 0) }), false],
  [txn({ compare: number("count", 2) }), false],
  [txn({ compare: { kind: "not", operand: number("lease", 2) } }), true],
  [txn({ compare: { kind: "or", operands: [{ kind: "exists" }, number("revision", 2)] } }), true],
])("whether %j would mean something else in a different store: %p", (operation, refers) => {
  expect(refersToStore(operation)).toBe(refers);
});

test.each([
  [id, [9, 10, 2 ** 32], [true, true, false]],
  [0, [9, 2 ** 32], [true, false]],
])(
  "after store %d reached revision 9, whether a new store at revisions %j is behind it: %j",
  (earlier, revisions, expected) => {
    const tracker = new StoreTracker();
    const hear = (store: number) =>
      tracker.onDatagram({ node: 1, incarnation: store }, { id: store, unnamedUntil: 1 });
    tracker.isCurrent(hear(earlier));
    tracker.onRevision(9);
    // The client still remembers the first store after a second replacement.
    for (const store of [id + 1, id + 2]) tracker.replace(hear(store));
    const isBehindAt = (revision: number): boolean => {
      tracker.onRevision(revision);
      return tracker.isBehindEarlierStores;
    };
    expect(revisions.map(isBehindAt)).toEqual(expected);
  },
);

test.each([
  ["", undefined],
  ['(addresses (1 "127.0.0.1:7101"))', 0],
  [identity(1), id],
])("after a first status with an empty store and %p, the store's ID is %p", (fields, known) => {
  expect(connect(`(store (revision 1)) ${fields}`).client.store?.id).toBe(known);
});
