/**
 * MIT 6.5840 lab 3B, log replication, with the course's test names.
 *
 * In the course, log indexes start at the first command. Here each leader starts its term with a
 * no-op (§8), so indexes are relative to the previous end of the log. Where the course counts RPCs,
 * these tests count the request datagrams between servers.
 */
import { expect, test } from "bun:test";
import { nodeId } from "../../src/base/ids.ts";
import { datagramLimits } from "../../src/protocol/datagram.ts";
import { decodeMessage } from "../../src/protocol/peer-messages.ts";
import { Lab } from "./lab.ts";

/**
 * For the idle traffic, the course assumes a heartbeat interval of 100 ms and election timeouts of
 * about a second.
 */
const courseTiming = { heartbeatMs: 100, electionMsMin: 1000, electionMsMax: 2000 } as const;

test("BasicAgree3B: nothing is applied before the first command, and three commands get consecutive indexes", () => {
  const lab = new Lab({ servers: 3 });
  const base = lab.lastIndex(lab.checkOneLeader());
  expect(base).toBe(1);
  for (let count = 1; count <= 3; count++) {
    expect(lab.appliedCount(base + count)).toBe(0);
    expect(lab.one(lab.command(), 3, false)).toBe(base + count);
  }
});

test("RPCBytes3B: ten commands of 5000 bytes are sent to each follower once", () => {
  const [commands, bytes, servers] = [10, 5000, 3];
  const lab = new Lab({ servers });
  const base = lab.lastIndex(lab.checkOneLeader());
  lab.one(lab.command(99), servers, false);
  lab.tap.takeCounts();
  for (let count = 1; count <= commands; count++) {
    expect(lab.one(lab.command(bytes), servers, false)).toBe(base + 1 + count);
  }
  const sent = lab.tap.takeCounts().bytes;
  // The course allows 200,000 bytes, which is three copies of each command plus one command's size
  // as overhead for each.
  expect(sent).toBeLessThanOrEqual(servers * commands * bytes + 50_000);
  // Our limit is one copy of each command for each of the two followers, plus 10% for headers,
  // responses and heartbeats.
  expect(sent).toBeGreaterThan((servers - 1) * commands * bytes);
  expect(sent).toBeLessThan((servers - 1) * commands * bytes * 1.1);
});

test("FollowerFailure3B: two of three servers commit, one of three does not", () => {
  const lab = new Lab({ servers: 3 });
  lab.checkOneLeader();
  lab.one(lab.command(), 3, false);
  const first = lab.checkOneLeader();
  lab.disconnect(first + 1);
  lab.one(lab.command(), 2, false);
  lab.sleep(1000);
  lab.one(lab.command(), 2, false);

  const second = lab.checkOneLeader();
  lab.disconnect(second + 1, second + 2);
  const started = lab.start(second, lab.command());
  expect(started).not.toBe("not-leader");
  if (started === "not-leader") return;
  lab.sleep(2000);
  expect(lab.appliedCount(started.index)).toBe(0);
});

test("LeaderFailure3B: two of three servers commit without their leader, the last one does not", () => {
  const lab = new Lab({ servers: 3 });
  lab.checkOneLeader();
  lab.one(lab.command(), 3, false);
  lab.disconnect(lab.checkOneLeader());
  lab.one(lab.command(), 2, true);
  lab.sleep(1000);
  lab.one(lab.command(), 2, false);

  const second = lab.checkOneLeader();
  const base = lab.lastIndex(second);
  lab.disconnect(second);
  for (const at of lab.all) lab.start(at, lab.command());
  lab.sleep(2000);
  expect(lab.appliedCount(base + 1)).toBe(0);
});

test("FailAgree3B: a disconnected follower catches up after it is reconnected", () => {
  const lab = new Lab({ servers: 3 });
  lab.checkOneLeader();
  lab.one(lab.command(), 3, false);
  const follower = lab.checkOneLeader() + 1;
  lab.disconnect(follower);
  for (let count = 0; count < 2; count++) lab.one(lab.command(), 2, false);
  lab.sleep(1000);
  for (let count = 0; count < 2; count++) lab.one(lab.command(), 2, false);
  lab.connect(follower);
  lab.one(lab.command(), 3, true);
  lab.sleep(1000);
  lab.one(lab.command(), 3, true);
});

test("FailNoAgree3B: with three of five servers disconnected nothing is committed; afterwards the cluster agrees again", () => {
  const lab = new Lab({ servers: 5 });
  lab.checkOneLeader();
  lab.one(lab.command(), 5, false);
  const leader = lab.checkOneLeader();
  const base = lab.lastIndex(leader);
  lab.disconnect(leader + 1, leader + 2, leader + 3);
  const started = lab.start(leader, lab.command());
  if (started === "not-leader") throw new Error("the leader accepts the command");
  expect(started.index).toBe(base + 1);
  lab.sleep(2000);
  expect(lab.appliedCount(started.index)).toBe(0);

  lab.connect(leader + 1, leader + 2, leader + 3);
  const second = lab.checkOneLeader();
  const after = lab.start(second, lab.command());
  if (after === "not-leader") throw new Error("the leader accepts the command");
  // The course expects index 2 or 3, depending on whether the submitted command survived. Here each
  // new leader adds a no-op.
  expect(after.index).toBeGreaterThanOrEqual(base + 2);
  expect(after.index).toBeLessThanOrEqual(base + 4);
  lab.one(lab.command(), 5, true);
});

test("ConcurrentStarts3B: five concurrent commands of one term are all committed", () => {
  const lab = new Lab({ servers: 3 });
  const leader = lab.checkOneLeader();
  const term = lab.termOf(leader);
  const commands = Array.from({ length: 5 }, () => lab.command());
  const started = commands.map((command) => lab.start(leader, command));
  for (const one of started) expect(one).toMatchObject({ term });
  const indexes = started.map((one) => (one === "not-leader" ? 0 : one.index));
  expect(new Set(indexes).size).toBe(5);
  // The course makes five attempts because the term may change. Without faults it does not.
  for (const index of indexes) lab.wait(index, 3);
  for (const [at, index] of indexes.entries()) expect(lab.holds(index, commands[at]!)).toBe(true);
  expect(lab.termOf(leader)).toBe(term);
});

test("Rejoin3B: an isolated leader's three uncommitted commands are replaced after it is reconnected", () => {
  const lab = new Lab({ servers: 3 });
  lab.checkOneLeader();
  lab.one(lab.command(), 3, true);
  const first = lab.checkOneLeader();
  lab.disconnect(first);
  const lost = Array.from({ length: 3 }, () => lab.command());
  for (const command of lost) expect(lab.start(first, command)).not.toBe("not-leader");
  lab.one(lab.command(), 2, true);

  const second = lab.checkOneLeader();
  lab.disconnect(second);
  lab.connect(first);
  lab.one(lab.command(), 2, true);
  lab.connect(second);
  const last = lab.one(lab.command(), 3, true);
  for (let index = 1; index <= last; index++) {
    for (const command of lost) expect(lab.holds(index, command)).toBe(false);
  }
});

test("Backup3B: logs with fifty conflicting entries from each of several leaders are repaired quickly [slow]", () => {
  const lab = new Lab({ servers: 5 });
  const refusals = countRefusals(lab);
  const commands = (count: number) => Array.from({ length: count }, () => lab.command());
  lab.checkOneLeader();
  lab.one(lab.command(), 5, true);

  // Submit 50 commands that cannot be committed, because the leader is in a minority with one other
  // server.
  const first = lab.checkOneLeader();
  lab.disconnect(first + 2, first + 3, first + 4);
  for (const command of commands(50)) lab.start(first, command);
  lab.sleep(500);
  lab.disconnect(first, first + 1);
  lab.connect(first + 2, first + 3, first + 4);
  for (const command of commands(50)) lab.one(command, 3, true);

  // Submit another 50 commands that cannot be committed, this time to the second leader.
  const second = lab.checkOneLeader();
  const other = (first + 2) % 5 === second ? (second + 1) % 5 : (first + 2) % 5;
  lab.disconnect(other);
  // The second leader has no majority, so nothing is committed.
  for (const at of lab.all)
    if (at !== second && at !== other && lab.isConnected(at)) lab.disconnect(at);
  for (const command of commands(50)) lab.start(second, command);
  lab.sleep(500);

  // Reconnect the servers that have the first 50 entries, along with one server from the second
  // majority, which must repair their logs.
  lab.disconnect(...lab.all);
  lab.connect(first, first + 1, other);
  for (const command of commands(50)) lab.one(command, 3, true);
  lab.connect(...lab.all);
  lab.one(lab.command(), 5, true);
  // There is one rejection per conflicting term. One per entry would add up to hundreds.
  expect(refusals()).toBeLessThan(30);
});

/** Starts counting rejected appends, and returns a function that reads the count. */
function countRefusals(lab: Lab): () => number {
  let refusals = 0;
  lab.tap.onSend = (kind, bytes) => {
    if (kind !== "append-response") return;
    const body = bytes.subarray(datagramLimits.headerBytes);
    const message = decodeMessage(kind, body, { from: nodeId(1), to: nodeId(2) });
    if (message?.kind === "append-response" && message.answer.kind === "rejected") refusals += 1;
  };
  return () => refusals;
}

test("Count3B: elections, commits and idle servers need few messages", () => {
  const lab = new Lab({ servers: 3, timing: courseTiming });
  const leader = lab.checkOneLeader();
  const traffic = lab.tap.takeCounts();
  // The course has no link probes. Their number does not depend on elections, and is checked below.
  const election = traffic.requests - traffic.of("link-probe");
  expect(election).toBeGreaterThanOrEqual(1);
  expect(election).toBeLessThanOrEqual(30);

  const commands = Array.from({ length: 12 }, () => lab.command());
  const started = commands.map((command) => lab.start(leader, command));
  for (const one of started) if (one !== "not-leader") lab.wait(one.index, 3);
  // The course allows (10 + 1 + 3) * 3 RPCs for eleven more commands.
  expect(lab.tap.takeCounts().requests).toBeLessThanOrEqual((10 + 1 + 3) * 3);

  lab.sleep(1000);
  lab.tap.takeCounts();
  lab.sleep(1000);
  const idle = lab.tap.takeCounts();
  expect(idle.requests).toBeLessThanOrEqual(3 * 20);
  // This is stricter than the course, because it counts requests and responses together. The
  // traffic consists of heartbeats, one store hash per follower, and one probe with its response in
  // each direction of each link.
  expect(idle.datagrams).toBeLessThanOrEqual(60);
  const beats = idle.of("heartbeat") + idle.of("heartbeat-response");
  expect(idle.of("store-hash")).toBeLessThanOrEqual(2);
  expect(idle.of("link-probe")).toBeLessThanOrEqual(12);
  expect(idle.datagrams).toBe(beats + idle.of("store-hash") + idle.of("link-probe"));
});

test("Count3B with the default timing: at most sixty requests in an idle second", () => {
  const lab = new Lab({ servers: 3 });
  lab.checkOneLeader();
  lab.sleep(1000);
  lab.tap.takeCounts();
  lab.sleep(1000);
  expect(lab.tap.takeCounts().requests).toBeLessThanOrEqual(60);
});
