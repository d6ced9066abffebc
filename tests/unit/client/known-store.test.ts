/** A client that knows a store before it has an id: at the first start, or during an upgrade. */
import { expect, test } from "bun:test";
import { seededRandom } from "../../../src/base/random.ts";
import { ClientCore } from "../../../src/client/client-core.ts";
import { StoreTracker } from "../../../src/client/known-store.ts";
import { statusResponseSchema } from "../../../src/protocol/status-messages.ts";
import { storeCodec } from "../../../src/store/operations/messages.ts";
import { watchEventsSchema } from "../../../src/store/operations/watch-messages.ts";
import { encodeResponseBatch } from "../../harness/batches.ts";
import { get } from "./support.ts";

const id = 0x5f0c2a9e41d7;
const identity = (until: number) => `(identity (id "5f0c2a9e41d7") (unnamed-until ${until}))`;

function connect() {
  const from = { host: "127.0.0.1", port: 7101 };
  const options = { nodes: [{ id: 1, address: from }], cluster: 9, datagramBytesMax: 60_000 };
  const client = new ClientCore({ ...options, random: seededRandom(3) }, 0);
  const sender = { cluster: 9, node: 1, incarnation: 1, role: "client" };
  const receive = (kind, body) => client.receive({ from, sender, kind, body }, 0);
  const status = (fields: string) =>
    receive("status-response", statusResponseSchema.encode({ id: 0, text: `(node 1 ${fields})` }));
  status("(store (revision 5))");
  return { client, receive, status };
}

test.each([
  [5, id],
  [4, 0],
])(
  "after revision 5, a store without an id until revision %d gives it the id %d",
  (until, known) => {
    const { client, status } = connect();
    status(identity(until));
    expect(client.store).toEqual({ id: known, isReplaced: false });
  },
);

test("events from after the id can arrive before it", () => {
  const { client, receive, status } = connect();
  const batch = { id: 1, from: 6, to: 9, current: 9, ageMs: 0, events: [] };
  receive("watch-events", watchEventsSchema.encode(batch));
  status(identity(5));
  expect(client.store).toEqual({ id, isReplaced: false });
});

test("a reply from before the id can arrive after it", () => {
  const { client, receive, status } = connect();
  const { store } = client;
  client.submit({ operation: get, consistency: "linearizable", retryOf: null, deadline: 5000 }, 0);
  const { body } = client.drainOutput().datagrams.find(({ kind }) => kind === "request-batch");
  const [request] = storeCodec.decodeRequests(body);
  status(identity(5));
  const outcome = { kind: "replied", reply: { kind: "absent" }, index: 7, term: 1 };
  receive("response-batch", encodeResponseBatch([{ id: request.id, outcome }]));
  expect(store).toEqual({ id, isReplaced: false });
});

test.each([
  { nodes: 3, heard: [1], isInDoubt: false },
  { nodes: 3, heard: [1, 2], isInDoubt: true },
  { nodes: 1, heard: [1], isInDoubt: true },
])(
  "without ids, a new data folder of node 1 after $heard of $nodes nodes: doubt $isInDoubt",
  ({ nodes, heard, isInDoubt }) => {
    const tracker = new StoreTracker(() => nodes);
    const tag = { id: 0, unnamedUntil: 0 };
    for (const node of heard)
      tracker.isCurrent(tracker.onDatagram({ node, incarnation: 1 }, tag, 0));
    expect(tracker.onDatagram({ node: 1, incarnation: 2 }, tag, 0).isInDoubt).toBe(isInDoubt);
  },
);
