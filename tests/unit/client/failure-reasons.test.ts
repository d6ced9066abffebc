/**
 * Tests how failed results and replies are classified: their error codes, whether the request may
 * have been applied, and the reason shown to users.
 */
import { expect, test } from "bun:test";
import { explainDenial } from "../../../src/client/denial.ts";
import {
  classifyReply,
  classifyResult,
  errorTable,
  explainInvalid,
} from "../../../src/client/failure.ts";
import { formatNodeReports, parseRequestId } from "../../../src/client/request.ts";
import { invalidOperationReasons } from "../../../src/operations/validation.ts";

const answered = (kind: string) => ({ kind: "answered", role: { kind, leader: 7 } });
const silent = (forMs: number) => ({ kind: "silent", forMs });
const [refused, notAsked] = [{ kind: "refused" }, { kind: "not-asked" }];
const nodesOf = (all: object[]) =>
  all.map((reachability, at) => ({
    id: at + 1,
    address: { host: "db", port: at + 1 },
    reachability,
  }));

test.each([
  [[refused], "0 of 1 node answered and 1 is needed (1 refused)"],
  [[answered("busy"), notAsked], "1 of 2 nodes answered (1 busy; 2 not asked)"],
  [[answered("leads"), notAsked, notAsked], "1 of 3 nodes answered (1 leads; 2, 3 not asked)"],
  [[answered("leads"), refused], "1 of 2 nodes answered and 2 are needed (1 leads; 2 refused)"],
  [[answered("alive"), notAsked], "1 of 2 nodes answered and 2 are needed (1 alive; 2 not asked)"],
  [
    [answered("alive"), answered("follows"), answered("alive")],
    "3 of 3 nodes answered (1, 3 alive; 2 follows 7)",
  ],
  [
    [silent(9), silent(999.4), silent(5)],
    "0 of 3 nodes answered and 2 are needed (1, 2, 3 silent for 999 ms)",
  ],
  [[silent(1000)], "0 of 1 node answered and 1 is needed (1 silent for 1 s)"],
  [[{ kind: "other-secret" }], "0 of 1 node answered and 1 is needed (1 has another secret)"],
])("formats the reachability report for the nodes %j", (nodes, text) => {
  expect(formatNodeReports(nodesOf(nodes))).toBe(text);
});

const denial = { kind: "expired", name: "app" };
const late = (stage: string, leader = null) => ({ kind: "no-answer", stage, leader });
const [leads, lost] = [answered("leads"), answered("knows-no-leader")];

/** The third column contains the library's error code, the CLI's error code and the exit code. */
test.each([
  [
    { kind: "level-too-low", level: 3 },
    [],
    "level-too-low level-too-low 4",
    "the request requires feature level 3, but the cluster is at a lower level",
  ],
  [{ kind: "denied", denial }, [], "not-permitted not-permitted 1", 'the key "app" has expired'],
  [
    { kind: "refused", refusal: "not-permitted" },
    [],
    "not-permitted not-permitted 1",
    "this client's key is read-only",
  ],
  [
    { kind: "refused", refusal: "odd" },
    [],
    "refused refused 4",
    "a node rejected the request (odd); client and node versions probably differ",
  ],
  [
    { kind: "invalid", problem: "key-empty" },
    [],
    "key-empty key-empty 2",
    invalidOperationReasons["key-empty"],
  ],
  [
    { kind: "unreachable" },
    [leads, notAsked],
    "unreachable no-cluster 3 timeout",
    "the timeout was too short to get a response (db:1, db:2 may be running)",
  ],
  [
    { kind: "unreachable" },
    [leads, refused],
    "unreachable no-cluster 3 timeout",
    "0 of 2 nodes answered and 2 are needed (1 not asked; 2 refused)",
  ],
  [
    { kind: "no-leader" },
    [lost, refused],
    "no-leader no-quorum 4 timeout",
    "1 of 2 nodes answered and 2 are needed (1 knows no leader; 2 refused)",
  ],
  [
    { kind: "no-leader" },
    [lost, lost, refused],
    "no-leader no-leader 4 timeout",
    "the nodes that answered do not know of a leader: 2 of 3 nodes answered (1, 2 know no leader; 3 refused)",
  ],
  [
    { kind: "no-leader" },
    [lost, answered("follows")],
    "no-leader no-leader 4 timeout",
    "no leader answered: 2 of 2 nodes answered (1 knows no leader; 2 follows 7)",
  ],
  [
    { kind: "no-leader" },
    [leads],
    "no-leader no-leader 4 timeout",
    "the request was not answered: 1 of 1 node answered (1 leads)",
  ],
  [
    { kind: "busy" },
    [leads],
    "busy busy 4 timeout",
    "the leader is overloaded: 1 of 1 node answered (1 leads)",
  ],
  [
    late("unsent"),
    [],
    "no-answer no-answer 4 timeout",
    "the cluster is responding, but the request timed out before it was sent",
  ],
  [
    late("sent", 2),
    [],
    "no-answer no-answer 4 timeout",
    "node 2 is the leader, but the request timed out before the response arrived",
  ],
])(
  "explains the rejection %j with the nodes %j and reports it as not applied",
  (reason, nodes, codes, text) => {
    const failure = classifyResult({ kind: "rejected", reason, nodes: nodesOf(nodes) });
    expect([codesOf(failure), failure.reason, failure.applied]).toEqual([codes, text, "no"]);
  },
);

const codesOf = ({ library, commandLine, exitCode, isTimeout }) =>
  `${library} ${commandLine} ${exitCode}${isTimeout ? " timeout" : ""}`;

const requestId = { session: 4, sequence: 5 };
const perhaps = "an earlier attempt may have been applied";
test.each([
  [{ reason: "deadline" }, "outcome-unknown 5 timeout", "1 of 1 node answered (1 leads)"],
  [{ reason: "deadline", denial }, "outcome-expired 5", `the key "app" has expired; ${perhaps}`],
  [
    { reason: "session-expired", requestId },
    "outcome-expired 5 timeout",
    `the session of request 4-5 does not exist, has expired, or belongs to a different store; ${perhaps}`,
  ],
  [
    { reason: "reply-deleted", requestId: null },
    "outcome-expired 5 timeout",
    expect.stringContaining("no longer has the reply to request ?,"),
  ],
])("explains the result %j and reports its outcome as unknown", (result, codes, text) => {
  const failure = classifyResult({ kind: "unknown", nodes: nodesOf([leads]), ...result });
  expect([codesOf(failure), failure.reason, failure.applied]).toEqual([
    `outcome-unknown ${codes}`,
    text,
    "unknown",
  ]);
});

test.each([
  [{ kind: "absent" }, "absent no-such-key", /^the key does not exist$/],
  [{ kind: "condition-failed", revision: 0 }, "condition-failed", /^the key does not exist$/],
  [{ kind: "condition-failed", revision: 7 }, "condition-failed", /has revision 7$/],
  [
    { kind: "not-incremented", reason: "not-an-integer" },
    "not-an-integer",
    /not a decimal integer/,
  ],
  [
    { kind: "not-incremented", reason: "out-of-range" },
    "out-of-range",
    /-9007199254740991 to 9007199254740991/,
  ],
  [
    { kind: "txn-refused", reason: "reply-too-large", operationIndex: 0 },
    "reply-too-large",
    /^operation 1: .* at most \d+ bytes/,
  ],
  [
    { kind: "txn-refused", reason: "no-such-lease", operationIndex: 1 },
    "no-such-lease",
    /^operation 2: the lease does not/,
  ],
  [
    { kind: "txn-refused", reason: "no-such-key", operationIndex: 2 },
    "no-such-key",
    /^operation 3: the key does not/,
  ],
  [
    { kind: "txn-refused", reason: "aborted", operationIndex: 3 },
    "aborted",
    /^operation 4: it aborts/,
  ],
  [
    { kind: "range-too-large" },
    "range-too-large too-many-keys",
    /^one request can delete at most \d+ keys .*, and the ranges/,
  ],
  [
    { kind: "revision-unavailable", revision: 7 },
    "revision-unavailable",
    /^revision 7 has been compacted/,
  ],
  [{ kind: "lease-exists", lease: 7 }, "lease-exists", /^lease 7 already exists/],
  [{ kind: "lease-unknown", lease: 7 }, "lease-unknown no-such-lease", /^lease 7 does not exist/],
  [{ kind: "lease-limit", of: "leases" }, "lease-limit", /limit of \d+ leases/],
  [{ kind: "lease-limit", of: "keys" }, "lease-limit", /^a cache entry cannot have a lease$/],
  [
    { kind: "store-full", resource: "memory", quotaBytes: 1 << 20 },
    "store-full",
    /1(\.0)? MiB, which is set by a node's memory limit/,
  ],
  [
    { kind: "store-full", resource: "disk", quotaBytes: 9 },
    "store-full",
    /9 bytes, which is set by a node's free disk space/,
  ],
  [{ kind: "done" }, "done cancelled", /cancelled before/],
  [{ kind: "found" }, "found", /"found" does not belong/],
])("the reply %j maps to an error code and an explanation", (reply, codes, pattern) => {
  const [library, commandLine = library] = codes.split(" ");
  const reason = expect.stringMatching(pattern);
  expect(classifyReply(reply)).toMatchObject({ library, commandLine, exitCode: 1, reason });
});

test("a limit error is specific to the operation and includes the actual size if it is known", () => {
  const tooLarge = (kind: string) => classifyReply({ kind: "range-too-large" }, { kind }).reason;
  expect(tooLarge("txn")).toMatch(
    /^the ranges of one transaction .*, and one delete-range can delete/,
  );
  expect(tooLarge("delete-range")).toMatch(/^one request can delete [^,]*$/);
  const [short, long] = [new Uint8Array(2), new Uint8Array(5)];
  for (const [problem, operation, size] of [
    ["key-too-long", { kind: "get", key: "abc" }, 3],
    ["key-too-long", { kind: "list" }, null],
    ["key-empty", { kind: "put", key: "", value: long }, null],
    ["value-too-long", { kind: "put", key: "k", value: long }, 5],
    ["value-too-long", { kind: "cas", expected: long, value: short }, 5],
    ["value-too-long", { kind: "cas", expected: short, value: long }, 5],
    ["value-too-long", { kind: "txn" }, null],
    ["value-too-long", undefined, null],
  ]) {
    const added = size === null ? "" : `; this one has ${size}`;
    expect(explainInvalid(problem, operation).reason).toBe(
      invalidOperationReasons[problem] + added,
    );
  }
});

test("every invalid-operation reason and every piece of advice is a distinct, well-formed message", () => {
  const texts = [
    ...Object.values(invalidOperationReasons),
    ...Object.values(errorTable).flatMap(({ advice }) => advice ?? []),
  ];
  expect(texts.filter((text) => !/^\S+ \S+ /.test(text) || /undefined|NaN/.test(text))).toEqual([]);
  expect(new Set(texts).size).toBe(texts.length);
});

const keys = (from: string, to: string) => ({ kind: "keys", right: "read", from, to });
const long = "k".repeat(200);
test.each([
  [
    { kind: "unknown", name: "" },
    "this client's key was revoked, or was not created by this cluster",
  ],
  [keys("a", "a\0"), 'read "a"'],
  [keys("a", "a"), 'read "a"'],
  [keys("", ""), "read all keys"],
  [keys("a/", "a0"), 'read the keys under "a/"'],
  [keys("a", "c"), 'read the keys from "a" to "c"'],
  [keys("a", ""), 'read the keys from "a" on'],
  [keys("~boat-cache/a/b/:\xfft", "~boat-cache/a/b/:\xfft\0"), 'read the tags of the cache "a/b"'],
  [
    keys("~boat-cache/posts/\xff00", "~boat-cache/posts0"),
    'read the kept messages of the channel "posts"',
  ],
  [keys(long, `${long}zz`), `read the keys from "${long}" to "${long}"…`],
  [
    { ...keys("a", "b"), kind: "child" },
    'this child of the key "app" is not valid: its parent is not allowed to read the keys under "a"',
  ],
  [
    { kind: "lease", lease: 7 },
    "use lease 7: that requires access to all of the lease's keys, and a lease without keys belongs to its creator",
  ],
  [{ kind: "session" }, "use this request id, which belongs to another key"],
  [
    { kind: "role", action: "compact", needs: "client" },
    'compact: that requires the role "client"',
  ],
])(
  "the message for denial %# explains what the client's key is not allowed to do",
  (denied, text) => {
    const explained = explainDenial({ name: "app", ...denied });
    expect(explained.replace(/^the key "app" is not allowed to /, "")).toBe(text);
  },
);

test("a request ID consists of two positive 48-bit numbers", () => {
  expect(parseRequestId("281474976710655-10")).toEqual({ session: 2 ** 48 - 1, sequence: 10 });
  const invalid = [
    "",
    "1",
    "0-1",
    "1-0",
    "01-1",
    "x1-1",
    "1-1x",
    "281474976710656-1",
    "1-281474976710656",
  ];
  expect(invalid.filter(parseRequestId)).toEqual([]);
});

const followsFirst = { kind: "answered", role: { kind: "follows", leader: 1 } };
const withoutLeader = (...all) =>
  classifyResult({ kind: "rejected", reason: { kind: "no-leader" }, nodes: nodesOf(all) });

test.each([
  [[silent(9), followsFirst, silent(9)], "no-quorum"],
  [[refused, followsFirst, notAsked], "no-quorum"],
  [[silent(9), followsFirst, followsFirst], "no-leader"],
  [[silent(9), followsFirst, answered("alive")], "no-leader"],
])("a leader that only its followers reach is named, and the code stays: %j", (all, code) => {
  const failure = withoutLeader(...all);
  expect(failure).toMatchObject({ library: "no-leader", commandLine: code, exitCode: 4 });
  expect(failure.reason).toStartWith("this client cannot reach the leader, node 1 at db:1 (");
  expect(failure.advice).toContain("UDP");
});

test.each([
  [[silent(9), followsFirst, answered("knows-no-leader")]],
  [[silent(9), followsFirst, answered("follows")]],
  [[silent(9), answered("alive"), silent(9)]],
  [[answered("alive"), followsFirst, silent(9)]],
  [[{ kind: "other-secret" }, followsFirst, silent(9)]],
])("the network is not blamed if the nodes disagree, or if the leader answers: %j", (all) => {
  expect(withoutLeader(...all).reason).not.toContain("cannot reach");
  expect(withoutLeader(...all).advice).toBeUndefined();
});

test.each([
  [silent(1999), false],
  [silent(2000), true],
  [refused, true],
])(
  "whether a leader that got the request and is %j counts as unreachable: %p",
  (leader, isBlamed) => {
    const nodes = nodesOf([leader, followsFirst, followsFirst]);
    for (const result of [
      { kind: "unknown", reason: "deadline", nodes },
      { kind: "rejected", reason: { kind: "busy" }, nodes },
    ])
      expect(classifyResult(result).reason.includes("cannot reach")).toBe(isBlamed);
  },
);

test("a briefly silent leader that still has a follower is not reported as a missing quorum", () => {
  const nodes = nodesOf([silent(300), followsFirst, notAsked]);
  expect(classifyResult({ kind: "unknown", reason: "deadline", nodes }).reason).toBe(
    "1 of 3 nodes answered (1 silent for 300 ms; 2 follows 1; 3 not asked)",
  );
});
