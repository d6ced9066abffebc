/**
 * Checks that the etcd gateway's reads from a lagging node stay consistent with the responses that
 * it has already sent.
 */
import { expect, test } from "bun:test";
import { millis, revision } from "../../../src/base/ids.ts";
import type { Request } from "../../../src/client/request.ts";
import type { Client } from "../../../src/connection/client.ts";
import { EtcdStore } from "../../../src/gateway/etcd/store.ts";
import { listAllKeys, type Reply } from "../../../src/operations/command.ts";

/**
 * Simulates a cluster in which the node that serves stale reads has not yet applied the compaction
 * at revision 5.
 */
function reply({ operation, consistency }: Request): Reply {
  if (operation.kind === "compact") return { kind: "compacted", revision: operation.revision };
  if (operation.kind === "history")
    return {
      kind: "history",
      compacted: revision(5),
      revision: revision(5),
      items: [],
      hasMore: false,
    };
  return consistency === "stale"
    ? { kind: "listed", revision: revision(4), items: [], continueAfter: null }
    : { kind: "revision-unavailable", revision: revision(4) };
}

test("a compacted revision cannot be read even from a lagging node that still has it", async () => {
  const request = async (sent: Request) => ({ kind: "committed", reply: reply(sent), term: 1 });
  const store = new EtcdStore({ now: millis(0), request } as unknown as Client, 1);
  const read = () => store.list(listAllKeys, { revision: 4, isStale: true });
  expect(await read()).toMatchObject({ revision: 4 });
  await store.request({ kind: "compact", revision: revision(5) });
  await expect(read()).rejects.toThrow("required revision has been compacted");
});
