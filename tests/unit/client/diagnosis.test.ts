/**
 * Tests the one-sentence diagnosis of a cluster, using synthetic node statuses. Each fault is
 * tested on its own, at its threshold, and together with all less serious faults.
 */
import { describe, expect, test } from "bun:test";
import { parseNodeStatus } from "../../../src/client/status/node-status.ts";
import { diagnoseCluster, formatSpaceAdvice } from "../../../src/diagnostics/diagnosis.ts";
import { failedChecks, formatFailedCheck } from "../../../src/diagnostics/health-checks.ts";
import { clusterSpace, formatUsage } from "../../../src/diagnostics/reports/cluster-space.ts";

/**
 * Returns the activity messages of a cluster of `size` nodes. Each fault is a function that
 * modifies the nodes, which are keyed by ID. Without any faults, node 1 is the leader.
 */
function messagesOf(size: number, ...faults) {
  const ids = Array.from({ length: size }, (_, at) => at + 1);
  const nodes = Object.fromEntries(
    ids.map((id) => {
      const links = ids.map((from) => [from, { from, silentMs: 0, probes: 100, lostProbes: 0 }]);
      const fields = { role: id === 1 ? "leader" : "follower", leader: 1, term: 2, level: 10 };
      const log = { commit: 5000, applied: 5000, members: `(voters ${ids.join(" ")})` };
      const activity = { uptimeMs: 9000, syncMs: 1, links: Object.fromEntries(links) };
      return [id, { fields: { ...fields, ...log }, ...activity, error: null }];
    }),
  );
  for (const fault of faults) fault(nodes);
  return ids.map((id) => {
    const { fields, uptimeMs, syncMs, links, error } = nodes[id];
    const texts = Object.entries(fields).map(([name, value]) => `(${name} ${value})`);
    const activity = {
      status: `(node ${id} (log (last 5000)) ${texts.join(" ")})`,
      ...{ startedAt: 70_000, now: 70_000 + uptimeMs },
      durations: { sync: { counts: [4, 6], sumMs: 10 * syncMs } },
      links: Object.values(links).filter(({ from }) => from !== id),
    };
    return { node: id, error, activity: error === null ? activity : null };
  });
}

const set = (id: number, values: object) => (nodes) => Object.assign(nodes[id], values);
const says = (id: number, fields: object) => (nodes) => Object.assign(nodes[id].fields, fields);
const allSay = (fields: object) => (nodes) =>
  Object.keys(nodes).map((id) => says(id, fields)(nodes));
const link = (from: number, to: number, values: object) => (nodes) =>
  Object.assign(nodes[to].links[from], values);
const cut = (from: number, to: number, silentMs = 2501) => link(from, to, { silentMs });
const apart = (some: number[], others: number[]) => (nodes) =>
  some.map((one) => others.map((other) => [cut(one, other)(nodes), cut(other, one)(nodes)]));
const down = (id: number, error = "stopped") => set(id, { error });
const leaderless = allSay({ role: "follower", leader: "none" });
const room = (name: string, [memory, disk]: number[]) =>
  `(${name} (memory ${memory}) (disk ${disk}))`;
const space = (used: number, capacity: number[], quota?: number[]) => ({
  space: `(used ${used}) ${room("capacity", capacity)} ${quota ? room("quota", quota) : ""}`,
});

describe("diagnosis of a cluster with a leader", () => {
  /** Faults and their descriptions, ordered from most to least serious. */
  const faults = [
    [down(5), "node 5 does not respond (stopped)"],
    [says(4, { role: "repairing" }), "node 4 is repairing its journal"],
    [
      says(4, { "rejected-by": "2" }),
      "node 4 cannot vote, because node 2 knows it by a different data folder",
    ],
    [apart([3], [1, 2, 4, 5]), "node 3 cannot reach any other node"],
    [apart([1], [2, 3]), "nodes 2 and 3 cannot reach it"],
    [cut(4, 5), "node 5 receives nothing from node 4"],
    [says(2, { leader: 3 }), "node 2 is not following it"],
    [
      says(3, { disk: "stalled" }),
      "node 3 is not ready (disk: a write to the journal does not complete)",
    ],
    [
      allSay(space(800, [1000, 1000], [1000, 1000])),
      "the store uses 800 bytes of its quota of 1000 bytes (80 %)",
    ],
    [says(5, { commit: 3999, applied: 3999 }), "node 5 is 1001 log entries behind"],
    [set(2, { syncMs: 20 }), "the disk of node 2 is slow: a sync takes 20 ms"],
    [link(3, 2, { lostProbes: 11 }), "11 % of the recent messages from node 3 to node 2 were lost"],
  ];

  test.each(faults.map(([, text], at) => [text, at]))(
    "reports that %s, even if there are also less serious faults",
    (problem, at) => {
      const expected = { state: "degraded", text: `Node 1 is the leader, but ${problem}.` };
      for (const end of [at + 1, faults.length]) {
        const present = faults.slice(at, end).map(([fault]) => fault);
        expect(diagnoseCluster(messagesOf(5, ...present))).toEqual(expected);
      }
    },
  );

  const well = "and nodes 2 and 3 follow";
  const notReady = (text: string) => `but node 2 is not ready (${text})`;
  test.each([
    [2, [], "and node 2 follows"],
    [11, [], "and nodes 2, 3, 4, 5, 6, 7, 8, 9, 10 and 11 follow"],
    [4, [allSay({ members: "(voters 1 2) (learners 3)" }), down(4)], well],
    [
      5,
      [down(2), down(3), down(4, "silent")],
      "but nodes 2, 3 and 4 do not respond (stopped; silent)",
    ],
    [
      3,
      [says(3, { "rejected-by": "2 1" })],
      "but node 3 cannot vote, because nodes 1 and 2 know it by a different data folder",
    ],
    [
      3,
      [says(3, { "unconfirmed-by": "2" })],
      "but node 3 does not count toward the quorum: it is waiting for node 2 to confirm its identity",
    ],
    [
      3,
      [says(1, { "silent-followers": "3" })],
      "but node 3 does not count toward the quorum: the leader is receiving no responses from it",
    ],
    [3, [cut(2, 3, 2500)], well],
    [3, [cut(2, 3), set(2, { uptimeMs: 2500 })], well],
    [3, [cut(2, 3, null), set(3, { uptimeMs: 2500 })], well],
    [3, [cut(2, 3, null)], "but node 3 receives nothing from node 2"],
    [2, [apart([1], [2])], "but nodes 1 and 2 cannot reach each other"],
    [
      3,
      [apart([1], [3]), cut(2, 3)],
      "but nodes 1 and 3 cannot reach each other, and node 3 receives nothing from node 2",
    ],
    [
      3,
      [cut(1, 2), cut(1, 3)],
      "but node 2 receives nothing from node 1, and node 3 receives nothing from node 1",
    ],
    [
      3,
      [cut(2, 1), cut(3, 1), cut(3, 2)],
      "but node 1 receives nothing from node 2, and node 1 receives nothing from node 3, and others",
    ],
    [3, [says(2, { applied: 4000 })], well],
    [3, [says(2, { applied: 3999 })], notReady("applied: 1001 committed entries are not applied")],
    [3, [says(2, { "loading-snapshot": "" })], notReady("applied: it is loading a snapshot")],
    [3, [says(2, { "catching-up": "" })], notReady("applied: it is catching up with the leader")],
    [3, [says(2, { "gateway-problems": '"a" "b"' })], notReady("gateways: a; b")],
    [3, [allSay(space(799, [1000, 1000]))], well],
    [3, [set(3, { syncMs: 19.9 })], well],
    [3, [set(1, { syncMs: 49 }), set(2, { syncMs: 10 }), set(3, { syncMs: 11 })], well],
    [
      3,
      [set(1, { syncMs: 11 }), set(2, { syncMs: 10 }), set(3, { syncMs: 50.4 })],
      "but the disk of node 3 is slow: a sync takes 50 ms",
    ],
    [
      3,
      [set(1, { syncMs: 9 }), set(2, { syncMs: 100 }), set(3, { syncMs: 30 })],
      "but the disk of node 2 is slow: a sync takes 100 ms",
    ],
    [1, [set(1, { syncMs: 20 })], "but the disk of node 1 is slow: a sync takes 20 ms"],
    [3, [link(1, 2, { lostProbes: 10 }), link(1, 3, { probes: 9, lostProbes: 9 })], well],
    [
      3,
      [link(1, 2, { lostProbes: 20 }), link(1, 3, { probes: 10, lostProbes: 3 })],
      "but 30 % of the recent messages from node 1 to node 3 were lost",
    ],
  ])("describes the state in case %#, a cluster of %d nodes", (size, present, text) => {
    expect(diagnoseCluster(messagesOf(size, ...present))).toEqual({
      state: text.startsWith("and") ? "well" : "degraded",
      text: `Node 1 is the leader, ${text}.`,
    });
  });

  test("reports a removed node that is still running, but only if no member has a fault", () => {
    const removed = [allSay({ members: "(voters 1 3)" }), says(2, { removed: "", leader: "none" })];
    const advice = "node 2 was removed from the cluster and can be stopped";
    expect(diagnoseCluster(messagesOf(3, ...removed))).toEqual({
      state: "degraded",
      text: `Node 1 is the leader, but ${advice}.`,
    });
    const messages = messagesOf(3, ...removed, down(3));
    expect(diagnoseCluster(messages).text).toEndWith("node 3 does not respond (stopped).");
    expect(failedChecks(messages).map(formatFailedCheck)).toEqual([advice]);
  });

  test("measures disk speed only from the syncs since the previous messages", () => {
    const now = messagesOf(2, set(2, { syncMs: 100 }));
    const since = (sync: object) => {
      const earlier = [
        { node: 1, activity: null },
        { node: 2, activity: { durations: { sync } } },
      ];
      return diagnoseCluster(now, earlier).text;
    };
    expect(since({ counts: [4, 4], sumMs: 100 })).toEndWith("a sync takes 450 ms.");
    expect(since({ counts: [4, 4], sumMs: 998 })).toEndWith("follows.");
    expect(since({ counts: [4, 6], sumMs: 0 })).toEndWith("follows.");
  });
});

const electing = "are electing one, which usually takes a second or two";
test.each([
  [1, [down(1, "is replaying its log")], "No node responds: node 1 is replaying its log"],
  [2, [down(1), down(2, "silent")], "No node responds: stopped; silent"],
  [1, [allSay({ members: "" })], "No leader: the nodes are waiting to be added to a cluster"],
  [
    4,
    [down(1), down(2)],
    "No leader: nodes 1 and 2 do not respond (stopped), and a majority is 3 of 4 voters",
  ],
  [
    3,
    [says(2, { commit: 5001, members: "(voters 2 7)" }), down(3)],
    "No leader: node 7 does not respond, and a majority is 2 of 2 voters",
  ],
  [3, [down(1), says(2, { role: "repairing" })], "No leader: node 2 is repairing its journal"],
  [
    3,
    [says(1, { role: "repairing" }), says(2, { role: "repairing" })],
    "No leader: nodes 1 and 2 are repairing their journals",
  ],
  [
    3,
    [says(2, { "rejected-by": "1", "unconfirmed-by": "1" })],
    "No leader: node 2 cannot vote, because node 1 knows it by a different data folder",
  ],
  [
    3,
    [says(2, { "unconfirmed-by": "3" })],
    "No leader yet: all nodes must be running the first time a cluster starts, and node 2 is waiting for node 3",
  ],
  [2, [cut(1, 2)], "No leader: no node can reach a majority; node 2 receives nothing from node 1"],
  [
    3,
    [apart([1], [2, 3]), says(1, { role: "repairing" })],
    `No leader at the moment: the nodes ${electing}`,
  ],
  [3, [down(1)], `No leader at the moment: node 1 does not respond, and the others ${electing}`],
  [3, [says(1, { role: "leader", term: 1 })], `No leader at the moment: the nodes ${electing}`],
])("explains why there is no leader in case %#, a cluster of %d nodes", (size, faults, text) => {
  expect(diagnoseCluster(messagesOf(size, leaderless, ...faults))).toEqual({
    state: "broken",
    text: `${text}.`,
  });
});

describe("a leader that does not respond to the observer", () => {
  const silent = (id: number) => down(id, "silent for 500 ms");
  const textOf = (...faults) => diagnoseCluster(messagesOf(3, ...faults)).text;

  test("may still be the leader if it is merely silent", () => {
    expect(diagnoseCluster(messagesOf(3, silent(1)))).toEqual({
      state: "degraded",
      text: "Node 1 does not respond (silent for 500 ms), but nodes 2 and 3 follow it: perhaps only this machine cannot reach the leader.",
    });
    expect(textOf(silent(1), silent(2))).toContain("but node 3 follows it");
    expect(textOf(leaderless, silent(1), silent(2))).toStartWith("No leader found: nodes 1 and 2");
    const inNewTerm = says(3, { term: 3, leader: "none" });
    expect(textOf(silent(1), inNewTerm)).toStartWith("No leader at the moment");
  });

  test("is considered down if its port refuses connections, unless other nodes have heard from it since", () => {
    const aSecondAgo = [set(2, { uptimeMs: 8000 }), set(3, { uptimeMs: 8000 })];
    const after = (silentMs: number, ...before) =>
      diagnoseCluster(
        messagesOf(3, down(1), cut(1, 2, silentMs), cut(1, 3, 1500)),
        messagesOf(3, ...aSecondAgo, ...before),
      ).text;
    expect(after(999, down(1))).toStartWith("Node 1 does not respond (connection refused), but");
    expect(after(1000, down(1))).toStartWith("No leader at the moment");
    expect(after(999)).toStartWith("No leader at the moment");
  });
});

test("failed checks are listed only for nodes that respond", () => {
  const faults = [
    down(1),
    says(2, { role: "repairing", leader: "none" }),
    says(3, { "rejected-by": 1 }),
  ];
  expect(failedChecks(messagesOf(4, ...faults))).toEqual([
    { node: 2, check: "journal", problem: "it is being repaired" },
    { node: 2, check: "leader", problem: "no leader is known" },
    { node: 3, check: "journal", problem: "other nodes know another data folder of this node" },
  ]);
});

const refusing =
  "Once the quota is reached, writes that grow the store are rejected: delete keys, or";
const accepting = "No writes are rejected until you run `cluster upgrade`: delete keys, or";
test.each([
  [
    [
      [500, 500],
      [501, 501],
      [500, 500],
    ],
    [500, 500],
    "its quota of 500 bytes (19 %)",
    `${refusing} raise --memory-max on nodes 1 and 3 (\`memoryBytes\` if embedded).`,
  ],
  [
    [
      [900, 551],
      [900, 550],
      [900, 500],
    ],
    [900, 500],
    "its quota of 500 bytes (19 %)",
    `${refusing} free disk space on nodes 2 and 3.`,
  ],
  [
    [[900, 900]],
    [0, 0],
    "its quota of 0 bytes",
    `${refusing} raise --memory-max on a node that does not respond (\`memoryBytes\` if embedded).`,
  ],
  [
    [
      [900, 900],
      [300, 300],
      [600, 600],
      [9, 9],
    ],
    undefined,
    "at most 300 bytes (33 %)",
    `${accepting} raise --memory-max on node 2 (\`memoryBytes\` if embedded).`,
  ],
])(
  "describes the usage and suggests a remedy for capacities %j and quota %j",
  (capacities, quota, usage, advice) => {
    const faults = capacities.map((capacity, at) => says(at + 1, space(99 - at, capacity, quota)));
    const members = allSay({ members: "(voters 1 5) (outgoing 2) (learners 3)" });
    const statuses = messagesOf(5, members, ...faults).map(({ activity }) =>
      parseNodeStatus(activity.status),
    );
    const found = clusterSpace(statuses);
    expect([formatUsage(found), formatSpaceAdvice(found)]).toEqual([
      `99 bytes of ${usage}`,
      advice,
    ]);
    expect(clusterSpace(statuses.slice(4))).toBeNull();
  },
);

test.each([
  [
    [100, 100, 20],
    "node 1 needs about 100 ms to commit a write, because it or its link is slow; run `rusty-boat cluster transfer 2`",
  ],
  [[100, 99, 1], "node 2 is 4000 log entries behind"],
  [[300, 300, 61], "node 2 is 4000 log entries behind"],
])(
  "with round trips of %j ms, a follower's lag is explained as: %s",
  ([two, three, between], text) => {
    const messages = messagesOf(
      3,
      says(2, { commit: 1000, applied: 1000 }),
      link(1, 2, { roundTripMs: two }),
      link(1, 3, { roundTripMs: three }),
      link(3, 2, { roundTripMs: between }),
    );
    expect(diagnoseCluster(messages)).toEqual({
      state: "degraded",
      text: `Node 1 is the leader, but ${text}.`,
    });
  },
);

test("a cut-off member with another store is blamed on its folder only if the leader drops its messages", () => {
  const stores = [
    allSay({ identity: '(id "00000000000b") (parent "00000000000a") (unnamed-until 0)' }),
    says(3, { identity: '(id "00000000000a") (unnamed-until 1)', leader: "none" }),
  ];
  const drops = says(1, { counters: "(dropped-wrong-incarnation 4)" });
  const diagnose = (...faults) => diagnoseCluster(messagesOf(3, apart([3], [1, 2]), ...faults));
  expect(diagnose(...stores, drops)).toEqual({
    state: "degraded",
    text: expect.stringContaining("node 3 is ignored, because its data folder holds another store"),
  });
  for (const faults of [stores, [stores[0], drops]])
    expect(diagnose(...faults).text).toContain("node 3 cannot reach any other node");
});
