/** Tests the cluster ID that is derived from `--peers`. */
import { expect, test } from "bun:test";
import { createHash } from "node:crypto";
import { derivedClusterId } from "../../../src/node/config.ts";

// Every release must derive the same ID, or nodes on different releases would reject each other.
test("the cluster ID is a hash of the peers, sorted numerically by node ID", () => {
  const peers = new Map([10, 9].map((id) => [id, { host: "a", port: id }]));
  const digest = createHash("sha256").update("rusty-boat cluster\n9=a:9,10=a:10").digest();
  expect(derivedClusterId(peers)).toBe(digest.readUIntBE(0, 6));
});
