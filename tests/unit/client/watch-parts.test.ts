/** Tests how a watch receives a large revision that is sent in parts, any of which can be lost. */
import { expect, test } from "bun:test";
import { millis, nodeId, revision } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { ClientCore } from "../../../src/client/client-core.ts";
import { watchPartSchema, watchRequestSchema } from "../../../src/operations/watch-messages.ts";
import { statusResponseSchema } from "../../../src/protocol/status-messages.ts";
import { keyVersion } from "../../support/harness/key-versions.ts";

const keys = ["a", "b", "c", "d"];
const [now, cluster, at] = [millis(0), 9, revision(5)];
const node = { id: nodeId(1), address: { host: "127.0.0.1", port: 7101 } };

function startWatch() {
  const options = { nodes: [node], cluster, datagramBytesMax: 60_000, random: seededRandom(3) };
  const client = new ClientCore(options, now);
  const watch = client.watches.add({ prefix: "", from: at }, now);
  const request = client.drainOutput().datagrams.find(({ kind }) => kind === "watch-request")!;
  const { id } = watchRequestSchema.decode(request.body)!;
  const sender = { cluster, node: node.id, incarnation: 1, role: "client" } as const;
  // The client accepts events only from nodes whose status it has seen.
  const status = statusResponseSchema.encode({ id: 0, text: "(node 1)" });
  client.receive({ from: node.address, sender, kind: "status-response", body: status }, now);
  /** Delivers the parts at the given positions and returns the keys that the watch reports. */
  return (positions: readonly number[]): readonly string[] => {
    for (const position of positions) {
      const events = [keyVersion(keys[position]!, at, "v")];
      const body = watchPartSchema.encode({
        ...{ revision: at, position, next: position + 1 < keys.length ? position + 1 : null },
        batch: { id, from: at, to: at, current: at, ageMs: 0, events },
      });
      client.receive({ from: node.address, sender, kind: "watch-part", body }, now);
    }
    return client.watches.drainEvents(watch, now).map(({ key }) => key);
  };
}

test.each(["123", "023", "013", "03", "012", "0213"])(
  "nothing is reported after receiving the parts %s, and a full retransmission reports each change once",
  (positions) => {
    const receive = startWatch();
    expect(receive([...positions].map(Number))).toEqual([]);
    expect(receive([0, 1, 2, 3])).toEqual(keys);
    expect(receive([0, 1, 2, 3])).toEqual([]);
  },
);
