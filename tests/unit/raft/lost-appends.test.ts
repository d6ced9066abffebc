/** Checks that the leader resends lost appends and probes. */
import { expect, test } from "bun:test";
import { replicationLimits } from "../../../src/raft/state.ts";
import { RaftCluster } from "../../support/harness/cluster.ts";
import { deliverAll } from "../../support/harness/converge.ts";
import {
  entryId,
  heartbeatResponse,
  messagesOfKind,
  onlyMessage,
  Solo,
} from "../../support/harness/solo.ts";

test("a lost append is resent even under a constant load of reads", () => {
  const cluster = new RaftCluster({ servers: 3 });
  cluster.wait(1200);
  cluster.tick(1);
  deliverAll(cluster);
  expect(cluster.leader() as number).toBe(1);
  cluster.wait(replicationLimits.spareIntervalMs);
  cluster.propose(1);
  const lost = cluster.inFlight.filter(
    ({ message }) => message.kind === "append-request" && message.to === 3,
  );
  expect(lost.length).toBe(1);
  for (const packet of lost) cluster.drop(packet);
  // Each read starts a heartbeat round, which postpones the next regular heartbeat.
  for (let readId = 1; readId <= 100; readId++) {
    deliverAll(cluster);
    cluster.wait(10);
    cluster.input(1, { kind: "read", readId });
  }
  deliverAll(cluster);
  expect(cluster.server(3).live.log.lastIndex).toBe(cluster.server(1).live.log.lastIndex);
});

test("a lost probe is resent at the same index, not at the beginning of the log", () => {
  const leader = new Solo({ log: Array.from({ length: 50 }, () => 1) });
  const [first] = messagesOfKind(leader.winElection(), "append-request");
  expect(first?.previous).toEqual(entryId(50, 1));
  const again: number[] = [];
  for (let beat = 0; beat < 5; beat++) {
    // n2 responds to heartbeats so that the leader does not step down, but all responses to the
    // probe are lost.
    const sent = leader.advance(60);
    const { round } = onlyMessage(sent, "heartbeat", 2)!;
    leader.receive(heartbeatResponse(2, 2, round));
    for (const probe of messagesOfKind(sent, "append-request")) again.push(probe.previous.index);
  }
  expect(again.length).toBeGreaterThan(0);
  expect(new Set(again)).toEqual(new Set([50]));
});
