/** Tests how a joining node retries its requests and detects its promotion in its own log. */
import { afterEach, expect, test } from "bun:test";
import { logIndex, nodeId } from "../../../src/base/ids.ts";
import * as nodeClients from "../../../src/connection/node-client.ts";
import { discoverClusterId, isPromoted, updateMembership } from "../../../src/node/join.ts";
import { Membership } from "../../../src/raft/membership.ts";
import { restoreStubs, stub, stubTime } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

type Case = {
  readonly voters: readonly number[];
  readonly outgoing?: readonly number[];
  readonly learners?: readonly number[];
  readonly replaces?: number;
  /** The commit index. Defaults to 10, which is the index of the configuration entry. */
  readonly commit?: number;
};

const cases: readonly [claim: string, Case, expected: boolean][] = [
  [
    "counts as promoted once it is a voter in a committed configuration",
    { voters: [1, 2, 4] },
    true,
  ],
  [
    "does not count as promoted until that configuration is committed",
    { voters: [1, 2, 4], commit: 9 },
    false,
  ],
  ["does not count as promoted while it is a learner", { voters: [1, 2], learners: [4] }, false],
  ["does not count as promoted if it is not a member", { voters: [1, 2] }, false],
  [
    "counts as promoted once the replaced node is removed",
    { voters: [1, 2, 4], replaces: 3 },
    true,
  ],
  [
    "does not count as promoted while the replaced node is a voter",
    { voters: [1, 3, 4], replaces: 3 },
    false,
  ],
  [
    "does not count as promoted while the replaced node is an outgoing voter",
    { voters: [1, 2, 4], outgoing: [1, 2, 3], replaces: 3 },
    false,
  ],
  [
    "does not count as promoted while the replaced node is a learner",
    { voters: [1, 2, 4], learners: [3], replaces: 3 },
    false,
  ],
];

test.each(cases)("node 4 %s", (_, given, expected) => {
  const { voters, outgoing = [], learners = [], replaces, commit = 10 } = given;
  const configuration = {
    voters: voters.map(nodeId),
    outgoing: outgoing.map(nodeId),
    learners: learners.map(nodeId),
  };
  const membership = new Membership({ index: logIndex(10), configuration }, []);
  const replaced = replaces === undefined ? null : nodeId(replaces);
  const join = { addresses: [], as: "voter", replaces: replaced } as const;
  const state = { membership, commitIndex: logIndex(commit) };
  expect(isPromoted({ id: nodeId(4), join }, state)).toBe(expected);
});

const { signal } = new AbortController();

test("a new node keeps asking for the cluster ID until a member knows it", async () => {
  const time = stubTime();
  const results = [
    { kind: "refused" },
    { kind: "answered", cluster: 0 },
    { kind: "answered", cluster: 7 },
  ];
  stub(nodeClients, "queryStatus", async () => [results.shift()]);
  expect(await time.finish(discoverClusterId([], {}, signal))).toBe(7);
});

test("a join request is retried until it succeeds, and the reason is logged whenever it changes", async () => {
  const reasons = ["busy", "busy", null, "busy"];
  stub(nodeClients, "runAdminRequest", async () =>
    reasons.length > 0 ? { kind: "timed-out", reason: reasons.shift() } : { kind: "done" },
  );
  const statuses = [
    [],
    [],
    [
      {
        kind: "answered",
        cluster: 7,
        text: "(node 1 (role leader) (term 1) (commit 0) (log (last 0)))",
      },
    ],
  ];
  stub(nodeClients, "queryStatus", async () => statuses.shift() ?? []);
  const configuration = { voters: [], outgoing: [], learners: [] };
  const lines = [];
  const join = { addresses: [], as: "learner", replaces: null };
  await updateMembership({
    config: { id: 4, join, peers: new Map(), advertise: { host: "127.0.0.1", port: 1 } },
    identity: {},
    start: { isFirstStart: true, isLogEmpty: true },
    replica: { cluster: 7, state: { membership: { current: configuration } } },
    log: { info: (line) => lines.push(line.split(": ").at(-1)) },
    signal,
    onMember: () => lines.push("member"),
  });
  expect(lines.slice(1)).toEqual([
    "n4 is waiting for a member to respond",
    "busy",
    "no leader found",
    "busy",
    "member",
  ]);
});

test("a restarted member that finds no leader does not speak of a membership change", async () => {
  const results = [{ kind: "timed-out", reason: null }, { kind: "done" }];
  stub(nodeClients, "runAdminRequest", async () => results.shift());
  const current = { voters: [1, 2, 3], outgoing: [], learners: [] };
  const lines = [];
  await updateMembership({
    config: { id: 2, join: null, peers: new Map(), advertise: { host: "127.0.0.1", port: 1 } },
    identity: {},
    start: { isFirstStart: false, isLogEmpty: false },
    replica: { cluster: 7, state: { membership: { current } } },
    log: { info: (line) => lines.push(line) },
    signal,
    onMember: () => {},
  });
  expect(lines).toEqual(["n2 is waiting for the leader to confirm its address: no leader found"]);
});
