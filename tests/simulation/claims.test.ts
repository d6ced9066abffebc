/**
 * Tests the leader's handling of single claims (src/replica/claim-gate.ts). A request with `retryOf`
 * stands for a copy that the network has delayed.
 */
import { expect, test } from "bun:test";
import { encodeTransaction } from "../../src/library/transaction.ts";
import { encodeAuthor, withAuthor } from "../../src/operations/author-header.ts";
import { encodeCommand } from "../../src/operations/encoding.ts";
import { queueKeysOf } from "../../src/operations/queues/queue-keys.ts";
import { runIdleWorkers } from "../support/model/idle-workers.ts";
import { leaderStore } from "../support/model/programs/ballast.ts";
import { machineOf, Testbed } from "../support/model/programs/testbed.ts";

const keys = queueKeysOf("q");
const take = {
  take: keys.waiting,
  clock: keys.clock,
  into: keys.running,
  ranked: keys.ranked,
  delayMs: 3_600_000,
  limit: 1,
  withGroups: true,
} as const;

function start({ nodes = 3, syncMs = 1 } = {}) {
  const testbed = new Testbed({ seed: 1, nodes, syncMs });
  const boat = testbed.connect(testbed.addMachine(), null);
  const queue = boat.queue("q");
  const leader = () => testbed.cluster.leadersByTerm()[0]!.replica!;
  const resultOf = (request) => {
    testbed.cluster.runUntil(() => request.result !== null, 20_000);
    return request.result;
  };
  const connect = () => {
    const client = testbed.cluster.client();
    resultOf(client.submit({ kind: "noop" }));
    return client;
  };
  const client = connect();
  testbed.advance(3000);
  const claim = (term = leader().state.term) => ({ ...encodeTransaction({ do: [take] }), term });
  const send = (operation, retryOf = null) => resultOf(client.submit(operation, { retryOf }));
  const add = (options = {}) => testbed.await(queue.add(0, options));
  const lastIndex = () => leader().state.log.lastIndex;
  return { testbed, boat, queue, leader, resultOf, connect, client, claim, send, add, lastIndex };
}

const stepOf = ({ reply }) => reply.replies[0];
const declined = { items: [], nextMs: 0 };

test("an empty claim gets the reply that it would get from the log, but no entry", () => {
  const { claim, send, add, lastIndex } = start();
  add({ delayMs: 50_000 });
  const logged = send({ ...claim(), term: undefined });
  const before = lastIndex();
  const skipped = send(claim());
  expect(lastIndex()).toBe(before);
  expect(stepOf(skipped)).toMatchObject({ items: [], revision: logged.reply.revision });
  expect(stepOf(logged).nextMs - stepOf(skipped).nextMs).toBeWithin(0, 20);
});

test.each(["the same leader", "the next leader", "a restarted node"])(
  "a late copy of a skipped claim takes no job from %s",
  (receiver) => {
    const nodes = receiver === "a restarted node" ? 1 : 3;
    const { testbed, claim, send, add } = start({ nodes });
    const first = claim();
    const { requestId } = send(first);
    if (receiver !== "the same leader") testbed.failOver(0);
    add();
    expect(stepOf(send(first, requestId))).toMatchObject(declined);
    expect(stepOf(send(claim())).items).toHaveLength(1);
  },
);

test("a late copy takes no job after later skipped claims have acknowledged it", () => {
  const { claim, send, add } = start();
  const { requestId } = send(claim());
  send(claim());
  add();
  expect(stepOf(send(claim(), requestId))).toMatchObject(declined);
});

test.each([false, true])("a retry of a claim that took a job gets it (failover: %p)", (fails) => {
  const { testbed, claim, send, add } = start();
  add();
  const first = claim();
  const { requestId, reply } = send(first);
  if (fails) testbed.failOver(0);
  expect(reply.replies[0].items).toHaveLength(1);
  expect(send(first, requestId).reply).toEqual(reply);
});

test("a new leader does not decline a claim whose entry it has yet to apply", () => {
  const { testbed, leader, resultOf, client, claim, add } = start({ syncMs: 100 });
  add();
  const request = client.submit(claim());
  const [old] = testbed.cluster.leadersByTerm();
  const index = leader().state.log.lastIndex + 1;
  const hasEntry = ({ replica }) => replica.state.log.lastIndex >= index;
  testbed.cluster.runUntil(() => testbed.servers.every(hasEntry), 1000);
  old!.kill();
  expect(stepOf(resultOf(request)).items).toHaveLength(1);
});

test("a leader never skips the claim of a later term", () => {
  const { leader, claim, send, lastIndex } = start();
  const before = lastIndex();
  send(claim(leader().state.term + 1));
  expect(lastIndex()).toBe(before + 1);
});

test.each([
  [1, 1],
  [3, 3],
  [8, 5],
])("with %d jobs, five claims take %d entries in one commit", (jobs, entries) => {
  const { testbed, resultOf, connect, claim, add, lastIndex } = start({ syncMs: 50 });
  const clients = Array.from({ length: 5 }, connect);
  for (let count = 0; count < jobs; count++) add();
  const before = lastIndex();
  const requests = clients.map((client) => client.submit(claim()));
  testbed.advance(10);
  expect(lastIndex() - before).toBe(entries);
  const taken = requests.flatMap((request) => stepOf(resultOf(request)).items);
  expect([taken.length, lastIndex() - before]).toEqual([entries, entries]);
});

test("a claim is held only once, even if the next job goes to another claim", () => {
  const { testbed, queue, resultOf, connect, client, claim, add } = start({ nodes: 1, syncMs: 50 });
  const clients = Array.from({ length: 3 }, connect);
  add();
  // While this write is synced, the first claim and the second job gather for the next commit.
  client.submit({ kind: "noop" });
  testbed.advance(10);
  const requests = [];
  for (const worker of clients) {
    requests.push(worker.submit(claim()));
    testbed.advance(4);
  }
  void queue.add(0);
  const [first, second, third] = requests.map((request) => stepOf(resultOf(request)));
  expect([first.items.length, second.items.length]).toEqual([1, 1]);
  expect(third).toMatchObject(declined);
});

/** Hands requests straight to the leader, and returns the outcomes by request ID. */
function useDirectRequests({ leader, send }: ReturnType<typeof start>) {
  const { session, sequence: last } = send({ kind: "noop" }).requestId;
  const { clientService } = leader();
  const outcomes = new Map<number, string>();
  const { answer } = clientService;
  const from = { host: "10.9.9.9", port: 1 };
  clientService.answer = (origin, outcome, usesReserve) => {
    if (origin.from === from) outcomes.set(origin.id, outcome.kind);
    else answer.call(clientService, origin, outcome, usesReserve);
  };
  const deliver = (request): void => clientService.receive(from, { role: "client" }, [request]);
  const write = (id: number, offset: number, operation, after?: number[]): void => {
    const request = { session, sequence: last + offset, acknowledged: last, operation };
    const body = { kind: "write", command: encodeCommand({ kind: "request", ...request }) };
    deliver({ id, body, after: after?.map((one) => last + one) });
  };
  return { outcomes, deliver, write };
}

test("a write need not wait for its client's held or skipped claim", () => {
  const site = start({ nodes: 1, syncMs: 50 });
  const { outcomes, write } = useDirectRequests(site);
  site.add();
  write(1, 1, site.claim());
  write(2, 2, site.claim());
  write(3, 3, { kind: "noop" }, [2]);
  site.client.submit({ kind: "noop" });
  site.testbed.advance(500);
  write(4, 4, { kind: "noop" }, [2]);
  site.send({ kind: "noop" });
  expect([...outcomes.values()]).toEqual(Array(4).fill("replied"));
});

test("a held claim shares its entry with a retry that has been proposed", () => {
  const site = start({ nodes: 1, syncMs: 50 });
  const { outcomes, write } = useDirectRequests(site);
  const schedule = { schedule: keys.waiting, clock: keys.clock, value: {} };
  site.add();
  // The second claim is held. Its retry arrives when two more jobs have just been applied.
  const before = site.lastIndex();
  write(1, 1, encodeTransaction({ do: [schedule, schedule] }));
  site.client.submit({ kind: "get", key: "k", revision: 0 });
  site.testbed.advance(10);
  write(2, 2, site.claim());
  write(3, 3, site.claim());
  site.testbed.cluster.runUntil(() => outcomes.has(1), 1000);
  write(4, 3, site.claim());
  site.resultOf(site.client.submit({ kind: "get", key: "k", revision: 0 }));
  site.testbed.advance(500);
  expect([site.lastIndex() - before, site.leader().clientService.admission.writeCount]).toEqual([
    3, 0,
  ]);
});

test("a read that arrives while its client's claim is released gets its answer", () => {
  const site = start({ nodes: 1, syncMs: 50 });
  const { outcomes, deliver, write } = useDirectRequests(site);
  site.add();
  write(1, 1, site.claim());
  write(2, 2, site.claim());
  const { clientService } = site.leader();
  const body = {
    kind: "read",
    operation: { kind: "get", key: "k", revision: 0 },
    consistency: "linearizable",
  };
  const afterStep = (): void => {
    if (!clientService.admission.writes.isEmpty) deliver({ id: 3, body });
  };
  site.testbed.servers[0]!.hooks.push({ afterStep });
  site.send({ kind: "noop" });
  site.testbed.advance(100);
  expect([outcomes.get(3), clientService.pendingReadCount]).toEqual(["replied", 0]);
});

test("an empty claim goes through the log if a pause has expired but still exists", () => {
  const { testbed, queue, leader, claim } = start({ nodes: 1 });
  testbed.await(queue.pause({ forMs: 1000 }));
  const { claims, store } = leader().machine;
  const command = { kind: "request", operation: claim() };
  expect(claims.preview(command, store.time + 900, 1).reply).not.toBeNull();
  expect(claims.preview(command, store.time + 1100, 1).reply).toBeNull();
});

test("claims are skipped again once the due job of a full group has been seen", () => {
  const { testbed, queue, claim, send, add, lastIndex } = start({ nodes: 1 });
  testbed.await(queue.setLimits({ runningPerGroup: 1 }));
  add({ group: "a" });
  send(claim());
  add({ group: "a", delayMs: 100 });
  testbed.advance(200);
  const before = lastIndex();
  for (let count = 0; count < 3; count++) expect(stepOf(send(claim())).blockedBy).toBe("running");
  expect(lastIndex()).toBe(before + 1);
});

test("a leader that loses its quorum answers the held claims, and frees their memory", () => {
  const { testbed, leader, resultOf, connect, claim, add } = start();
  const clients = Array.from({ length: 3 }, connect);
  add();
  const old = leader();
  const { me } = old.state.settings;
  const others = [1, 2, 3].filter((id) => id !== me);
  testbed.cluster.partition([me], others);
  const requests = clients.map((client) => client.submit(claim()));
  expect(requests.map((request) => stepOf(resultOf(request)))).toMatchObject(
    Array(3).fill(declined),
  );
  testbed.advance(1000);
  // Only the first claim is left, whose entry is still in the old leader's log.
  expect(old.clientService.admission.writeCount).toBe(1);
});

test("a claim for a scheduled run is skipped only if it can never add the run", () => {
  const { testbed, boat, leader, send, lastIndex } = start({ nodes: 1 });
  const key = `${keys.repeat}s`;
  const { revision } = testbed.await(boat.txn({ do: [{ put: key, value: "" }] }));
  const isLogged = (conditions, steps, otherwise = []): boolean => {
    const before = lastIndex();
    const operation = encodeTransaction({ if: conditions, do: steps, else: otherwise });
    send({ ...operation, term: leader().state.term });
    return lastIndex() > before;
  };
  const [current, outdated] = [revision, revision - 1].map((one) => ({ key, revision: one }));
  const [addRun, deleteTrigger] = [
    { put: `${keys.trigger}a`, value: "" },
    { delete: keys.trigger },
  ];
  expect({
    outdated: isLogged([outdated], [addRun]),
    nothingToDelete: isLogged([current], [deleteTrigger]),
    otherCondition: isLogged([current, { key: keys.wake, exists: true }], [addRun]),
    readsOtherKey: isLogged([outdated], [addRun], [{ get: "other" }]),
  }).toEqual({
    outdated: false,
    nothingToDelete: false,
    otherCondition: true,
    readsOtherKey: true,
  });
});

test("a preview does not mark the delayed jobs of a group as due", () => {
  const { testbed, claim, send, add } = start();
  add({ group: "a", delayMs: 60_000 });
  send(claim());
  testbed.advance(1000);
  expect(stepOf(send(claim())).items).toEqual([]);
  const dueUntil = testbed.servers.map(
    (server) => machineOf(server).store.queues.indexOf("q")!.turns.dueUntil,
  );
  expect(new Set(dueUntil).size).toBe(1);
});

test("a claim goes through the log if its session would otherwise expire", () => {
  const { testbed, boat, claim, send, lastIndex } = start({ nodes: 1 });
  const { sessions } = leaderStore(testbed);
  sessions.limits = { ...sessions.limits, sessionIdleMs: 40_000 };
  const entries = [0, 10_000, 0].map((ms) => {
    testbed.advance(ms);
    testbed.await(boat.put("time", ""));
    const before = lastIndex();
    send(claim());
    return lastIndex() - before;
  });
  expect(entries).toEqual([0, 1, 0]);
});

test("a named key cannot make the leader skip the requests of another session", () => {
  const { testbed, boat, leader, claim, send } = start({ nodes: 1 });
  testbed.await(boat.createKey("app", { write: "app/" }));
  const { serial } = leaderStore(testbed).access.byName.get("app")!;
  const { session, sequence } = send({ kind: "noop" }).requestId;
  const request = { kind: "request", session, sequence: sequence + 1, acknowledged: 1 };
  const command = { ...request, operation: claim() };
  const body = encodeCommand(command);
  const author = encodeAuthor({ serial, name: "app", child: null, isOnBehalf: false });
  const { claims } = leader().machine;
  expect(claims.sessionOf(command, body)).not.toBeNull();
  expect(claims.sessionOf(command, withAuthor(author, body))).toBeNull();
});

test("idle workers lose no job and let none wait under faults [slow]", () => {
  for (const seed of [1, 2, 3]) expect(runIdleWorkers(seed)).toBeNull();
});
