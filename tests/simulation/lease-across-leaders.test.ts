/**
 * Checks that leases expire on time even if the leader changes more often than anything is written.
 */
import { expect, test } from "bun:test";
import { encodeUtf8 } from "../../src/base/bytes.ts";
import type { NodeId } from "../../src/base/ids.ts";
import { Lab } from "./lab.ts";

const ttlMs = 5_000;
const changeMs = 2_400;

/** Writes a key with a TTL, changes the leader every 2.4 s, and returns how long the key lived. */
function lifetimeMs(lab: Lab, changeLeader: (leader: number) => void): number {
  lab.checkOneLeader();
  const { client } = lab.client();
  const put = client.submit({
    ...{ kind: "put", key: "k", value: encodeUtf8("v"), condition: { kind: "always" } },
    expiry: { kind: "ttl", ttlMs },
  });
  expect(lab.settle([put], 5_000)).toBe(true);
  const start = lab.cluster.clock.now();
  let changeAt = start + changeMs;
  // A server that has just started has an empty store until it has applied its log.
  const isGone = (at: number): boolean => {
    const { replica } = lab.server(at);
    return (
      replica?.applied === replica?.state.log.lastIndex && !replica?.machine.store.keys.has("k")
    );
  };
  while (!lab.all.every(isGone)) {
    const now = lab.cluster.clock.now();
    if (now - start > 10 * ttlMs) break;
    lab.sleep(10);
    const [leader] = lab.connectedLeaders();
    if (now < changeAt || leader === undefined) continue;
    changeAt = now + changeMs;
    changeLeader(leader);
  }
  return lab.cluster.clock.now() - start;
}

test("a lease expires on time even if leadership is transferred every 2.4 s", () => {
  const lab = new Lab({ servers: 3 });
  const lived = lifetimeMs(lab, (leader) => {
    const target = ((leader + 1) % 3) + 1;
    lab.server(leader).push({ kind: "transfer-leadership", target: target as NodeId });
  });
  expect(lived).toBeGreaterThanOrEqual(ttlMs);
  // Each of the two transfers may cost one heartbeat interval.
  expect(lived).toBeLessThan(ttlMs + 500);
});

test("a leader crash extends a lease by at most one heartbeat interval plus the time without a leader", () => {
  const lab = new Lab({ servers: 3 });
  const lived = lifetimeMs(lab, (leader) => {
    lab.crash(leader);
    lab.restart(leader);
  });
  expect(lived).toBeGreaterThanOrEqual(ttlMs);
  // Each of the two or three elections may take two timeouts.
  expect(lived).toBeLessThan(ttlMs + 3 * 2_400);
});

test("a lease on a single server expires on time even if the server restarts every 2.4 s", () => {
  const lab = new Lab({ servers: 1 });
  const lived = lifetimeMs(lab, (leader) => {
    const server = lab.server(leader);
    server.push({ kind: "prepare-stop" });
    lab.sleep(0);
    server.kill();
    server.start();
  });
  expect(lived).toBeGreaterThanOrEqual(ttlMs);
  expect(lived).toBeLessThan(ttlMs + 2 * 2_400);
});
