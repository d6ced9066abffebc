/**
 * The final check of every scenario and random run. After all faults are cleared and all servers
 * are running again, the cluster must elect a leader, agree on one log and commit a new command.
 */
import { assert } from "../../../src/base/assert.ts";
import { noIndex } from "../../../src/base/ids.ts";
import { isJoint, memberIds } from "../../../src/raft/membership.ts";
import { nextDeadline, proposalRefusal } from "../../../src/raft/raft.ts";
import type { RaftCluster } from "./cluster.ts";
import { formatServer } from "./notation.ts";

const limits = { agreementMsMax: 20_000, packetsPerMomentMax: 20_000 } as const;

export function converge(cluster: RaftCluster): void {
  cluster.cut.clear();
  for (const [id, server] of cluster.servers) {
    if (server.state === null) cluster.restart(id);
    cluster.diskModes.set(id, "at-once");
    while (server.pendingWrites > 0) cluster.sync(id);
  }
  runUntilAgreed(cluster, "the existing log");
  const leader = cluster.leader();
  assert(leader !== null, "a cluster that agreed has a leader");
  const before = cluster.safety.committed.length;
  cluster.propose(leader);
  runUntilAgreed(cluster, "a new command");
  assert(cluster.safety.committed.length > before, "a new command is committed");
}

function runUntilAgreed(cluster: RaftCluster, on: string): void {
  const deadline = cluster.now + limits.agreementMsMax;
  deliverAll(cluster);
  while (describeDisagreement(cluster) !== null) {
    const late = cluster.now >= deadline;
    assert(
      !late,
      `the cluster agrees on ${on}: ${describeDisagreement(cluster)}\n${formatServers(cluster)}`,
    );
    advanceToNextDeadline(cluster);
    deliverAll(cluster);
  }
}

function formatServers(cluster: RaftCluster): string {
  return [...cluster.servers.values()].map((server) => formatServer(server)).join("\n");
}

/**
 * Advances the clock to the earliest deadline of any server, and ticks the servers that are due.
 */
function advanceToNextDeadline(cluster: RaftCluster): void {
  const due = [...cluster.servers.values()].map((server) => nextDeadline(server.live));
  const soonest = Math.min(...due);
  cluster.wait(Math.max(0, soonest - cluster.now));
  for (const [id, server] of cluster.servers) {
    if (nextDeadline(server.live) <= cluster.now) cluster.tick(id);
  }
}

/**
 * Delivers packets in the order they were sent until none are in flight. Drops packets that cannot
 * be delivered.
 */
export function deliverAll(cluster: RaftCluster): void {
  for (let count = 0; cluster.inFlight.length > 0; count++) {
    assert(count < limits.packetsPerMomentMax, "the servers stop sending messages");
    const packet = cluster.inFlight[0]!;
    if (cluster.canDeliver(packet)) cluster.deliver(packet);
    else cluster.drop(packet);
  }
}

/** Describes why the servers have not converged yet, or returns null if they have. */
function describeDisagreement(cluster: RaftCluster): string | null {
  const states = [...cluster.servers.values()].map((server) => server.live);
  const leaders = states.filter((state) => state.role.kind === "leader");
  const leader = leaders[0];
  if (leaders.length !== 1 || leader === undefined) return `${leaders.length} leaders`;
  const refusal = proposalRefusal(leader);
  if (refusal !== null) return `the leader takes no commands: ${refusal}`;
  const last = leader.log.lastIndex;
  const { current } = leader.membership;
  if (isJoint(current)) return "a membership change is in progress";
  const taking = states.filter((state) => memberIds(current).includes(state.settings.me));
  for (const state of taking) {
    const name = `n${state.settings.me}`;
    if (state.term !== leader.term) return `${name} is in term ${state.term}`;
    if (state.log.lastIndex !== last) return `the log of ${name} ends at ${state.log.lastIndex}`;
    if (state.log.lastTerm !== leader.log.lastTerm) return `the log of ${name} ends differently`;
    if (state.commitIndex !== last)
      return `${name} has committed up to ${state.commitIndex} of ${last}`;
  }
  return last === noIndex ? "no entry is committed" : null;
}
