/** Tests that the leader's timer keeps running after its last proposal was overwritten. */
import { expect, test } from "bun:test";
import { encodeUtf8 } from "../../src/base/bytes.ts";
import { putOperation } from "../../src/operations/command.ts";
import { storeOf } from "../../src/simulator/server.ts";
import { Lab } from "./lab.ts";

test("a leader whose expiry entry was lost expires keys when it leads again with a shorter log", () => {
  const lab = new Lab({ servers: 3 });
  const first = lab.checkOneLeader();
  const server = lab.server(first);
  const { client } = lab.client();
  const putForOneSecond = (key) => {
    const put = putOperation(key, encodeUtf8("v"), { expiry: { kind: "ttl", ttlMs: 1000 } });
    lab.settle([client.submit(put)], 5000);
  };
  lab.sleep(3000);
  putForOneSecond("early");
  lab.sleep(800);
  lab.disconnect(first);
  for (let count = 0; count < 50; count++) lab.start(first, lab.command());
  lab.sleep(3000);
  const lostIndex = server.replica.state.log.lastIndex;
  lab.connect(first);
  lab.sleep(2000);
  lab.server(lab.checkOneLeader()).push({ kind: "transfer-leadership", target: server.id });
  lab.sleep(2000);
  expect(lab.checkOneLeader()).toBe(first);

  putForOneSecond("late");
  const isStored = () => storeOf(server.replica).keys.has("late");
  expect([isStored(), server.replica.state.log.lastIndex < lostIndex]).toEqual([true, true]);
  lab.sleep(3000);
  expect(isStored()).toBe(false);
});
