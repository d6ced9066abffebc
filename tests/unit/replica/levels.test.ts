/**
 * Tests feature levels: when the level is raised, which commands and members each level allows, and
 * how a server handles a level that it does not support.
 */

import { describe, expect, test } from "bun:test";
import { featureLevel, logIndex, millis, nodeId, term } from "../../../src/base/ids.ts";
import { parseNodeStatus } from "../../../src/client/status/node-status.ts";
import { clusterLevel, formatLevelNote } from "../../../src/diagnostics/cluster-level.ts";
import {
  floorLevel,
  latestLevel,
  previousReleaseLevel,
} from "../../../src/machine/feature-level.ts";
import { cachesPrefix } from "../../../src/operations/cache-keys.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { encodeCommand } from "../../../src/operations/encoding.ts";
import { adminResponseSchema } from "../../../src/protocol/admin-messages.ts";
import { packValue } from "../../../src/protocol/messagepack.ts";
import { levelMessageSchema } from "../../../src/protocol/peer-messages.ts";
import { defaultRaftTiming } from "../../../src/raft/state.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import type { DropRule } from "../../../src/simulator/network.ts";
import { SnapshotEncoder } from "../../../src/storage/snapshot.ts";
import {
  addressOf,
  cluster,
  fromClient,
  fromNode,
  incarnationOf,
  LoneReplica,
  writeRequest,
} from "../../support/harness/lone-replica.ts";

const [one, two, three] = [nodeId(1), nodeId(2), nodeId(3)];
const { electionMsMax, heartbeatMs } = defaultRaftTiming;
const upgrade = { kind: "upgrade", level: featureLevel(2) } as const;
const update = { ...putOperation("k", Uint8Array.of(1)), kind: "update" } as const;
const updateCommand = {
  kind: "request",
  session: 1,
  sequence: 1,
  acknowledged: 1,
  operation: update,
} as const;

const levelEntries = ({ replica }: LoneReplica) =>
  Array.from({ length: replica.state.log.lastIndex }, (_, at) =>
    replica.state.log.entryAt(logIndex(at + 1)),
  )
    .filter(({ kind }) => kind === "level")
    .map(({ body }) => body);

/** Commits the whole log by syncing it and having both followers acknowledge it. */
function commit(lone: LoneReplica): void {
  lone.finishSyncs();
  const answer = { kind: "accepted", index: lone.replica.state.log.lastIndex } as const;
  for (const from of [two, three])
    lone.receive({ kind: "append-response", from, to: one, term: term(1), answer });
}

/** Advances the clock by `ms` while the followers keep responding to the leader. */
function lead(lone: LoneReplica, ms: number): void {
  for (let passed = 0; passed < ms; passed += heartbeatMs) {
    lone.wait(heartbeatMs);
    commit(lone);
  }
}

/** Makes peer `from` answer the most recent level request with `level`. */
function answer(lone: LoneReplica, from: number, level: number): void {
  const { askedAt } = lone.levelMessages.findLast(({ to }) => to === from)!;
  const body = levelMessageSchema.encode({ kind: "response", level: featureLevel(level), askedAt });
  lone.handle(fromNode(nodeId(from), "level-exchange", body));
}

/** Returns a leader that is at level 1, because the other initial members supported no more. */
function leaderAtFirstLevel(): LoneReplica {
  const lone = new LoneReplica();
  lone.winElection();
  for (const id of [2, 3]) answer(lone, id, 1);
  lead(lone, 2 * electionMsMax);
  return lone;
}

function leaderAtSecondLevel(): LoneReplica {
  const lone = new LoneReplica();
  lone.winElection();
  for (const id of [2, 3]) answer(lone, id, 2);
  commit(lone);
  return lone;
}

const outcomeOfUpdate = (lone: LoneReplica) =>
  lone.request(writeRequest(1, updateCommand)).responses[0]?.outcome;

describe("a new cluster", () => {
  const levelsOf = (oldServers: readonly number[]) => {
    const simulated = new SimCluster({ seed: 1, servers: 3 });
    for (const id of oldServers) simulated.server(id).changeRelease(previousReleaseLevel);
    simulated.start();
    simulated.clock.advance(10_000);
    const levels = () =>
      [...simulated.servers.values()].map(({ replica }) => replica?.machine.store.level);
    return { simulated, levels };
  };

  test("starts at the highest level that all its members support", () => {
    expect(levelsOf([]).levels()).toEqual([latestLevel, latestLevel, latestLevel]);
    expect(levelsOf([3]).levels()).toEqual(Array(3).fill(previousReleaseLevel));
  });

  test("stays at its level after its last old member is upgraded, no matter which server is the leader [slow]", () => {
    const { simulated, levels } = levelsOf([3]);
    simulated.server(3).kill();
    simulated.server(3).changeRelease(latestLevel);
    simulated.server(3).start();
    for (const target of [one, two, three, one]) {
      simulated.clock.advance(5000);
      simulated.leaders()[0]!.push({ kind: "transfer-leadership", target });
    }
    simulated.clock.advance(5000);
    expect(levels()).toEqual(Array(3).fill(previousReleaseLevel));
  });

  test("of one server has its level even if that server is killed as soon as it leads", () => {
    const simulated = new SimCluster({ seed: 1, servers: 1 });
    const server = simulated.server(1);
    server.start();
    expect(simulated.runUntil(() => simulated.leaders().length > 0, 5000)).toBe(true);
    server.kill();
    server.start();
    simulated.clock.advance(2000);
    expect(server.replica?.machine.store.level).toBe(latestLevel);
  });

  test("holds a registration until its store has an ID", () => {
    const lone = new LoneReplica({ supportedLevel: latestLevel });
    lone.winElection();
    commit(lone);
    expect(lone.request(writeRequest(1, { kind: "register", nonce: 1 })).responses).toEqual([]);
    for (const id of [2, 3]) answer(lone, id, latestLevel);
    lead(lone, 3 * heartbeatMs);
    const { identity, sessions } = lone.replica.machine.store;
    expect([...sessions.byId.keys()]).toEqual([identity.id + 4]);
  });

  test("tells clients to retry level 2 commands until it has determined its level", () => {
    const lone = new LoneReplica();
    lone.winElection();
    commit(lone);
    expect(outcomeOfUpdate(lone)).toEqual({ kind: "busy" });
  });
});

describe("a new cluster whose third member is slow to report its level", () => {
  /** Runs until n1 or n2 has committed its first entry. n3 stalls after confirming their identities. */
  function startWithSlowMember(release = latestLevel) {
    const simulated = new SimCluster({ seed: 1, servers: 3 });
    const { network, clock } = simulated;
    const slow = simulated.server(3);
    const losesLevels: DropRule = ({ from }, kind) =>
      from === simulated.addressName(3) && kind === "level-exchange";
    network.rules.add(losesLevels);
    slow.changeRelease(release);
    simulated.start();
    clock.advance(2 * heartbeatMs);
    slow.pause();
    const leader = () => simulated.leadersByTerm()[0]!;
    expect(simulated.runUntil(() => (leader()?.replica?.applied ?? 0) > 0, 5000)).toBe(true);
    const levelAfter = (ms: number): number | undefined => {
      clock.advance(ms);
      return leader().replica?.machine.store.level;
    };
    const resume = (): void => {
      network.rules.delete(losesLevels);
      slow.resume();
    };
    const write = (key = "k"): void => {
      simulated.client().submit(putOperation(key, Uint8Array.of(1)));
      const isWritten = () => leader().replica?.machine.store.keys.revision === 2;
      expect(simulated.runUntil(isWritten, 2 * electionMsMax)).toBe(true);
    };
    return { simulated, slow, leader, levelAfter, resume, write };
  }

  test.each([latestLevel, previousReleaseLevel])(
    "serves without that member, and rises to its level %d when it responds",
    (release) => {
      const { levelAfter, resume, write } = startWithSlowMember(release);
      write();
      expect(levelAfter(3000)).toBe(floorLevel);
      resume();
      expect(levelAfter(2000)).toBe(release);
    },
  );

  test("rises only to level 8 if a key was written under the caches' prefix meanwhile", () => {
    const { levelAfter, resume, write } = startWithSlowMember();
    write(`${cachesPrefix}mine`);
    resume();
    expect(levelAfter(2000)).toBe(8);
  });

  test("gets its level from the next leader if the first one restarts", () => {
    const { simulated, leader, levelAfter, resume } = startWithSlowMember();
    levelAfter(2 * heartbeatMs);
    const first = leader();
    const next = simulated.server(first.id === one ? two : one);
    first.push({ kind: "transfer-leadership", target: next.id });
    expect(simulated.runUntil(() => leader() === next, 2000)).toBe(true);
    first.kill();
    first.start();
    levelAfter(2000);
    resume();
    expect(levelAfter(2000)).toBe(latestLevel);
  });
});

test("a member that was down since before the first election does not raise a cluster in use", () => {
  const simulated = new SimCluster({ seed: 1, servers: 3 });
  const { clock } = simulated;
  const [absent, old] = [simulated.server(1), simulated.server(3)];
  old.changeRelease(previousReleaseLevel);
  simulated.start();
  clock.advance(2 * heartbeatMs);
  absent.kill();
  simulated.client().submit(putOperation("k", Uint8Array.of(1)));
  clock.advance(5000);
  old.kill();
  old.changeRelease(latestLevel);
  old.start();
  absent.start();
  clock.advance(3000);
  simulated.leaders()[0]!.push({ kind: "transfer-leadership", target: absent.id });
  clock.advance(3000);
  expect(simulated.leaders().map(({ id }) => id)).toEqual([one]);
  const { keys, level } = absent.replica!.machine.store;
  expect<number[]>([keys.revision, level]).toEqual([2, previousReleaseLevel]);
});

describe("a level 2 command", () => {
  test("is rejected at level 1 and not appended to the log", () => {
    const lone = leaderAtFirstLevel();
    expect(outcomeOfUpdate(lone)).toEqual({ kind: "refused", reason: "level-too-low" });
    expect<number>(lone.replica.state.log.lastIndex).toBe(1);
  });

  test("is appended at level 2", () => {
    const lone = leaderAtSecondLevel();
    expect(outcomeOfUpdate(lone)).toBeUndefined();
    expect(lone.replica.state.log.entryAt(logIndex(3)).body).toEqual(encodeCommand(updateCommand));
  });
});

describe("an upgrade", () => {
  const waiting = { kind: "pending", reason: "level-not-confirmed" };

  test("waits for every member, appends a single entry, and is done once that entry is applied", () => {
    const lone = leaderAtFirstLevel();
    expect(lone.administer(upgrade)).toEqual(waiting);
    answer(lone, 2, 2);
    expect(lone.administer(upgrade)).toEqual(waiting);
    answer(lone, 3, 2);
    for (let repeated = 0; repeated < 2; repeated++)
      expect(lone.administer(upgrade)).toEqual({ kind: "pending", reason: "started" });
    expect(outcomeOfUpdate(lone)).toEqual({ kind: "busy" });
    commit(lone);
    expect(lone.administer(upgrade)).toEqual({ kind: "done" });
    expect(levelEntries(lone)).toEqual([2]);
    expect(parseNodeStatus(lone.replica.describe())).toMatchObject({ level: 2, supportedLevel: 2 });
  });

  test("waits for a learner, and is rejected if that learner does not support the new level", () => {
    const lone = leaderAtFirstLevel();
    const member = { id: nodeId(4), address: addressOf(4), incarnation: incarnationOf(4) };
    lone.administer({ kind: "change", changes: [{ kind: "add", member }], expectedVersion: 0 });
    lead(lone, 2 * heartbeatMs);
    lone.administer(upgrade);
    for (const id of [2, 3]) answer(lone, id, 2);
    expect(lone.administer(upgrade)).toEqual(waiting);
    answer(lone, 4, 1);
    expect(lone.administer(upgrade)).toEqual({ kind: "refused", reason: "release-too-old" });
  });

  test("ignores stale answers, because the member may have been downgraded since", () => {
    const lone = leaderAtFirstLevel();
    lone.administer(upgrade);
    for (const id of [2, 3]) answer(lone, id, 2);
    lead(lone, electionMsMax);
    expect(lone.administer(upgrade)).toEqual(waiting);
    expect(levelEntries(lone)).toEqual([]);
  });

  test("is rejected if the leader or any other member does not support the new level", () => {
    const lone = leaderAtFirstLevel();
    const refused = { kind: "refused", reason: "release-too-old" };
    expect(lone.administer({ kind: "upgrade", level: featureLevel(3) })).toEqual(refused);
    lone.administer(upgrade);
    answer(lone, 2, 1);
    expect(lone.administer(upgrade)).toEqual(refused);
  });
});

describe.each([cachesPrefix, "~boat-channel/"])("a key under %s", (prefix) => {
  const key = `${prefix}mine`;
  const toNine = { kind: "upgrade", level: featureLevel(9) } as const;
  const put = putOperation(key, Uint8Array.of(1));
  const inTransaction = {
    kind: "txn",
    compare: { kind: "and", operands: [] },
    success: [put],
    failure: [],
  };

  /** Returns a leader at level 8, and a function that appends a write to its log. */
  function leaderAtEighthLevel() {
    const lone = new LoneReplica({ supportedLevel: latestLevel });
    lone.winElection();
    for (const id of [2, 3]) answer(lone, id, 8);
    lead(lone, 3 * heartbeatMs);
    lone.request(writeRequest(1, { kind: "register", nonce: 1 }));
    commit(lone);
    const [session] = lone.replica.machine.store.sessions.byId.keys();
    let sequence = 0;
    const append = (operation) => {
      sequence += 1;
      lone.request(
        writeRequest(1 + sequence, {
          kind: "request",
          session,
          sequence,
          acknowledged: 1,
          operation,
        }),
      );
    };
    return { lone, append };
  }

  test.each([put, inTransaction])(
    "holds level 9 back from the moment that its $kind is in the log",
    (write) => {
      const { lone, append } = leaderAtEighthLevel();
      const upgradeNow = () => {
        lone.administer(toNine);
        for (const id of [2, 3]) answer(lone, id, 9);
        return lone.administer(toNine);
      };
      append(write);
      expect(upgradeNow()).toEqual({ kind: "pending", reason: "level-not-confirmed" });
      commit(lone);
      expect(upgradeNow()).toEqual({ kind: "refused", reason: "release-too-old" });
      expect(levelEntries(lone)).toEqual([8]);

      const status = parseNodeStatus(lone.replica.describe());
      const level = clusterLevel([1, 2, 3].map((id) => ({ ...status, id })));
      expect(level).toMatchObject({ possible: 8, hasReservedKeys: true });
      expect(formatLevelNote(level)).toContain(
        `held back: the store has keys under "${cachesPrefix}"`,
      );

      append({ kind: "delete", key });
      commit(lone);
      append(putOperation("~boat-cache", Uint8Array.of(126)));
      expect(upgradeNow()).toEqual({ kind: "pending", reason: "started" });
    },
  );

  test("does not hold back the lower levels", () => {
    const status = parseNodeStatus(leaderAtEighthLevel().lone.replica.describe());
    const statuses = [1, 2, 3].map((id) => ({ ...status, id, level: 6, reservedKeys: 1 }));
    expect(clusterLevel(statuses).possible).toBe(8);
  });
});

describe("when a node asks to join a level 2 cluster", () => {
  const member = { id: nodeId(4), address: addressOf(4), incarnation: incarnationOf(4) };
  const add = {
    kind: "change",
    changes: [{ kind: "add", member }],
    expectedVersion: logIndex(0),
  } as const;

  test.each([
    [2, { kind: "pending", reason: "started" }],
    [1, { kind: "refused", reason: "release-too-old" }],
  ])("and it supports level %d, the outcome is %j", (level, outcome) => {
    const lone = leaderAtSecondLevel();
    lone.administer(add);
    answer(lone, 4, level);
    expect(lone.administer(add)).toEqual(outcome);
  });

  test("and it announces no level, it is not added and the leader logs the reason once", () => {
    const lone = leaderAtSecondLevel();
    const reports: string[] = [];
    for (let attempt = 0; attempt < 50; attempt++) {
      expect(lone.administer(add)).toEqual({ kind: "pending", reason: "address-not-confirmed" });
      reports.push(...lone.last!.events.map(({ text }) => text));
      lead(lone, heartbeatMs);
    }
    expect(reports).toEqual([expect.stringContaining("n4 has not confirmed feature level 2")]);
  });
});

describe("a follower stops with exit code 6", () => {
  const append = (content: object, commitIndex = 0) =>
    ({
      ...{
        kind: "append-request",
        from: two,
        to: one,
        term: term(1),
        commitIndex: logIndex(commitIndex),
      },
      previous: { index: logIndex(0), term: term(0) },
      entries: [{ index: logIndex(1), term: term(1), time: millis(0), ...content }],
    }) as never;
  const stopOf = (lone: LoneReplica) => lone.last?.stop?.details;

  test("before it stores or acknowledges a level that it does not support", () => {
    const lone = new LoneReplica();
    const { messages } = lone.receive(append({ kind: "level", body: 3 }));
    expect(stopOf(lone)).toMatchObject({ code: "release-too-old", exitCode: 6 });
    expect([messages, lone.last?.disk]).toEqual([[], []]);
  });

  test("if its own journal contains an unsupported level", () => {
    const lone = new LoneReplica();
    lone.receive(append({ kind: "level", body: 2 }));
    lone.finishSyncs();
    const old = new LoneReplica({
      disk: lone.disk,
      supportedLevel: featureLevel(1),
      unconfirmed: true,
    });
    old.wait(0);
    expect(stopOf(old)).toMatchObject({ code: "release-too-old", exitCode: 6 });
  });

  test("if it receives a snapshot with an unsupported level", () => {
    const lone = new LoneReplica();
    const configuration = { voters: [one, two, three], outgoing: [], learners: [] };
    const last = { index: logIndex(9), term: term(1) };
    const encoder = new SnapshotEncoder({
      cluster,
      last,
      time: millis(0),
      configuration,
      level: featureLevel(latestLevel + 1),
    });
    encoder.end();
    const transfer = { snapshot: encoder.id(), offset: 0, chunk: encoder.drain() };
    lone.receive({ kind: "snapshot-request", from: two, to: one, term: term(1), ...transfer });
    expect(stopOf(lone)).toMatchObject({ code: "release-too-old", exitCode: 6 });
  });

  test.each([
    ["that it cannot decode", packValue([1, 1, 1, 1, [99]])],
    ["that needs a higher level than its store has", encodeCommand(updateCommand)],
  ])("instead of applying a committed command %s", (_, body) => {
    const lone = new LoneReplica();
    lone.receive(append({ kind: "command", body }));
    const { entries } = lone.replica.activity({ id: 1, after: 0, entriesAfter: logIndex(0) });
    expect(entries).toHaveLength(1);
    lone.finishSyncs();
    lone.receive(append({ kind: "command", body }, 1));
    expect(stopOf(lone)).toMatchObject({ code: "unknown-command", exitCode: 6 });
    expect<number>(lone.replica.applied).toBe(0);
  });
});

describe("an unknown request from a newer release", () => {
  test("is rejected, while the rest of its batch is still answered", () => {
    const staleGet = (id: number) => [id, 2, Uint8Array.of(107)];
    const batch = packValue([staleGet(1), [2, [0, [99, "x"], 0]], [3, 7, [], null], staleGet(4)]);
    const lone = new LoneReplica();
    lone.followWithEntry();
    const { responses } = lone.handle(fromClient("request-batch", batch));
    const kinds = responses.map(({ id, outcome }) => [id, outcome.kind]).sort();
    expect(kinds).toEqual([
      [1, "stale-read"],
      [2, "refused"],
      [3, "refused"],
      [4, "stale-read"],
    ]);
  });

  test("is rejected if it is an admin request", () => {
    const lone = new LoneReplica();
    lone.handle(fromClient("admin-request", packValue([5, [99]])));
    const outcome = { kind: "refused", reason: "unknown-request" };
    expect(adminResponseSchema.decode(lone.last!.datagrams[0]!.body)).toEqual({ id: 5, outcome });
  });
});
