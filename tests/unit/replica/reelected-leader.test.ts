/**
 * Tests that a leader forgets what it proposed in an earlier term. In each test, the leader's last
 * entries never leave it, another leader overwrites them, and the first one is elected again.
 */
import { expect, test } from "bun:test";
import { featureLevel, nodeId } from "../../../src/base/ids.ts";
import { type Operation, putOperation } from "../../../src/operations/command.ts";
import type { ClientRequest } from "../../../src/operations/messages.ts";
import { levelMessageSchema } from "../../../src/protocol/peer-messages.ts";
import { defaultRaftTiming } from "../../../src/raft/state.ts";
import {
  addressOf,
  fromNode,
  incarnationOf,
  LoneReplica,
  writeRequest,
} from "../../support/harness/lone-replica.ts";

const { electionMsMax, heartbeatMs } = defaultRaftTiming;
const followers = [nodeId(2), nodeId(3)];
const put = putOperation("k", Uint8Array.of(1));

class Leader extends LoneReplica {
  readonly state = this.replica.state;
  readonly session: number;
  /** The outcome of each client request that has been answered, by request ID. */
  readonly outcomes = new Map<number, object>();
  #lastId = 0;

  constructor(level: number) {
    super();
    this.winElection();
    this.confirmLevel(level);
    this.lead(heartbeatMs);
    this.session = this.commit(this.registration(1)).reply.session;
  }

  override handle(...inputs: Parameters<LoneReplica["handle"]>) {
    const output = super.handle(...inputs);
    for (const { id, outcome } of output.responses) this.outcomes.set(id, outcome);
    return output;
  }

  registration(nonce: number): ClientRequest {
    return writeRequest(++this.#lastId, { kind: "register", nonce });
  }

  write(operation: Operation): ClientRequest {
    const id = ++this.#lastId;
    const { session } = this;
    return writeRequest(id, { kind: "request", session, sequence: id, acknowledged: 1, operation });
  }

  /** Sends a request, gives the followers time to acknowledge it, and returns its outcome. */
  commit(request: ClientRequest) {
    this.outcomes.delete(request.id);
    this.request(request);
    this.lead(heartbeatMs);
    return this.outcomes.get(request.id);
  }

  /** Advances the clock while the followers acknowledge every entry and every heartbeat. */
  lead(ms: number): void {
    for (let passed = 0; passed < ms; passed += heartbeatMs) {
      this.wait(heartbeatMs);
      this.finishSyncs();
      const { term, log, role } = this.state;
      const index = log.lastIndex;
      for (const from of followers) {
        const header = { from, to: this.me, term };
        this.receive({ kind: "append-response", ...header, answer: { kind: "accepted", index } });
        this.receive({
          kind: "heartbeat-response",
          ...header,
          round: role.round,
          matchIndex: index,
        });
      }
    }
  }

  confirmLevel(level = 2): void {
    for (const from of followers) {
      const { askedAt } = this.levelMessages.findLast(({ to }) => to === from)!;
      const body = levelMessageSchema.encode({
        kind: "response",
        level: featureLevel(level),
        askedAt,
      });
      this.handle(fromNode(from, "level-exchange", body));
    }
  }

  /**
   * Calls `propose`, loses its entries to another leader, and wins the next election. Other lost
   * entries come first, so that the new log does not reach the lost indexes by chance.
   */
  lose(propose: () => void): void {
    const { state } = this;
    const previous = state.log.last;
    for (let count = 0; count < 20; count++) this.request(this.write(put));
    const fillerEnd = state.log.lastIndex;
    propose();
    this.finishSyncs();
    expect(state.log.lastIndex).toBeGreaterThan(fillerEnd);
    const [index, term] = [previous.index + 1, state.term + 1];
    const { time } = state.log.entryAt(state.log.lastIndex);
    const entries = [{ index, term, time, kind: "noop", body: null }];
    const header = { from: nodeId(2), to: this.me, term };
    this.receive({ kind: "append-request", ...header, previous, entries, commitIndex: index });
    this.finishSyncs();
    expect(state.log.lastIndex).toBe(index);
    this.winElection();
    this.lead(heartbeatMs);
  }
}

test("a lost upgrade does not delay commands, and is completed when the operator repeats it", () => {
  const leader = new Leader(1);
  const upgrade = () => leader.administer({ kind: "upgrade", level: featureLevel(2) });
  const start = (): void => {
    upgrade();
    leader.confirmLevel();
    expect(upgrade()).toEqual({ kind: "pending", reason: "started" });
  };
  for (let loss = 0; loss < 2; loss++) {
    leader.lose(start);
    const outcome = leader.commit(leader.write({ ...put, kind: "update" }));
    expect(outcome).toEqual({ kind: "refused", reason: "level-too-low" });
  }
  start();
  leader.lead(heartbeatMs);
  expect(upgrade()).toEqual({ kind: "done" });
  expect(leader.replica.machine.store.level).toBe(2);
});

const newMember = { id: nodeId(4), address: addressOf(4), incarnation: incarnationOf(4) };

test("a lost change of the members is completed when the operator repeats it", () => {
  const leader = new Leader(1);
  const changes = [{ kind: "add", member: newMember }] as const;
  const add = () => leader.administer({ kind: "change", changes, expectedVersion: 0 });
  leader.lose(add);
  expect(leader.state.membership.current.learners).toEqual([]);
  expect(add()).toEqual({ kind: "pending", reason: "started" });
  leader.lead(heartbeatMs);
  expect(add()).toEqual({ kind: "done" });
});

test("a change of the voters does not wait for a heartbeat round of the earlier term", () => {
  const leader = new Leader(1);
  const changes = [{ kind: "remove", id: nodeId(3) }] as const;
  const remove = () => leader.administer({ kind: "change", changes, expectedVersion: 0 });
  const start = (): void => {
    expect(remove()).toEqual({ kind: "pending", reason: "would-lose-quorum" });
    leader.lead(heartbeatMs);
  };
  start();
  leader.lose(remove);
  start();
  expect(remove()).toEqual({ kind: "pending", reason: "started" });
});

test.each([
  { name: "write", create: (leader: Leader) => leader.write(put), kind: "written" },
  { name: "registration", create: (leader: Leader) => leader.registration(2), kind: "registered" },
])("a lost $name is applied when the client sends it again", ({ create, kind }) => {
  const leader = new Leader(2);
  const request = create(leader);
  leader.lose(() => leader.request(request));
  expect(leader.commit(request)).toMatchObject({ kind: "replied", reply: { kind } });
});

test("a lease whose expiry was lost expires without another write", () => {
  const leader = new Leader(2);
  leader.commit(leader.write({ kind: "lease-grant", ttlMs: 2 * heartbeatMs, lease: 0 }));
  leader.lose(() => leader.wait(3 * heartbeatMs));
  leader.lead(2 * electionMsMax);
  expect(leader.replica.machine.store.leases.byId.size).toBe(0);
});

test("a lost change of the access rules does not keep restricted callers waiting", () => {
  const leader = new Leader(2);
  const change = { kind: "users", change: { kind: "enable-auth" } } as const;
  leader.lose(() => leader.request(leader.write({ kind: "access", change })));
  const outcome = leader.commit({ ...leader.write(put), onBehalfOf: "stranger" });
  expect(outcome).toMatchObject({ kind: "denied" });
});
