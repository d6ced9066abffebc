/** Tests the store ID, the session and lease IDs that depend on it, and the restore mark. */
import { describe, expect, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { featureLevel, logIndex, millis, term } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { formatSexp } from "../../../src/base/sexpr.ts";
import { formatRestoreMark } from "../../../src/client/restore-mark.ts";
import { decodeCommand, encodeCommand } from "../../../src/operations/encoding.ts";
import { identityToSexp } from "../../../src/operations/identity.ts";
import { chooseStoreId, chooseSuccessor } from "../../../src/operations/revision-jump.ts";
import { validateOperation } from "../../../src/operations/validation.ts";
import { fullStatus } from "../../../src/protocol/status.ts";
import { storeDefinition } from "../../../src/store/machine.ts";
import { recoveryJumpEntries } from "../../../src/store/recovery-jump.ts";
import { put } from "./session-store.ts";

const monday = Date.UTC(2030, 0, 7);
const grant = { kind: "lease-grant", ttlMs: 5000, lease: 0 };

class TestStore {
  machine = storeDefinition().create();
  log = [];
  #sequence = 0;

  constructor(level = 3) {
    this.machine.setLevel(featureLevel(level));
  }

  static named(seed, unixMs = monday) {
    const store = new TestStore();
    store.apply(chooseStoreId(seededRandom(seed), unixMs));
    return store;
  }

  get identity() {
    return this.machine.query({ kind: "identity" }, null).identity;
  }

  apply(command) {
    const index = logIndex(this.log.length + 1);
    const body = encodeCommand(command);
    this.log.push({ index, term: term(1), time: millis(0), kind: "command", body });
    return this.machine.apply(body, { index, time: millis(0) }, null);
  }

  register() {
    return this.apply({ kind: "register", nonce: 1 }).session;
  }

  write(operation, session = this.register()) {
    const sequence = ++this.#sequence;
    return this.apply({ kind: "request", session, sequence, acknowledged: 1, operation });
  }

  restart() {
    const { level } = this.machine.store;
    const [reader, loader] = [this.machine.snapshot(1000), storeDefinition().restore(level)];
    for (let block = reader.next(); block !== null; block = reader.next())
      if (block.bytes.length > 0) expect(loader.add(block)).toBe("added");
    this.machine = must(loader.finish(), "the snapshot is valid");
  }
}

const successor = (seed, parent = 0) =>
  chooseSuccessor({ random: seededRandom(seed), parent, unixMs: monday + 5000, knownRevision: 9 });
const begin = (mark, next = null, more = {}) => ({
  kind: "restore-begin",
  mark,
  successor: next,
  ...more,
});

test("two stores with identical logs do not recognize each other's sessions or leases", () => {
  const [first, second] = [TestStore.named(1), TestStore.named(2, monday + 1000)];
  const [session] = [first.register(), second.register()];
  const [old, young] = [first.write(grant).lease, second.write(grant).lease];
  expect(second.write(put("k", 1), session)).toEqual({ kind: "session-unknown" });
  expect(young).toBeGreaterThan(old);
  expect(second.write({ kind: "lease-revoke", lease: old }).kind).toBe("lease-unknown");
});

describe("the lineage", () => {
  const named = (level) => {
    const store = new TestStore(level);
    store.apply(chooseStoreId(seededRandom(1), monday));
    return store;
  };
  const lineageOf = (store) => {
    store.restart();
    return store.machine.store.lineage;
  };
  const configure = ({ machine }, ...ids) =>
    machine.onConfiguration({
      memberInfo: ids.map((id) => ({ id, address: id > 0 ? { host: `db-${id}`, port: 1 } : null })),
    });

  test("records how and when the store began", () => {
    const store = named(7);
    expect(lineageOf(store).origin).toEqual({ kind: "founded", unixMs: monday });
    store.write(begin("m", successor(2)));
    store.write({ kind: "restore-end", mark: "m" });
    expect(lineageOf(store).origin).toEqual({ kind: "restored", unixMs: monday + 5000 });
    store.apply({ ...chooseStoreId(seededRandom(3), monday + 9000), isRecovery: true });
    expect(lineageOf(store).origin).toEqual({ kind: "recovered", unixMs: monday + 9000 });
    store.write(begin("n"));
    store.write({ kind: "restore-end", mark: "n", parent: 2 ** 45 });
    expect(lineageOf(store).origin).toEqual({ kind: "restored", unixMs: monday + 9000 });
  });

  test.each([
    [10, "m", "operator"],
    [10, formatRestoreMark({ target: '"isAutomatic":true' }), "operator"],
    [10, formatRestoreMark({ isAutomatic: true, suspendsQuota: true }), undefined],
    [9, "m", undefined],
  ])("at level %d, records a restore with the mark %s as made by: %s", (level, mark, by) => {
    const [empty, used] = [named(level), named(level)];
    empty.write(begin(mark, successor(2)));
    used.write(begin(mark));
    used.write({ kind: "restore-end", mark, parent: 2 ** 45 });
    for (const store of [empty, used]) expect(lineageOf(store).origin.by).toBe(by);
  });

  test("has no origin if the store had keys before it had an ID", () => {
    const store = new TestStore(2);
    store.write(put("k", 1));
    store.machine.setLevel(featureLevel(7));
    store.apply(chooseStoreId(seededRandom(1), monday));
    expect(lineageOf(store).origin).toBeNull();
  });

  test("keeps the founder's address and the 31 latest others", () => {
    const store = named(7);
    for (let id = 2; id <= 40; id++) configure(store, 0, id - 1, id);
    const { members } = lineageOf(store);
    expect(members.map(({ id }) => id)).toEqual([
      1,
      ...Array.from({ length: 31 }, (_, at) => at + 10),
    ]);
    expect(members[0].address).toBe("db-1:1");
  });

  test("keeps both addresses of a member that has moved", () => {
    const store = named(7);
    for (const host of ["old", "new", "new"])
      store.machine.onConfiguration({ memberInfo: [{ id: 1, address: { host, port: 1 } }] });
    expect(lineageOf(store).members.map(({ address }) => address)).toEqual(["old:1", "new:1"]);
  });

  test("is empty at level 6, whose snapshots 0.5.0 must be able to read", () => {
    const store = named(6);
    configure(store, 1, 2);
    expect(store.machine.store.lineage).toEqual({ origin: null, members: [] });
  });
});

test("two stores issue different lease IDs even if the clock is wrong", () => {
  const [first, second] = [TestStore.named(1, 0), TestStore.named(2, 0)];
  expect(first.write(grant).lease).not.toBe(second.write(grant).lease);
});

test("an upgrade preserves sessions, leases and revisions, and a second store ID is ignored", () => {
  const store = new TestStore(2);
  const session = store.register();
  const { lease } = store.write(grant, session);
  store.write(put("k", 1), session);
  expect([session, lease]).toEqual([1, 2]);
  const naming = chooseStoreId(seededRandom(1), monday);
  expect(store.apply(naming)).toBeNull();
  store.machine.setLevel(featureLevel(3));
  store.apply(naming);
  store.apply(chooseStoreId(seededRandom(2), monday));
  expect(store.identity).toEqual({ id: naming.id, parent: 0, unnamedUntil: 2, restoreMark: null });
  expect(store.write({ kind: "lease-keep-alive", lease }, session).kind).toBe("lease-renewed");
  expect(store.write(put("k", 1), session).revision).toBe(3);
});

test("a client cannot assign the store an ID", () => {
  const command = encodeCommand(chooseStoreId(seededRandom(1), monday));
  expect(new TestStore().machine.validate(command)).toBeNull();
});

test("the store's identity survives a snapshot and a round trip through the status format", () => {
  const store = TestStore.named(1);
  store.write(begin('from "süd"\n', successor(2, 77)));
  const { identity } = store;
  store.restart();
  expect(store.identity).toEqual(identity);
  expect(store.register()).toBe(identity.id + store.log.length);
  expect(fullStatus.parse(`(node 1 ${formatSexp(identityToSexp(identity))})`).identity).toEqual(
    identity,
  );
});

describe("a restore", () => {
  test("turns an empty store into a successor and ends its earlier sessions and leases", () => {
    const store = TestStore.named(1);
    const [other, own] = [store.register(), store.register()];
    const { lease } = store.write(grant, other);
    const next = successor(2, 77);
    expect(store.write(begin("a", next), own).identity).toEqual({
      ...{ id: next.id, parent: 77, unnamedUntil: 0, restoreMark: "a" },
    });
    expect(store.write(put("k", 1), other).kind).toBe("session-unknown");
    expect(store.write({ kind: "lease-keep-alive", lease }, own).kind).toBe("lease-unknown");
    expect(store.write(put("k", 1), own).revision).toBe(next.revision + 1);
    expect(store.write(grant).lease).toBeGreaterThan(next.revision);
  });

  test("can be resumed with the same mark, and keeps the same store ID", () => {
    const store = TestStore.named(1);
    const { identity } = store.write(begin("a", successor(2)));
    store.write(put("k", 1));
    expect(store.write(begin("a", successor(3)))).toEqual({ kind: "identity", identity });
    for (const step of [begin("b", successor(3)), begin("b"), { kind: "restore-end", mark: "b" }])
      expect(store.write(step)).toEqual({
        kind: "restore-refused",
        reason: "other-restore",
        identity,
      });
    const complete = { kind: "identity", identity: { ...identity, restoreMark: null } };
    for (const _ of [1, 2])
      expect(store.write({ kind: "restore-end", mark: "a" })).toEqual(complete);
    expect(store.write(begin("a", successor(3))).reason).toBe("not-empty");
  });

  test("in place records its parent store when it ends, but only at level 4 or higher and with the matching mark", () => {
    const store = TestStore.named(1);
    const { id } = store.identity;
    const end = (mark) => ({ kind: "restore-end", mark, parent: 77 });
    store.write(begin("a"));
    expect(store.write(end("a"))).toBeNull();
    store.machine.setLevel(featureLevel(4));
    expect(store.write(end("b")).reason).toBe("other-restore");
    const successor = { id, parent: 77, unnamedUntil: 0, restoreMark: null };
    expect(store.write(end("a")).identity).toEqual(successor);
    expect(store.write({ ...end("a"), parent: 78 }).identity).toEqual(successor);
  });

  test("in place only sets the mark, and can take over from another restore", () => {
    const store = TestStore.named(1);
    const { identity } = store;
    store.write(put("k", 1));
    expect(store.write(begin("a")).identity).toEqual({ ...identity, restoreMark: "a" });
    expect(store.write(begin("b", null, { replaces: "c" })).reason).toBe("other-restore");
    expect(store.write(begin("b", null, { replaces: "a" })).identity.restoreMark).toBe("b");
  });

  test("is rejected if its mark or store ID is out of range", () => {
    const invalid = [begin(""), begin("é".repeat(513)), begin("a", { ...successor(1), id: 5 })];
    for (const step of invalid) expect(validateOperation(step)).toBe("invalid-restore");
  });
});

for (const unixMs of [monday + 1000, 0])
  test(`a recovery at time ${unixMs} creates a successor with no sessions and with lease IDs above those in the lost entries`, () => {
    const [store, lost] = [TestStore.named(1), TestStore.named(1)];
    const { id } = store.identity;
    const session = store.register();
    const highest = Math.max(...Array.from({ length: 50 }, () => lost.write(grant).lease));
    const random = seededRandom(2);
    for (const entry of recoveryJumpEntries(store.log, { snapshotRevision: 1, unixMs, random }))
      store.apply(
        entry.kind === "level" ? { kind: "expire", leases: [] } : decodeCommand(entry.body),
      );
    expect(store.identity).toMatchObject({ parent: id, unnamedUntil: 0 });
    expect(store.identity.id).not.toBe(id);
    expect(store.write(put("k", 1), session).kind).toBe("session-unknown");
    expect(store.write(put("k", 1)).revision).toBeGreaterThan(highest);
    expect(store.write(grant).lease).toBeGreaterThan(highest);
  });
