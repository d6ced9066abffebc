/**
 * Tests how a client parses a node's status, including every field, missing fields and unrelated
 * text. Also tests how the statuses of several nodes are combined.
 */

import { expect, test } from "bun:test";
import {
  mostUpToDate,
  parseNodeStatus,
  parseStoreStatus,
} from "../../../src/client/status/node-status.ts";
import {
  combineStatuses,
  toNodeStatusReport,
  unaskedMembers,
} from "../../../src/diagnostics/reports/cluster-status.ts";
import { shortStatus } from "../../../src/protocol/status.ts";

const needed = ["(role leader)", "(term 3)", "(commit 40)", "(log (last 42))"];
const textWith = (...fields: string[]) => `(node 2 ${[...needed, ...fields].join(" ")})`;
const noMembers = { voters: [], outgoing: [], learners: [], isChanging: false };
const unreported = { unheard: [], isLevelSettled: false, awaitsRestore: false, identity: null };
const at = (id: number | null, port: number) => ({ id, address: { host: "db", port } });

test("the short status survives a round trip through formatting and parsing", () => {
  const addresses = [{ id: 3, address: "db:3" }];
  for (const slowdown of [null, { cause: "snapshot", node: 2 }]) {
    for (const release of [null, "1.2.3"]) {
      const status = {
        id: 2,
        addresses,
        release,
        supportedLevel: 5,
        level: 1,
        slowdown,
        ...(release !== null && { replyBytesMax: 1 << 21 }),
      };
      expect(shortStatus.parse(shortStatus.format(status))).toEqual({ ...unreported, ...status });
    }
  }
});

test.each([
  "(level)",
  "(level 0)",
  "(level two)",
  '(supported-level "2")',
  "(supported-level 2 3)",
])("a status with %s is rejected instead of being treated as level 1", (field) => {
  expect(parseStoreStatus(textWith(field))).toBeNull();
  expect(parseNodeStatus(textWith(field))).toBeNull();
});

test("a status with only the required fields gets the defaults", () => {
  expect(parseNodeStatus(textWith())).toMatchObject({
    ...{ id: 2, role: "leader", term: 3, commit: 40, applied: 40, last: 42, leader: null },
    ...{ revision: null, contentHash: null, snapshot: 0, snapshotBytes: 0, members: noMembers },
    ...{ addresses: [], secrets: [], unconfirmedBy: [], rejectedBy: [], gatewayProblems: [] },
    ...{ isDiskStalled: false, isLoading: false, isCatchingUp: false, space: null, backup: null },
    ...{ release: null, level: 1, supportedLevel: 1 },
  });
});

const firstSnapshot = { last: { index: 1, term: 1 }, bytes: 0 };
const room = { memoryBytes: 8, diskBytes: 7 };
const capacity = "(capacity (memory 8) (disk 7))";
test.each([
  ["(applied 39)", { applied: 39 }],
  ["(leader 5)", { leader: 5 }],
  [
    '(store (revision 9) (hash "0f"))',
    {
      revision: 9,
      contentHash: "0f",
      store: { revision: 9, hash: "0f", keys: 0, sessions: 0, leases: 0 },
    },
  ],
  [
    "(snapshot (last 30 2) (bytes 99))",
    {
      snapshot: 30,
      snapshotBytes: 99,
      currentSnapshot: { last: { index: 30, term: 2 }, bytes: 99 },
    },
  ],
  [
    "(members (voters 1 x 2) (outgoing 3) (learners 4))",
    {
      members: { voters: [1, 2], outgoing: [3], learners: [4], isChanging: false },
      configuration: { voters: [1, 2], outgoing: [3], learners: [4], former: [] },
    },
  ],
  ["(changing)", { members: { ...noMembers, isChanging: true }, changing: { index: 0 } }],
  [
    '(addresses (1 "db:1") (0 "db:2") (x "db:3") (4 "?") (5 db) (6) () (12 "db:7"))',
    { addresses: [at(1, 1), at(12, 7)] },
  ],
  ["(addresses 7)", {}],
  [
    '(client-urls (1 "a" 7 "b") (2) (x "c") () 3)',
    {
      clientUrls: new Map([
        [1, ["a", "b"]],
        [2, []],
      ]),
    },
  ],
  ['(secrets "a" 1 "b")', { secrets: ["a", "b"] }],
  [
    "(followers (1 (match 7)) (3) (x (match 1)) () 4)",
    { matches: new Map([[1, 7]]), followers: [{ id: 1, match: 7 }] },
  ],
  ["(disk stalled)", { isDiskStalled: true, disk: "stalled" }],
  ["(disk fine)", {}],
  ["(slows-writes snapshot 3)", { slowdown: { cause: "snapshot", node: 3 } }],
  ["(slows-writes weather 3)", {}],
  ["(slows-writes snapshot x)", {}],
  ['(gateway-problems "(level 9)")', { gatewayProblems: ["(level 9)"] }],
  [
    "(loading-snapshot (last 1 1))",
    { isLoading: true, loadingSnapshot: { ...firstSnapshot, loadedBytes: 0 } },
  ],
  [
    "(receiving-snapshot (last 1 1))",
    { isCatchingUp: true, receivingSnapshot: { ...firstSnapshot, receivedBytes: 0 } },
  ],
  ["(catching-up)", { isCatchingUp: true }],
  ["(unconfirmed-by 1 3)", { unconfirmedBy: [1, 3] }],
  [
    "(lost-commits (12 (leader 3) (commit 57)))",
    { lostCommits: [{ node: 12, leader: 3, commit: 57 }] },
  ],
  ["(lost-commits 1 (2 (leader 3)) (2 (commit 5)))", {}],
  ["(rejected-by 3)", { rejectedBy: [3] }],
  ['(gateway-problems "a")', { gatewayProblems: ["a"] }],
  ["(level\n  12)", { level: 12 }],
  ["(supported-level\n  13)", { supportedLevel: 13, release: null }],
  ['(supported-level 2) (release "1.2.3")', { supportedLevel: 2, release: "1.2.3" }],
  [`(space (used 5) ${capacity})`, { space: { usedBytes: 5, quota: null, capacity: room } }],
  [
    `(space (used 5) (quota (memory 4) (disk 3)) ${capacity})`,
    { space: { usedBytes: 5, quota: { memoryBytes: 4, diskBytes: 3 }, capacity: room } },
  ],
  [`(space ${capacity})`, {}],
  ["(space (used 5) (capacity (memory 8)))", {}],
  ["(space (used 5) (capacity (disk 7)))", {}],
  ["(backup (revision 6) (age-ms 70))", { backup: { revision: 6, ageMs: 70 } }],
  ["(backup (revision 6))", {}],
  ["(backup (age-ms 70))", {}],
])(
  "the field %j affects only its own properties, in both the full and the short status",
  (field, changed) => {
    const text = textWith(field);
    const expected = { ...parseNodeStatus(textWith()), ...changed };
    expect(parseNodeStatus(text)).toEqual(expected);
    expect(expected).toMatchObject(parseStoreStatus(text));
  },
);

test("text that is not a valid status parses to null", () => {
  const others = [
    ...["", "7", "(", "(node)", `${textWith().slice(0, -1)} . x)`],
    ...["(peer 2", "(node 0", '(node "2"'].map((head) => textWith().replace("(node 2", head)),
    ...needed.map((field) => textWith().replace(field, "")),
  ];
  expect(others.filter((text) => parseNodeStatus(text) !== null)).toEqual([]);
});

const answered = { kind: "answered", text: textWith(), cluster: 0xab };
test.each([
  [undefined, 2, 0, "connection refused"],
  [{ kind: "refused" }, 2, 0, "connection refused"],
  [{ kind: "other-secret" }, 2, 0, "it has another secret"],
  [{ kind: "denied", reason: "revoked" }, 2, 0, "revoked"],
  [{ kind: "unresolved" }, 2, 0, "the host name has no address"],
  [{ kind: "silent", ms: 5 }, 2, 0, "silent for 5 ms"],
  [answered, 2, 1, expect.stringMatching(/^cluster 0*ab answers there$/)],
  [{ ...answered, text: "?" }, 2, 0, "the response is not a status"],
  [answered, 3, 0xab, "node2 answers there"],
  [answered, 2, 0xab, null],
  [answered, null, 0, null],
])(
  "builds a status report from the result %j when expecting node %p in cluster %p",
  (result, id, cluster, error) => {
    const target = { ...at(id, 1), pid: 9 };
    const found =
      error === null
        ? { id: 2, status: parseNodeStatus(textWith()), snapshot: textWith(), cluster: 0xab }
        : { status: null };
    if (result === answered && error !== null)
      found.other = { status: parseNodeStatus(textWith()), cluster: 0xab };
    expect(toNodeStatusReport(target, result, cluster)).toEqual({ ...target, ...found, error });
  },
);

/**
 * Builds statuses from strings of the form "ID TERM LEADER COMMIT". A node that names itself as
 * LEADER is the leader, and 0 means that it has no leader.
 */
const statusesOf = (members: object, ...nodes: string[]) =>
  nodes.map((text) => {
    const [id, term, leader, commit = 0] = text.split(" ").map(Number);
    const role = leader === id ? "leader" : "follower";
    return {
      id,
      term,
      leader: leader || null,
      commit,
      role,
      addresses: [],
      members: { ...noMembers, ...members },
    };
  });

const three = { voters: [1, 2, 3] };
test.each([
  [three, [], null, 0, "unknown"],
  [three, ["1 2 1"], 1, 2, "yes"],
  [three, ["1 2 1", "2 2 1", "3 2 1"], 1, 2, "yes"],
  [three, ["1 2 1", "2 3 0"], 1, 3, "yes"],
  [three, ["1 2 1", "2 3 1", "3 2 0"], 1, 3, "no"],
  [three, ["1 2 1 9", "2 3 2 1"], 2, 3, "yes"],
  [three, ["1 2 0", "7 2 0"], null, 2, "unknown"],
  [three, ["1 2 0", "2 2 0"], null, 2, "no"],
  [{ voters: [1, 2, 3, 4] }, ["1 2 1", "2 2 0", "3 2 0"], 1, 2, "yes"],
  [{ ...three, outgoing: [7] }, ["1 2 1", "7 2 0"], 1, 2, "no"],
  [{ voters: [1] }, ["1 2 1"], 1, 2, "yes"],
])(
  "derives the leader, term and quorum for the members %j from the statuses %j, in either order",
  (members, nodes, leader, term, quorum) => {
    const expected = { leader, term, quorum, members: leader && { ...noMembers, ...members } };
    for (const order of [nodes, nodes.toReversed()])
      expect(combineStatuses(statusesOf(members, ...order))).toEqual(expected);
  },
);

test("without a leader, the node with the highest commit index is trusted, and members that have not been tried yet are queried", () => {
  const statuses = statusesOf(three, "1 9 0 5", "2 1 0 7", "3 1 0 7", "4 1 0 6");
  expect(mostUpToDate(statuses).id).toBe(2);
  const addresses = [1, 2, 3, 4].map((id) => at(id, id));
  const reports = [
    { ...at(1, 91), status: { ...statuses[0], addresses } },
    { ...at(2, 92), status: null },
    { ...at(null, 3), status: null },
  ];
  expect(unaskedMembers(reports)).toEqual([2, 4].map((id) => ({ ...at(id, id), pid: null })));
  expect(unaskedMembers(reports.slice(1))).toEqual([]);
});
