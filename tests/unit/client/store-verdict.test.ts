/** Tests the verdicts in "Which store is the real one" (client.md), and how they are reported. */
import { describe, expect, test } from "bun:test";
import { throwWithoutQuorum } from "../../../src/cli/commands/cluster/status-errors.ts";
import { noColors } from "../../../src/cli/output/output.ts";
import { statusResult } from "../../../src/cli/output/status-table.ts";
import { parseNodeStatus } from "../../../src/client/status/node-status.ts";
import { chooseStore } from "../../../src/client/stores/store-choice.ts";
import { formatConflict } from "../../../src/client/stores/store-conflict.ts";
import { findStores } from "../../../src/client/stores/store-facts.ts";
import { judgeStores } from "../../../src/client/stores/store-verdict.ts";
import { queryCluster } from "../../../src/connection/node-client.ts";
import { diagnoseCluster, loneNodeLines } from "../../../src/diagnostics/diagnosis.ts";
import { wellKnownKeys } from "../../../src/protocol/encryption.ts";

const [oldId, newId] = ["100000000001", "100000000002"];
const at = (machine) => `10.0.0.${machine}:7101`;

/** Returns the answers of the store's running nodes. A node runs on the machine with its number. */
function answersOf(store) {
  const { id, cluster, voters, running = voters, leader = running[0], origin, beganAt } = store;
  const { former = [], history = former, parent, bytes, isReleased, machines = {} } = store;
  const listed = (ids) => ids.map((one) => `(${one} "${at(machines[one] ?? one)}")`).join(" ");
  const hasGrown = voters.length + former.length > 1;
  const records = `(cluster-id "00000000000${cluster}") (member-history ${listed(history)})
    ${beganAt === null ? "" : `(origin ${origin} ${beganAt})`}
    ${store.byOperator ? "(restored-by-operator)" : ""}`;
  return running.map((node) => ({
    machine: machines[node] ?? node,
    cluster,
    text: `(node ${node} (role ${node === leader ? "leader" : "follower"}) (term ${store.term ?? 4}) (commit 9)
      (leader ${leader ?? "none"}) (level 10) (log (last 9))
      (addresses ${listed(voters)}) (store (revision 9))
      (members (voters ${voters.join(" ")}) ${hasGrown ? "(member-info)" : ""} (former ${former.join(" ")}))
      (space (used ${bytes}) (capacity (memory 1000000) (disk 1000000000)))
      ${id === null ? "" : `(identity (id "${id}") ${parent ? `(parent "${parent}")` : ""} (unnamed-until ${origin === "founded" ? 1 : 0}))`}
      ${isReleased ? "" : records})`,
  }));
}

const older = { id: oldId, cluster: 1, origin: "founded", beganAt: 1000, bytes: 5000 };
const newer = { id: newId, cluster: 2, origin: "founded", beganAt: 2000, bytes: 100, voters: [1] };
const listing = { ...older, voters: [1, 2, 3], running: [2, 3] };
const replaced = { ...older, voters: [2, 3], former: [1] };
const leftover = { ...listing, running: [2], leader: null };
const recovered = { ...newer, origin: "recovered", parent: oldId };
const restored = { ...recovered, origin: "restored" };
const byOperator = { ...restored, byOperator: true };
const elsewhere = { machines: { 1: 7, 2: 8 } };

const reportsOf = (...stores) =>
  stores
    .flatMap(answersOf)
    .map(({ text, cluster }) => ({ status: parseNodeStatus(text), cluster }));

test.each([
  ["a founder at a member's address", listing, newer, "unrelated", null],
  ["members that are electing", { ...listing, leader: null }, newer, "unrelated", null],
  [
    "one member that follows a leader",
    { ...listing, running: [2], leader: 3 },
    newer,
    "unrelated",
    null,
  ],
  ["half of the members", { ...leftover, voters: [1, 2] }, newer, "single"],
  ["the same cluster ID", listing, { ...newer, cluster: 1 }, "split", null],
  [
    "the same, while the members are electing",
    { ...listing, leader: null },
    { ...newer, cluster: 1 },
    "unrelated",
    null,
  ],
  [
    "another store's successor that had the address first",
    replaced,
    { ...recovered, parent: "100000000009", beganAt: 1 },
    "unrelated",
    null,
  ],
  [
    "another store's successor with the same address as a running node",
    { ...older, voters: [1] },
    { ...recovered, parent: "100000000009" },
    "unrelated",
    null,
  ],
  [
    "a member that has not applied its log",
    listing,
    { ...listing, id: null, running: [1], leader: null },
    "single",
  ],
  [
    "a new leader that lags behind a restore",
    listing,
    { ...restored, cluster: 1, voters: [1, 2, 3], running: [1], leader: 2 },
    "single",
  ],
  [
    "two single nodes that both call themselves the same",
    { ...older, voters: [1] },
    newer,
    "unrelated",
    null,
  ],
  [
    "an unrelated node without a quorum",
    listing,
    { ...newer, voters: [7, 8], running: [7], leader: null },
    "single",
  ],
  ["a recovered node", listing, recovered, "superseded", "newer"],
  ["a recovered node elsewhere", listing, { ...recovered, ...elsewhere }, "superseded", "newer"],
  [
    "a node that was recovered twice",
    listing,
    { ...recovered, parent: "100000000009" },
    "superseded",
    "newer",
  ],
  [
    "a recovered cluster before its first election",
    listing,
    { ...newer, id: null, leader: null, voters: [1, 4] },
    "single",
  ],
  [
    "a recovered cluster with its parent's ID, before its first election",
    listing,
    { ...recovered, id: oldId, parent: undefined, leader: null, voters: [1, 4], running: [1] },
    "single",
  ],
  ["an automatic restore on the founder alone", listing, restored, "superseded", null],
  ["an operator's restore on the founder alone", listing, byOperator, "superseded", "newer"],
  ["the same, with the same cluster ID", listing, { ...byOperator, cluster: 1 }, "split", "newer"],
  ["an operator's restore on a former member's machine", replaced, byOperator, "superseded", null],
  ["an operator's restore elsewhere", listing, { ...byOperator, ...elsewhere }, "superseded", null],
  ["a restore on the founder, next to one old member", leftover, restored, "superseded", null],
  [
    "a restored cluster in a member's place",
    listing,
    { ...restored, voters: [1, 4] },
    "superseded",
    null,
  ],
  ["a restored copy", listing, { ...restored, ...elsewhere }, "superseded", null],
  ["a successor that 0.5.0 created", listing, { ...recovered, beganAt: null }, "superseded", null],
  [
    "followers that lag behind a restore",
    { ...listing, leader: 1 },
    { ...restored, cluster: 1, voters: [1, 2, 3], running: [1] },
    "single",
  ],
  [
    "a node that is joining",
    listing,
    { ...newer, cluster: 1, voters: [], running: [1], leader: null },
    "single",
  ],
])("the verdict on %s", (_, one, other, kind, real = undefined) => {
  for (const reports of [reportsOf(one, other), reportsOf(other, one)]) {
    const verdict = judgeStores(reports);
    const name =
      verdict.real && (verdict.real.id === Number.parseInt(oldId, 16) ? "older" : "newer");
    expect([verdict.kind, name]).toEqual([kind, real]);
    if (kind !== "single") expect(formatConflict(verdict)).not.toMatch(/overwrite|delete|replace/);
  }
});

test("nodes that do not report their cluster ID count as members of their store's cluster", () => {
  const mixed = [
    { ...listing, running: [2] },
    { ...listing, running: [3], leader: 2, isReleased: true },
  ];
  const reports = reportsOf(newer, ...mixed).map(({ status }) => ({ status }));
  expect(judgeStores(reports)).toMatchObject({
    earlier: { leader: 2, nodes: [{ id: 2 }, { id: 3 }] },
  });
});

test("a description says only what is known about the stores' ages and sizes", () => {
  const contradicted = [listing, { ...newer, voters: [1, 4], beganAt: 1 }];
  expect(formatConflict(judgeStores(reportsOf(...contradicted)))).toContain(`${newId} is older`);
  const reports = reportsOf(leftover, restored);
  reports[0].status.applied = 3;
  const text = formatConflict(judgeStores(reports));
  expect(text).toContain(`${oldId} shows its size only once it has a leader`);
  expect(text).toContain(`To keep store ${oldId}, stop node 1`);
});

test("without a leader, the member that has committed the most knows the members", () => {
  const reports = reportsOf({ ...replaced, leader: null }, byOperator);
  const [outdated] = reportsOf({ ...listing, running: [3], leader: null });
  reports[1] = { ...outdated, status: { ...outdated.status, commit: 2 } };
  expect(judgeStores(reports)).toMatchObject({ kind: "superseded", real: null });
});

test("a conflict that the observer's store loses comes before one that it wins", () => {
  const beaten = { ...older, id: "100000000009", cluster: 3, voters: [4], beganAt: 1 };
  const own = { ...listing, origin: "recovered", parent: beaten.id };
  const verdict = judgeStores(reportsOf(beaten, own, recovered), ({ cluster }) => cluster === 1);
  expect([verdict.earlier.cluster, verdict.real.cluster]).toEqual([1, 2]);
});

test("a conflict between two other stores does not concern the observer", () => {
  const own = { ...newer, id: "100000000003", cluster: 3, voters: [4] };
  const reports = reportsOf(listing, newer, own);
  expect(judgeStores(reports, ({ cluster }) => cluster === 3).kind).toBe("unrelated");
});

test("the advice to stop a live store includes the members that were not asked", () => {
  const adviceFor = (running) =>
    formatConflict(judgeStores(reportsOf({ ...listing, running, leader: 3 }, recovered)));
  expect(adviceFor([2])).toContain(`node 2 (${at(2)}) and the rest of that cluster`);
  expect(adviceFor([1, 2, 3])).not.toContain("the rest");
});

test("a successor of unknown origin is called neither restored nor recovered", () => {
  const text = formatConflict(judgeStores(reportsOf(listing, { ...restored, beganAt: null })));
  expect(text).toMatch(/was restored or recovered .* To keep .* to keep /);
});

test.each([
  ["has no store ID yet", { id: null }, {}, 1],
  ["has applied a restore", { id: newId, origin: "restored" }, {}, 1],
  [
    "has applied a restore, and rejects the other",
    { id: newId, origin: "restored" },
    { rejectedBy: [3] },
    2,
  ],
  ["is from another installation", { id: newId }, {}, 2],
])("two members without a leader do not hide each other if one %s", (_, changes, first, count) => {
  const reports = reportsOf(leftover, { ...leftover, running: [3], ...changes });
  Object.assign(reports[0].status, first);
  expect(findStores(reports)).toHaveLength(count);
});

describe("a client's choice", () => {
  /** Returns the choices of clients that have begun on each of the stores. */
  function choicesOf(described, { isNew = true, isGiven = true } = {}) {
    const stores = findStores(reportsOf(...described));
    return stores.map((own) => {
      const given = isGiven ? stores : [own];
      return chooseStore({ stores, given, own, cluster: own.cluster, isNew, reason: "doubt" });
    });
  }
  const clustersOf = (...args) => choicesOf(...args).map(({ store }) => store.cluster);
  const inPlace = { ...restored, voters: [1, 4] };
  const unknown = { ...restored, beganAt: null };
  const third = { ...newer, id: "100000000003", cluster: 3, voters: [4], beganAt: 1500 };

  const blank = { ...leftover, id: null, beganAt: null };

  const uncertain = [
    ["a founder in a member's place", [listing, newer], 1],
    ["an automatic restore on the founder alone", [listing, restored], 1],
    ["an operator's trial restore", [listing, { ...byOperator, ...elsewhere }], 1],
    ["a restore in a member's place", [listing, inPlace], 2],
    [
      "the same, under another node ID",
      [listing, { ...restored, voters: [4, 5], machines: { 5: 1 } }],
      2,
    ],
    ["a trial restore", [listing, { ...restored, ...elsewhere }], 1],
    ["a trial on a former member's machine", [replaced, inPlace], 1],
    ["a restore next to a minority", [leftover, { ...restored, ...elsewhere }], 2],
    ["a successor of unknown origin elsewhere", [listing, { ...unknown, ...elsewhere }], 1],
    ["a successor of unknown origin in a member's place", [listing, unknown], 2],
    ["an unrelated store", [listing, { ...newer, ...elsewhere }], 1],
    [
      "one follower of an unrelated store",
      [listing, { ...newer, voters: [7, 8], running: [7], leader: 8 }],
      1,
    ],
    [
      "unrelated stores of unknown age",
      [
        { ...listing, beganAt: null },
        { ...newer, ...elsewhere, beganAt: null },
      ],
      1,
    ],
  ];

  test.each([
    ...uncertain,
    ["an operator's restore in a member's place", [listing, byOperator], 2],
    [
      "a store without a quorum that has lost to a trial restore",
      [
        { ...replaced, voters: [2, 3, 4], running: [2, 3] },
        { ...third, voters: [1, 4], running: [4], leader: null },
        byOperator,
      ],
      1,
    ],
    ["three stores that each beat another", [listing, recovered, third], 2],
  ])("is the same for all new clients that see %s", (_, stores, cluster) => {
    for (const order of [stores, stores.toReversed()]) {
      expect(clustersOf(order)).toEqual(order.map(() => cluster));
      expect(clustersOf(order, { isGiven: false })).toEqual(order.map((store) => store.cluster));
      for (const { conflict } of choicesOf(order)) expect(conflict).toBeDefined();
    }
  });

  test.each(uncertain)("does not change for a running client that sees %s", (_, stores) => {
    expect(clustersOf(stores, { isNew: false })).toEqual([1, 2]);
  });

  test("involves no second store if the last founder has lost its disk", () => {
    const renewed = { ...listing, voters: [2, 4, 5], running: [4, 5], machines: { 4: 1, 5: 3 } };
    expect(judgeStores(reportsOf({ ...renewed, leader: 4 }, blank)).kind).toBe("single");
  });

  test("is not in doubt if an old member of a recovered cluster comes back empty", () => {
    expect(judgeStores(reportsOf(recovered, blank)).kind).toBe("superseded");
  });

  test("is the successor for a running client, even if its store wins against a third", () => {
    const stray = { ...third, cluster: 1, voters: [4, 5], running: [4], leader: null };
    for (const other of [third, stray])
      expect(clustersOf([{ ...listing, former: [4] }, recovered, other], { isNew: false })[0]).toBe(
        2,
      );
  });

  test("is a recovered store without a quorum only for new clients", () => {
    const stores = [listing, { ...recovered, voters: [1, 4], running: [1], leader: null }];
    expect(clustersOf(stores)).toEqual([2, 2]);
    expect(clustersOf(stores, { isNew: false })).toEqual([1, 2]);
  });

  test("does not change for a running client because of a conflict between two other stores", () => {
    expect(clustersOf([listing, recovered, third], { isNew: false })).toEqual([2, 2, 3]);
  });

  test("is not to wait if the worse store with the same cluster ID cannot accept writes", () => {
    const stores = [leftover, { ...byOperator, cluster: 1 }];
    expect(choicesOf(stores, { isNew: false }).map(({ action }) => action)).toEqual([null, "stay"]);
  });

  test("is to wait if the better store has the same cluster ID", () => {
    const stores = [listing, { ...inPlace, cluster: 1, running: [1] }];
    expect(choicesOf(stores).map(({ action }) => action)).toEqual(["wait", "stay"]);
  });

  test.each([
    ["recovered", recovered, ["predecessor"]],
    ["recovered twice", { ...recovered, parent: "100000000009" }, ["predecessor"]],
    ["restored or recovered", unknown, ["wrong"]],
    ["restored or recovered elsewhere", { ...unknown, ...elsewhere }, ["wrong"]],
    ["restored automatically", inPlace, []],
    ["restored by an operator", byOperator, ["predecessor"]],
  ])("says how to treat the old members of a store that was %s", (_, later, kinds) => {
    const { rivals } = choicesOf([listing, later], { isNew: false })[1];
    const old = rivals.filter(({ id }) => id === Number.parseInt(oldId, 16));
    expect([...new Set(old.map(({ kind }) => kind))]).toEqual(kinds);
  });

  test.each([
    ["an automatic restore on the founder alone", listing, restored, ["copy"]],
    ["a trial restore", listing, { ...restored, ...elsewhere }, ["copy"]],
    ["a restore in a member's place", listing, inPlace, []],
    ["an unrelated store", listing, { ...newer, ...elsewhere }, []],
  ])("says how a client of the older store treats %s", (_, earlier, later, kinds) => {
    const [ofOlder, ofNewer] = choicesOf([earlier, later], { isNew: false, isGiven: false });
    expect(ofOlder.rivals).toEqual(kinds.map((kind) => ({ id: Number.parseInt(newId, 16), kind })));
    expect(ofNewer.rivals).toEqual([]);
  });
});

describe("status and doctor", () => {
  async function examine(stores, { given = [1, 2], clusterId = 0, silent = [] } = {}) {
    const answers = stores.flatMap(answersOf);
    const query = async ({ nodes }) =>
      nodes.map(({ host }) => {
        const answer = answers.find(({ machine }) => host === `10.0.0.${machine}`);
        return answer === undefined ? { kind: "refused" } : { ...answer, kind: "answered" };
      });
    const nodes = given.map((one) => ({
      id: null,
      address: { host: `10.0.0.${one}`, port: 7101 },
      pid: null,
    }));
    const status = await queryCluster({ nodes, clusterId, keys: wellKnownKeys }, 100, query);
    const result = statusResult({ status, clusterId, colors: noColors });
    const messages = status.nodes.flatMap(({ id, snapshot }) =>
      snapshot === undefined
        ? []
        : { node: id, error: null, activity: { status: snapshot, links: [], durations: {} } },
    );
    const observed = [...messages, ...silent];
    const { state, text: diagnosis } = diagnoseCluster(observed, [], status.conflict);
    let error = null;
    try {
      throwWithoutQuorum(status, {});
    } catch ({ details }) {
      error = details;
    }
    return {
      state,
      diagnosis,
      error,
      nodes: status.nodes,
      text: result.text(),
      json: result.json(),
    };
  }

  test("fail if both stores have a quorum, and say which is older and larger", async () => {
    const { state, error, json, diagnosis } = await examine([replaced, newer]);
    expect([state, error.code]).toEqual(["broken", "cluster-split"]);
    expect(diagnosis).toContain(
      `store ${oldId} is older; store ${oldId} has more data (4.9 KiB against 100 bytes)`,
    );
    expect(json.otherStore).toMatchObject({
      verdict: "unrelated",
      stores: [
        { store: oldId, nodes: [2, 3], isReal: null },
        { store: newId, leader: 1 },
      ],
    });
    expect(json.split).toEqual([
      { store: newId, leader: 1, voters: [1], revision: 9 },
      { store: oldId, leader: 2, voters: [2, 3], revision: 9 },
    ]);
  });

  test("advise stopping the old members of a store that an operator has restored", async () => {
    const { error } = await examine([listing, byOperator]);
    expect(error.suggestions).toEqual([expect.stringMatching(/^stop nodes 2 and 3/)]);
  });

  test.each([
    ["elsewhere", { ...restored, ...elsewhere }, [2, 7]],
    ["in a member's place", { ...restored, voters: [1, 4] }, [1, 2]],
  ])("fail if a store and its restored copy %s both have a quorum", async (_, copy, given) => {
    const { state, error } = await examine([listing, copy], { given });
    expect([state, error?.code]).toEqual(["broken", "cluster-split"]);
    expect(error.suggestions).toEqual([expect.stringContaining(`to keep store ${oldId}, stop`)]);
  });

  test.each([
    [
      "a restored copy that was selected by ID",
      [listing, { ...restored, voters: [1, 4] }],
      { clusterId: 2 },
      1,
    ],
    ["a recovered store that was selected by ID", [listing, recovered], { clusterId: 2 }, 1],
    ["the predecessor of a recovered store, without a quorum", [leftover, recovered], {}, 1],
    ["the predecessor of a restored store, without a quorum", [leftover, restored], {}, 1],
  ])("add only a note for %s", async (_, stores, options, leader) => {
    const { state, error, text, json } = await examine(stores, options);
    expect([state, error, json.leader]).toEqual(["well", null, leader]);
    expect(text).toContain(`store ${oldId} is older`);
    expect(text).not.toContain("in conflict");
  });

  test.each([
    ["omit the predecessor of a recovered store", recovered, [1]],
    ["keep the member of a store that was not superseded", newer, [1, 2]],
  ])("%s, if it has no leader", async (_, later, ids) => {
    const { nodes } = await examine([leftover, later]);
    expect(nodes.flatMap(({ status }) => status?.id ?? [])).toEqual(ids);
  });

  test.each([[[2]], [[1, 2]]])(
    "fail if the old members of a recovered store have a quorum, given the nodes %j",
    async (given) => {
      const { state, error } = await examine([listing, recovered], { given });
      expect([state, error?.code]).toEqual(["broken", "cluster-split"]);
      expect(error.suggestions).toEqual([expect.stringMatching(/^stop nodes 2 and 3/)]);
    },
  );

  test.each([
    [0, "well", []],
    [2, "degraded", [{ node: 2, error: "silent for 500 ms", activity: null }]],
  ])(
    "name the predecessor in the place of a member, with the cluster ID %d and the state %s as in 0.6.0",
    async (clusterId, expected, silent) => {
      const successor = { ...restored, voters: [1, 2, 3], running: [1, 3] };
      const { state, diagnosis, text, json } = await examine([leftover, successor], {
        clusterId,
        silent,
      });
      expect([state, json.cluster]).toEqual([expected, "000000000002"]);
      expect(diagnosis).toContain("another store runs in the place of a member");
      expect(text).toContain("in conflict with another store");
    },
  );

  test("ignore the term and the leader of a predecessor in the place of a member", async () => {
    const successor = { ...recovered, voters: [1, 2, 3], running: [1, 3] };
    const predecessor = { ...leftover, voters: [2, 4, 5], leader: 4, term: 9 };
    const { error, json } = await examine([predecessor, successor]);
    expect([error, json.leader, json.term]).toEqual([null, 1, 4]);
  });

  test("point out a node that is alone among addresses that do not respond", async () => {
    const { nodes } = await examine([newer], { given: [1, 2, 3] });
    expect(loneNodeLines(nodes)).toEqual([expect.stringContaining("10.0.0.2:7101, 10.0.0.3:7101")]);
    for (const [store, given] of [
      [newer, [1]],
      [{ ...newer, former: [2] }, [1, 2]],
      [leftover, [1, 2]],
    ])
      expect(loneNodeLines((await examine([store], { given })).nodes)).toEqual([]);
  });

  test("do not advise stopping a recovered node once its old members are stopped", async () => {
    const linesOf = async (store) =>
      loneNodeLines((await examine([store], { given: [1, 2, 3] })).nodes);
    for (const store of [recovered, byOperator]) expect(await linesOf(store)).toEqual([]);
    // A node that has lost its disk may have restored the backup by itself.
    expect(await linesOf(restored)).toEqual([expect.stringMatching(/stop it.* on purpose/)]);
  });

  test("say nothing about an unrelated cluster if a cluster ID is given", async () => {
    const { state, json } = await examine([{ ...older, voters: [2] }, newer], { clusterId: 1 });
    expect([state, json.otherStore]).toEqual(["well", null]);
  });
});
