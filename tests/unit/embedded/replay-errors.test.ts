/**
 * Checks that if a call times out while an embedded node is replaying its log, the error says so.
 */
import { expect, test } from "bun:test";
import { realMachine } from "../../../src/connection/client.ts";
import { ClientNetwork } from "../../../src/embedded/thread-network.ts";
import { Boat } from "../../../src/index.ts";
import { wellKnownKeys } from "../../../src/protocol/encryption.ts";

test("a timeout error mentions the log replay only while the node is replaying", async () => {
  const network = new ClientNetwork();
  const target = {
    nodes: [{ id: 1, address: { host: "127.0.0.1", port: 0 } }],
    cluster: 7,
    keys: wellKnownKeys,
    datagramBytesMax: 60_000,
    machine: { ...realMachine, openSocket: network.openSocket },
  };
  await using boat = await Boat.open(target, 50);
  network.isNodeReplaying = () => true;
  await expect(boat.put("a", "1")).rejects.toThrow("1 is replaying its log");
  network.isNodeReplaying = () => false;
  expect((await boat.put("a", "1").catch((error) => error)).message).not.toContain("replaying");
});
