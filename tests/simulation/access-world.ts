/**
 * Simulates named keys under all faults.
 *
 * An operator creates and revokes keys, and sometimes recreates a key under the same name with
 * different rights. The keys' holders read, write and watch both inside and outside their rights.
 * Each value identifies its real writer, and the model uses the committed log to decide whether
 * that write was permitted.
 */
import { formatAddress } from "../../src/base/address.ts";
import { encodeUtf8, toBinaryString } from "../../src/base/bytes.ts";
import { makeChildKey } from "../../src/connection/named-keys.ts";
import { getOperation, putOperation, storeLimits } from "../../src/operations/command.ts";
import { decodeCommand } from "../../src/operations/encoding.ts";
import { prefixGrants } from "../../src/operations/rights.ts";
import { parseSecret } from "../../src/platform/secret-text.ts";
import { keysOf } from "../../src/protocol/encryption.ts";
import { issueKey } from "../../src/protocol/named-keys.ts";
import type { Entry } from "../../src/raft/types.ts";
import { accessTiming } from "../../src/replica/access-gate.ts";
import type { SimClient } from "../../src/simulator/client.ts";
import { simulatedEpochMs } from "../../src/simulator/clock.ts";
import { pick } from "../../src/simulator/distributions.ts";
import { Violation } from "../support/simulator/checkers/invariants.ts";
import { drawPlan, maxClockSlowdown } from "../support/simulator/plan.ts";
import { runPhases } from "../support/simulator/run.ts";
import type { SimulatedClients } from "../support/simulator/workload/clients.ts";
import { World } from "../support/simulator/world.ts";

const prefixes = ["a/", "b/", "c/"];

function check(isTrue: boolean, what: string): void {
  if (!isTrue) throw new Violation("I30", what);
}

type Life = {
  name: string;
  prefix: string;
  createdAt: number;
  revokedAt: number;
  revokedTime: number;
};

/**
 * Returns whether the plan includes wrong clocks. This matters because a key expires by the wall
 * clock of the node that receives the request (docs/reference/security.md).
 */
const hasWrongClocks = (plan): boolean => plan.faultRates["wrong-time"] > 0;

class AccessModel {
  now = (): number => 0;
  /** The lifetime of each named key, by key ID. */
  readonly lives = new Map<string, Life>();
  /**
   * The values that may be in the store, each with the first log entry that may have written it.
   */
  readonly permitted = new Map<string, { index: number; author: string }>();
  readonly counts = { created: 0, revoked: 0, writesBehindRevocation: 0 };
  readonly #requests = new Set<string>();

  onCommitted({ kind, body, index }: Entry): void {
    const command = kind === "command" ? decodeCommand(body) : null;
    if (command?.kind !== "request") return;
    const { operation, session, sequence } = command;
    const put = operation.kind === "txn" ? operation.success[0] : operation;
    if (put.kind === "put") return this.#onPut(put, index);
    // A retried request can be in the log more than once, and only its first entry takes effect.
    if (this.#requests.has(`${session}-${sequence}`)) return;
    this.#requests.add(`${session}-${sequence}`);
    if (operation.kind !== "access") return;
    const { change } = operation;
    const life = this.validAt(index).find(
      (one) => one.name === change.name || one === this.lives.get(change.id),
    );
    if (change.kind === "create-key" && life === undefined) {
      const times = { createdAt: index, revokedAt: Infinity, revokedTime: Infinity };
      this.lives.set(change.key.id, { name: change.name, prefix: change.grants[0].from, ...times });
      this.counts.created += 1;
    } else if (change.kind.startsWith("revoke-key") && life !== undefined) {
      Object.assign(life, { revokedAt: index, revokedTime: this.now() });
      this.counts.revoked += 1;
    }
  }

  #onPut({ key, value }, index: number): void {
    const text = toBinaryString(value);
    const [id, ownPrefix] = text.split(" ");
    const life = this.lives.get(id)!;
    if (life.revokedAt < index) this.counts.writesBehindRevocation += 1;
    else if (key.startsWith(life.prefix) && key.startsWith(ownPrefix) && !this.permitted.has(text))
      this.permitted.set(text, { index, author: life.name });
  }

  validAt(index: number): Life[] {
    return [...this.lives.values()].filter(
      (life) => life.createdAt <= index && index < life.revokedAt,
    );
  }

  differenceOf(machine, index: number): string | null {
    const names = [...machine.store.access.byName.keys()].sort().join();
    const expected = this.validAt(index).map(({ name }) => name);
    if (names !== expected.sort().join()) return `has the keys ${names} instead of ${expected}`;
    for (const key of [...machine.store.keys.keysFrom("")]) {
      for (const item of machine.query({ kind: "history", key, before: 0, limit: 1000 }, null)
        .items) {
        const write = this.permitted.get(toBinaryString(item.value));
        if (write === undefined) return `has a version of ${key} that was not permitted`;
        if (write.author !== item.author)
          return `has the author ${item.author} for ${write.author}`;
      }
    }
    return null;
  }
}

type Holder = {
  client: SimClient;
  id: string;
  prefix: string;
  expiresAt: number;
  isClosed: boolean;
};

class AccessClients implements SimulatedClients {
  unansweredCount = 0;
  readonly counts = { written: 0, read: 0, events: 0, outside: 0, ended: 0, watchesEnded: 0 };
  readonly #world: World<AccessModel>;
  readonly #random;
  readonly #operator: SimClient;
  readonly #holders: Holder[] = [];
  readonly #rejected: string[] = [];
  #isRunning = true;
  #lastId = 0;

  constructor(world: World<AccessModel>) {
    this.#world = world;
    this.#random = world.randomStream("access");
    this.#operator = world.cluster.client(world.keys);
  }

  start(): void {
    this.#manage();
  }

  #submit(client: SimClient, operation, options, onResult): void {
    this.unansweredCount += 1;
    client.submit(operation, {
      timeoutMs: this.#world.plan.requestTimeoutMs,
      ...options,
      onResult: (result) => {
        this.unansweredCount -= 1;
        onResult(result);
      },
    });
  }

  #later(heartbeats: number, action: () => void): void {
    const ms = 1 + this.#random.below(heartbeats * this.#world.plan.timing.heartbeatMs);
    this.#world.after(ms, () => this.#isRunning && action());
  }

  #manage(): void {
    const { keys, now, plan, model, safety } = this.#world;
    const random = this.#random;
    const name = pick(random, ["x", "y", "z"]);
    const seed = encodeUtf8(`${++this.#lastId}`);
    const { id, bytes, secret } = issueKey(keys.of("peer")[0], seed);
    const prefix = pick(random, prefixes);
    const ttlMs = random.below(20 * plan.timing.heartbeatMs);
    const expiresAt = random.below(4) === 0 ? Math.floor(simulatedEpochMs + now + ttlMs) : null;
    const grants = prefixGrants({ read: [], write: [prefix] });
    const revoked = model.validAt(safety.commitIndex).find((life) => life.name === name);
    const change =
      revoked !== undefined
        ? pick(random, [
            { kind: "revoke-key", name },
            {
              kind: "revoke-key-by-id",
              id: [...model.lives].find(([, life]) => life === revoked)![0],
            },
          ])
        : { kind: "create-key", name, grants, key: { id, secret, createdAt: 0, expiresAt } };
    this.#submit(this.#operator, { kind: "access", change }, {}, ({ reply }) => {
      this.#later(4, () => this.#manage());
      if (change.kind !== "create-key" || reply?.answer?.kind !== "changed") return;
      const named = keysOf({ kind: "named", bytes, keyInfo: { id, name, child: null } });
      const holder = { id, prefix, expiresAt: (expiresAt ?? Infinity) - simulatedEpochMs };
      if (random.below(3) > 0) return this.#addHolder(named, holder);
      const own = prefixGrants({ read: [], write: [`${prefix}1`] });
      const child = makeChildKey(named.of("named"), {
        grants: own,
        ttlMs: 2 ** 47,
        unixMs: 0,
        random,
      });
      this.#addHolder(keysOf(parseSecret(child)), { ...holder, prefix: `${prefix}1` });
    });
    const holder = this.#holders.find(({ id }) => model.lives.get(id) === revoked);
    if (holder !== undefined) this.#raceRevocation(holder);
  }

  /** Sends requests right behind a revocation, so that some reach the log before it is applied. */
  #raceRevocation(holder: Holder): void {
    for (const ms of [0, 1, 2, 4]) this.#world.after(ms, () => this.#request(holder));
  }

  #keepRequesting(holder: Holder): void {
    this.#request(holder, () => this.#later(1, () => this.#keepRequesting(holder)));
  }

  #addHolder(keys, parts): void {
    if (!this.#isRunning) return;
    if (this.#holders.length === 4) this.#close(this.#holders.shift()!);
    const holder: Holder = { ...parts, client: this.#world.cluster.client(keys), isClosed: false };
    this.#holders.push(holder);
    for (const prefix of [holder.prefix, pick(this.#random, ["", ...prefixes])])
      this.#watch(holder, prefix);
    this.#keepRequesting(holder);
    this.#keepRequesting(holder);
  }

  #close(holder: Holder): void {
    holder.isClosed = true;
    holder.client.close();
  }

  #watch(holder: Holder, prefix: string): void {
    const { model } = this.#world;
    const onEvents = (events): void => {
      for (const { key, value } of events) {
        this.counts.events += 1;
        check(key.startsWith(holder.prefix), `a key for ${holder.prefix} has watched ${key}`);
        const index = model.permitted.get(toBinaryString(value))?.index ?? Infinity;
        check(
          index < model.lives.get(holder.id)!.revokedAt,
          `a revoked key has watched entry ${index}`,
        );
      }
    };
    const onEnded = ({ denial }): void => {
      if (denial === undefined) return;
      this.counts.watchesEnded += 1;
      this.#checkDenial(holder, prefix, denial);
    };
    holder.client.watch({ prefix, from: 1 }, { onEvents, onEnded });
  }

  #request(holder: Holder, onAnswered = (): void => {}): void {
    if (holder.isClosed) return;
    const [random, startedAt] = [this.#random, this.#world.now];
    const key = random.below(4) > 0 ? `${holder.prefix}1` : `${pick(random, prefixes)}2`;
    const text = `${holder.id} ${holder.prefix} ${++this.#lastId}`;
    const put = putOperation(key, encodeUtf8(text));
    const txn = {
      kind: "txn",
      compare: { kind: "and", operands: [] },
      success: [put],
      failure: [],
    };
    const operation = pick(random, [put, txn, getOperation(key)]);
    const consistency = pick(random, ["linearizable", "anywhere", "stale", "stale"]);
    this.#submit(holder.client, operation, { consistency }, (result) => {
      onAnswered();
      if (result.kind === "rejected") this.#rejected.push(text);
      const denial = result.denial ?? result.reason?.denial;
      if (denial !== undefined) this.#checkDenial(holder, key, denial);
      if (result.kind !== "committed") return;
      const { model, plan } = this.#world;
      const { revokedAt, revokedTime } = model.lives.get(holder.id)!;
      const what = `${consistency} ${operation.kind} of ${key} with a key for ${holder.prefix}`;
      check(key.startsWith(holder.prefix), `a ${what} was answered`);
      check(result.index < revokedAt, `a ${what} was answered after its revocation`);
      const isValid = startedAt < holder.expiresAt || hasWrongClocks(plan);
      check(isValid, `a ${what} was answered after its expiry`);
      const staleMs =
        consistency === "stale" ? accessTiming.staleMsMax * maxClockSlowdown(plan) : 0;
      check(startedAt <= revokedTime + staleMs, `a ${what} was answered long after its revocation`);
      this.counts[operation.kind === "get" ? "read" : "written"] += 1;
    });
  }

  /** Checks that the reason given for a denial is true. */
  #checkDenial(holder: Holder, key: string, { kind }): void {
    const isTrue = {
      keys: !key.startsWith(holder.prefix),
      unknown: this.#world.model.lives.get(holder.id)!.revokedAt < Infinity,
      expired:
        this.#world.now >= holder.expiresAt ||
        (holder.expiresAt < Infinity && hasWrongClocks(this.#world.plan)),
    }[kind];
    check(isTrue === true, `a valid key for ${holder.prefix} was denied "${key}": ${kind}`);
    this.counts[kind === "keys" ? "outside" : "ended"] += 1;
  }

  finish(): void {
    this.#isRunning = false;
    for (const holder of this.#holders.splice(0)) this.#close(holder);
  }

  addressNames(): readonly string[] {
    const clients = [this.#operator, ...this.#holders.map(({ client }) => client)];
    return clients.map(({ address }) => formatAddress(address));
  }

  checkEnd(): void {
    for (const text of this.#rejected)
      check(
        !this.#world.model.permitted.has(text),
        `the rejected write ${text} may have had an effect`,
      );
  }

  // These hooks do nothing, because new holders replace the old ones and no request is retried.
  readonly canReach = () => true;
  readonly restartClient = () => {};
  readonly requestFromAll = () => () => null;
  readonly progressProblem = () => null;
}

export function runAccess(seed: number) {
  // Use the default store limits, because the model does not implement session limits.
  const plan = { ...drawPlan(seed), storeLimits, raisedLimits: {} };
  const world = new World(plan, { createModel: () => new AccessModel() });
  world.model.now = () => world.now;
  const clients = new AccessClients(world);
  const { failure } = runPhases(world, clients);
  return { failure, counts: { ...world.model.counts, ...clients.counts } };
}
