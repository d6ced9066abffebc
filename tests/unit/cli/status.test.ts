/**
 * Tests how `cluster status` combines the nodes' status reports and prints them, as described in
 * docs/reference/cluster.md.
 */
import { describe, expect, test } from "bun:test";
import { OperatorError } from "../../../src/base/error.ts";
import { nodeId } from "../../../src/base/ids.ts";
import { throwWithoutQuorum } from "../../../src/cli/commands/cluster/status-errors.ts";
import { noColors } from "../../../src/cli/output/output.ts";
import { statusResult } from "../../../src/cli/output/status-table.ts";
import { parseNodeStatus, parseStoreStatus } from "../../../src/client/status/node-status.ts";
import { queryCluster } from "../../../src/connection/node-client.ts";
import {
  clusterStatus,
  type StatusResult,
  toNodeStatusReport,
} from "../../../src/diagnostics/reports/cluster-status.ts";
import { latestLevel } from "../../../src/machine/feature-level.ts";
import { wellKnownKeys } from "../../../src/protocol/encryption.ts";
import { fullStatus } from "../../../src/protocol/status.ts";

const report = (id: number, rest: string): StatusResult => ({
  kind: "answered",
  cluster: 0xabc,
  text:
    `(node ${id} ${rest} (commit 42) (durable 45) (log (first 1) (last 45)) ` +
    '(members (voters 1 2 3)) (applied 41) (store (revision 38)) (release "0.1.0"))',
});
const leader = (id: number, term = 7) => report(id, `(role leader) (term ${term}) (leader ${id})`);
const follower = (id: number, leader: number | "none", term = 7) =>
  report(id, `(role follower) (term ${term}) (leader ${leader})`);
const refused: StatusResult = { kind: "refused" };
const silent: StatusResult = { kind: "silent", ms: 500 };

const cluster = (...answers: StatusResult[]) =>
  clusterStatus(
    answers.map((answer, index) => {
      const id = nodeId(index + 1);
      return toNodeStatusReport(
        { id, pid: 4711 + index, address: { host: "127.0.0.1", port: 7101 + index } },
        answer,
      );
    }),
  );
const result = (...answers: StatusResult[]) =>
  statusResult({ status: cluster(...answers), clusterId: 0xabc, colors: noColors });

describe("a node's status", () => {
  test("is parsed from its s-expression, which may contain unknown fields", () => {
    const text = `(node 3 (role follower) (term 2) (voted-for none) (leader 1) (commit 5) (applied 4)
      (log (first 1) (last 6)) (members (voters 1 2 3) (learners 4)) (counters (sent 9)) (new-thing))`;
    expect(parseNodeStatus(text)).toEqual({
      ...fullStatus.parse(text.replace("(new-thing)", "")),
      id: nodeId(3),
      role: "follower",
      term: 2,
      commit: 5,
      applied: 4,
      last: 6,
      revision: null,
      contentHash: null,
      identity: null,
      space: null,
      limits: [],
      backup: null,
      clientUrls: new Map(),
      snapshotBytes: 0,
      snapshot: 0,
      leader: 1,
      members: { voters: [1, 2, 3], outgoing: [], learners: [4], isChanging: false },
      addresses: [],
      secrets: [],
      clocks: [],
      clockJump: null,
      matches: new Map(),
      silentFollowers: [],
      isDiskStalled: false,
      isDiskFull: false,
      isLoading: false,
      isReplaying: false,
      isCatchingUp: false,
      gatewayProblems: [],
      unconfirmedBy: [],
      rejectedBy: [],
      initialMembers: [],
      bootstrapsAlone: false,
      lostCommits: [],
      release: null,
      level: 1,
      supportedLevel: 1,
    });
  });

  test("includes each follower's match index and the current membership change if the node is the leader", () => {
    const text = `(node 1 (role leader) (term 2) (commit 5) (log (first 1) (last 6))
      (members (voters 1 2 4) (outgoing 1 2 3)) (changing (index 6))
      (followers (2 (match 6) (next 7)) (4 (match 3) (next 4))))`;
    expect(parseNodeStatus(text)).toMatchObject({
      members: { voters: [1, 2, 4], outgoing: [1, 2, 3], learners: [], isChanging: true },
      matches: new Map([
        [2, 6],
        [4, 3],
      ]),
    });
  });

  test("contains the known addresses of the members", () => {
    const text = '(node 1 (role leader) (addresses (2 "10.0.0.2:7101") (3 none)))';
    const address = { host: "10.0.0.2", port: 7101 };
    expect(parseStoreStatus(text)?.addresses).toEqual([{ id: nodeId(2), address }]);
    expect(parseStoreStatus("(node 1 (members (voters 1)))")?.addresses).toEqual([]);
    expect(parseStoreStatus("(")).toBeNull();
  });

  test.each(["", "(", "(node)", "(node 0)", '(node 1 (role leader) (term "x"))', "(cat 1)", "7"])(
    "%p is invalid",
    (text) => {
      expect(parseNodeStatus(text)).toBeNull();
    },
  );
});

describe("a quorum", () => {
  test("exists if a majority follows the leader in its term", () => {
    expect(cluster(leader(1), follower(2, 1), refused)).toMatchObject({
      leader: nodeId(1),
      term: 7,
      quorum: "yes",
    });
  });

  test("is missing if a majority responds but does not follow the leader", () => {
    expect(cluster(leader(1), follower(2, 2, 8), follower(3, 2, 8)).quorum).toBe("no");
    expect(cluster(leader(1), follower(2, "none"), follower(3, "none")).quorum).toBe("no");
    expect(cluster(follower(1, "none"), follower(2, "none"), refused).quorum).toBe("no");
  });

  test("is not reported as missing merely because nodes did not respond", () => {
    // A leader without a quorum steps down.
    expect(cluster(leader(1), refused, silent).quorum).toBe("yes");
    expect(cluster(refused, follower(2, 1), silent).quorum).toBe("unknown");
  });

  test("needs a majority of both configurations while the voters are changing", () => {
    const joint = (id: number): StatusResult => ({
      ...{ kind: "answered", cluster: 0xabc },
      text: `(node ${id} (role leader) (term 7) (leader ${id}) (commit 4) (log (first 1) (last 5))
        (members (voters 1 4 5) (outgoing 1 2 3)) (changing (index 5)))`,
    });
    const [two, four] = [follower(2, 1), follower(4, 1)];
    expect(cluster(joint(1), two, refused, four).quorum).toBe("yes");
    const lost = (id: number) => follower(id, "none");
    expect(cluster(joint(1), lost(2), lost(3), four).quorum).toBe("no");
    expect(cluster(joint(1), two, refused, lost(4), lost(5)).quorum).toBe("no");
    expect(result(joint(1), two, refused, four).text()).toContain(
      "3 of 4 nodes reachable, changing the voters from 1 2 3 to 1 4 5\n",
    );
  });

  test("belongs to the leader with the higher term if two nodes claim to lead", () => {
    const status = cluster(leader(1, 7), leader(2, 8), follower(3, 2, 8));
    expect(status).toMatchObject({ leader: nodeId(2), term: 8, quorum: "yes" });
  });

  test("does not exist without a leader", () => {
    expect(cluster(follower(1, "none"), follower(2, "none"), silent).leader).toBeNull();
  });
});

test("the JSON has the documented fields", () => {
  expect(result(leader(1), follower(2, 1), refused).json()).toEqual({
    cluster: "000000000abc",
    leader: nodeId(1),
    term: 7,
    quorum: true,
    members: { voters: [1, 2, 3], outgoing: [], learners: [], changing: false },
    level: 1,
    possibleLevel: 1,
    heldBackBy: [1, 2, 3],
    space: null,
    limits: [],
    restore: null,
    quorumProblems: [],
    split: [],
    otherStore: null,
    lostCommits: [],
    nodes: [
      {
        id: nodeId(1),
        address: "127.0.0.1:7101",
        pid: 4711,
        reachable: true,
        role: "leader",
        member: "voter",
        term: 7,
        commit: 42,
        applied: 41,
        last: 45,
        revision: 38,
        snapshot: 0,
        secrets: [],
        release: "0.1.0",
        level: 1,
        supportedLevel: 1,
        error: null,
      },
      {
        id: nodeId(2),
        address: "127.0.0.1:7102",
        pid: 4712,
        reachable: true,
        role: "follower",
        member: "voter",
        term: 7,
        commit: 42,
        applied: 41,
        last: 45,
        revision: 38,
        snapshot: 0,
        secrets: [],
        release: "0.1.0",
        level: 1,
        supportedLevel: 1,
        error: null,
      },
      {
        id: nodeId(3),
        address: "127.0.0.1:7103",
        pid: 4713,
        reachable: false,
        role: null,
        member: "voter",
        term: null,
        commit: null,
        applied: null,
        last: null,
        revision: null,
        snapshot: null,
        secrets: null,
        release: null,
        level: null,
        supportedLevel: null,
        error: "connection refused",
      },
    ],
  });
});

describe("a voter that responds but does not count toward the quorum", () => {
  const following = (rest: string) => report(2, `(role follower) (term 7) (leader 1) ${rest}`);
  const deafLeader = report(1, "(role leader) (term 7) (leader 1) (silent-followers 2)");

  test.each([
    [
      "node 3 knows this id by a different data folder",
      leader(1),
      following("(unconfirmed-by 3) (rejected-by 3)"),
    ],
    ["it is waiting for node 3", leader(1), following("(unconfirmed-by 3)")],
    ["it is waiting for node 1", refused, report(2, "(role follower) (term 0) (unconfirmed-by 1)")],
    ["it is repairing", leader(1), report(2, "(role repairing) (term 7)")],
    ["it is replaying", leader(1), report(2, "(role replaying) (term 7)")],
    ["its disk is full", leader(1), following("(disk full)")],
    ["a write to its journal does not complete", leader(1), following("(disk stalled)")],
    ["it is not following the leader", leader(1), follower(2, "none")],
    ["the leader is receiving no responses from it", deafLeader, following("")],
  ])("is reported with the reason: %s", (reason, first, second) => {
    const { text, json } = result(first, second, follower(3, 1));
    expect(text()).toContain("nodes reachable, 1 not counting toward the quorum\n");
    expect(text()).toContain(`\nNode 2 does not count toward the quorum: ${reason}`);
    expect(json().quorumProblems).toEqual([{ node: 2, reason: expect.stringContaining(reason) }]);
  });

  test("is not confused with a node that is down, a non-voter, or a follower during an election", () => {
    const outsider = report(4, "(role follower) (term 7) (leader none)");
    for (const answers of [
      [deafLeader, refused, follower(3, 1), outsider],
      [follower(1, "none"), follower(2, "none"), follower(3, "none")],
    ])
      expect(result(...answers).json().quorumProblems).toEqual([]);
  });
});

test("committed writes that the leader lacks are reported once, with instructions for recovering them", () => {
  const lost = "(lost-commits (2 (leader 1) (commit 57)))";
  const { text, json } = result(
    report(1, `(role leader) (term 7) (leader 1) ${lost}`),
    report(2, `(role follower) (term 7) (leader none) ${lost}`),
    follower(3, 1),
  );
  expect(text()).toContain("\nAcknowledged writes are lost: node 2 has committed entries up to 57");
  expect(text()).toContain("`rusty-boat cluster recover --data saved --from 2 --out recovered`");
  expect(json().lostCommits).toEqual([{ node: 2, leader: 1, commit: 57 }]);
});

describe("the first line counts only current members", () => {
  const removed = report(4, "(role follower) (term 7) (leader none) (removed)");
  const advice = "\nNode 4 was removed from the cluster and can be stopped.";

  test.each([
    ["with a leader", leader(1), "3 of 3"],
    ["without a leader", refused, "2 of 3"],
  ])("%s, a removed node that is still running is mentioned separately", (_, first, count) => {
    const text = result(first, follower(2, 1), follower(3, 1), removed).text();
    expect(text).toContain(`, ${count} nodes reachable\n`);
    expect(text).toContain(advice);
  });

  test("a removed node that has been stopped is not counted as unreachable", () => {
    const text = result(leader(1), follower(2, 1), follower(3, 1), refused).text();
    expect(text).toContain(", 3 of 3 nodes reachable\n");
    expect(text).not.toContain(advice);
  });
});

test("the text output is a table", () => {
  expect(result(leader(1), follower(2, 1), silent).text()).toBe(
    `cluster 000000000abc: leader node1, term 7, quorum, 2 of 3 nodes reachable
node   address         pid   role      term  commit  applied  last  revision  release  level
node1  127.0.0.1:7101  4711  leader    7     42      41       45    38        0.1.0    1
node2  127.0.0.1:7102  4712  follower  7     42      41       45    38        0.1.0    1
node3  127.0.0.1:7103  4713  silent for 500 ms
The feature level is 1. Level ${latestLevel} is held back: nodes 1 and 2 run release 0.1.0; node 3 does not respond.`,
  );
});

test("the address of one node is enough to discover the others", async () => {
  const addresses = [1, 2, 3].map((id) => `(${id} "10.0.0.${id}:7101")`).join(" ");
  const asked: string[] = [];
  const target = { clusterId: 0xabc, keys: wellKnownKeys };
  const nodes = [{ id: null, pid: null, address: { host: "10.0.0.2", port: 7101 } }];
  const status = await queryCluster({ ...target, nodes }, 500, async (query) =>
    query.nodes.map(({ host }) => {
      asked.push(host);
      const id = Number(host.at(-1));
      if (id === 3) return refused;
      return report(
        id,
        `(role ${id === 1 ? "leader" : "follower"}) (term 7) (leader 1) (addresses ${addresses})`,
      );
    }),
  );
  expect(asked).toEqual(["10.0.0.2", "10.0.0.1", "10.0.0.3"]);
  expect(status).toMatchObject({ leader: 1, quorum: "yes" });
  expect(status.nodes.map(({ id, error }) => `${id} ${error}`)).toEqual([
    "1 null",
    "2 null",
    "3 connection refused",
  ]);
});

test("a node that does not respond at either of its two addresses is listed once", async () => {
  const nodes = [1, 2].map((id) => ({ id, pid: null, address: { host: `10.0.0.${id}`, port: 1 } }));
  const leads = report(1, '(role leader) (term 7) (leader 1) (addresses (2 "10.1.0.2:1"))');
  const status = await queryCluster(
    { clusterId: 0xabc, keys: wellKnownKeys, nodes },
    500,
    async (query) => query.nodes.map(({ host }) => (host === "10.0.0.1" ? leads : refused)),
  );
  expect(status.nodes.map(({ address }) => address.host)).toEqual(["10.0.0.1", "10.0.0.2"]);
});

test("if only the caller cannot reach the leader, the status names the leader and reports the quorum as unknown", () => {
  const { text, json } = result(silent, follower(2, 1), follower(3, 1));
  expect(text()).toContain("leader node1 does not respond, term 7, quorum unknown, 2 of 3");
  expect(json()).toMatchObject({ leader: null, quorum: null });
  const beforeOldLeader = cluster(leader(1), silent, follower(3, 2, 8));
  expect(beforeOldLeader).toMatchObject({ leader: null, quorum: "unknown" });
  expect(result(silent, follower(2, "none"), follower(3, "none")).json()).toMatchObject({
    quorum: false,
  });
});

test("a response from a node of another cluster is reported as an error", () => {
  const address = { host: "127.0.0.1", port: 7101 };
  const node = toNodeStatusReport({ id: nodeId(1), pid: null, address }, leader(1), 0xdef);
  expect(node).toMatchObject({ status: null, error: "cluster 000000000abc answers there" });
});

test("if no leader responds, the error says what is unknown and makes only harmless suggestions", () => {
  const target = { source: "--nodes", isLocalCluster: false };
  const check = (): void => throwWithoutQuorum(cluster(refused, follower(2, 1), silent), target);
  expect(check).toThrow(
    "cannot tell whether the cluster accepts writes: this client cannot reach the leader, node1 at 127.0.0.1:7101",
  );
  try {
    check();
  } catch (error) {
    const { reason, suggestions } = (error as OperatorError).details;
    expect(reason).toBe(
      "1 of 3 nodes responded; node1: connection refused; node3: silent for 500 ms",
    );
    expect(suggestions).toEqual([
      "an election takes about a second: run the command again",
      "if the other nodes are still following node1 by then, check the network between this machine and that node",
    ]);
  }
});

test.each([
  [refused, { command: "cluster up" }],
  [{ kind: "other-secret" }, "pass the cluster secret: --secret-file FILE"],
])(
  "if the node at the default address is %j, the first suggestion is %j",
  async (answer, first) => {
    const target = { source: "the default", isDefaultAddress: true };
    const check = async () => throwWithoutQuorum(cluster(answer), target);
    expect((await check().catch(({ details }) => details)).suggestions[0]).toEqual(first);
  },
);

test("if a majority is down, the advice is to start a node rather than to wait", async () => {
  const check = async () => throwWithoutQuorum(cluster(refused, follower(2, "none"), silent), {});
  const { suggestions } = await check().catch(({ details }) => details);
  expect(suggestions).toEqual([expect.stringMatching(/^start node1 or node3: a majority/)]);
});

test("if a cluster's first start is waiting for a member, the advice is to start that member", () => {
  const waiting = (id: number) =>
    report(id, "(role follower) (term 0) (leader none) (unconfirmed-by 3)");
  const adviceOf = (third: StatusResult) => {
    try {
      throwWithoutQuorum(cluster(waiting(1), waiting(2), third), {
        source: "--nodes",
        isLocalCluster: false,
      });
    } catch (error) {
      return (error as OperatorError).details.suggestions;
    }
  };
  expect(adviceOf(refused)).toEqual([
    "start node3: all members must be running the first time a cluster starts",
  ]);
  expect(adviceOf(follower(3, "none"))).toEqual([expect.stringContaining("an election")]);
});

test("a stopped node that was specified by address gets its ID from the other members", async () => {
  const addresses = '(addresses (1 "127.0.0.1:7101") (3 "127.0.0.1:7103"))';
  const answer = report(1, `(role leader) (term 7) (leader 1) ${addresses}`);
  const nodes = [7109, 7103, 7101].map((port) => ({
    id: null,
    pid: null,
    address: { host: "127.0.0.1", port },
  }));
  const status = await queryCluster(
    { nodes, clusterId: 0, keys: wellKnownKeys },
    500,
    async (query) => query.nodes.map(({ port }) => (port === 7101 ? answer : refused)),
  );
  expect(status.nodes.map(({ id, address }) => `${id} ${address.port}`)).toEqual([
    "1 7101",
    "3 7103",
    "null 7109",
  ]);
});

test("a response from an unexpected node is reported as an error", () => {
  const [first] = cluster(follower(2, 1)).nodes;
  expect(first).toMatchObject({ status: null, error: "node2 answers there" });
});

test("the exit code is 3 if no node responds, 4 without a quorum, and 0 otherwise", () => {
  const target = { source: "a test", isLocalCluster: false };
  const exitOf = (...answers: StatusResult[]): number => {
    try {
      throwWithoutQuorum(cluster(...answers), target);
      return 0;
    } catch (error) {
      return error instanceof OperatorError ? error.details.exitCode : -1;
    }
  };
  expect(exitOf(refused, silent, refused)).toBe(3);
  expect(exitOf(follower(1, "none"), silent, refused)).toBe(4);
  expect(exitOf(leader(1), follower(2, 1), refused)).toBe(0);
});

test("at 80 columns, values that all nodes share are moved below the table", () => {
  const lines = (columns: number, ...answers: StatusResult[]) =>
    statusResult({ status: cluster(...answers), clusterId: 0xabc, colors: noColors, columns })
      .text()
      .split("\n");
  const all = [leader(1), follower(2, 1), refused];
  expect(lines(80, ...all).slice(1, 6)).toEqual([
    "node   address         pid   role      term  commit  applied  last  revision",
    "node1  127.0.0.1:7101  4711  leader    7     42      41       45    38",
    "node2  127.0.0.1:7102  4712  follower  7     42      41       45    38",
    "node3  127.0.0.1:7103  4713  connection refused",
    "release 0.1.0, feature level 1",
  ]);
  expect(lines(92, ...all)[1]).toEndWith("revision  release  level");
  expect(
    lines(40, ...all)
      .slice(-9)
      .join("\n"),
  ).toContain("4713\n  connection refused");
  const newer = report(
    2,
    '(role follower) (term 7) (leader 1) (release "9.0.0") (supported-level 9)',
  );
  expect(lines(80, leader(1), newer).join("\n")).toContain("revision\n  release  level\n");
});

test("nodes that reject the credential are not reported as unreachable", async () => {
  const denied: StatusResult = { kind: "denied", reason: 'the key "app" has expired' };
  const nodes = [1, 2].map((id) => ({ id, pid: null, address: { host: "127.0.0.1", port: id } }));
  const detailsOf = (...answers: StatusResult[]) =>
    queryCluster({ nodes, clusterId: 0, keys: wellKnownKeys }, 1, async () => answers)
      .then((status) => throwWithoutQuorum(status, { source: "--nodes" }))
      .catch((error) => error.details);
  const refusal = { code: "not-permitted", exitCode: 1, reason: denied.reason };
  expect(await detailsOf(refused, denied)).toMatchObject(refusal);
  expect((await detailsOf(refused, silent)).code).toBe("no-cluster");
  expect((await detailsOf(follower(1, "none"), denied)).code).toBe("no-quorum");
});

test("without a configured cluster ID, the status shows the ID that the nodes agree on", () => {
  const shown = (...answers: StatusResult[]) =>
    statusResult({ status: cluster(...answers), clusterId: 0, colors: noColors });
  expect(shown(leader(1), follower(2, 1), refused).text()).toContain("cluster 000000000abc");
  expect(shown(leader(1), { ...follower(2, 1), cluster: 0xdef }).json().cluster).toBeNull();
  expect(shown(refused).json().cluster).toBeNull();
});
