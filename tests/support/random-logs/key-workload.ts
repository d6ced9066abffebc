/** Generates entries for everything but queues: keys, leases, sessions, clocks and restores. */
import { fromBinaryString } from "../../../src/base/bytes.ts";
import { cachePrefixOf } from "../../../src/operations/cache-keys.ts";
import { channelKeyOf } from "../../../src/operations/channel-keys.ts";
import { comparisonOperators, listAllKeys } from "../../../src/operations/command.ts";
import { counterKeyOf } from "../../../src/operations/counter-keys.ts";
import { storeIdRange } from "../../../src/operations/identity.ts";
import { times } from "../../unit/store/queue-store.ts";
import { put, range, remove, txn, type Workload } from "./log-recorder.ts";

const cache = cachePrefixOf("c");
const lockKeys = ["lock/a/00000000000a", "lock/a/00000000000b", "elect/a"];

export const keyWorkload: Workload = (log) => {
  const write = log.connect();
  const named = log.connectWithNamedKey(write, ["k", "lock/", "c", "rate-limit/"], 20_000);
  const level = (): number => log.store.level;
  const key = (): string =>
    log.pick(
      ...times(3, () => `k${log.random.below(6)}`),
      `${cache}${log.random.below(12)}`,
      log.pick(...lockKeys),
      log.pick(channelKeyOf("c"), counterKeyOf(log.pick("a", "b")), "\xff"),
    );
  const prefix = (): string => log.pick("k", "k1", "lock/", cache, "");
  const value = (): string =>
    log.pick("", "1", "-7", "007", "9007199254740991", "v".repeat(log.pick(600, 3000, 15_000)));
  const bytes = (): Uint8Array => fromBinaryString(value());
  const lease = (): number => log.pick(7001, ...log.store.leases.byId.keys());
  const revision = (): number => log.store.keys.revisionOf(key());
  const ttlMs = (): number => log.pick(100, 1000, 60_000);
  const expiry = (): object | null =>
    log.pick(
      null,
      null,
      { kind: "lease", lease: lease() },
      { kind: "ttl", ttlMs: ttlMs() },
      level() < 3 ? null : { kind: "at", expiresAt: log.unixMs + log.pick(-50, 500, 5000) },
    );
  const condition = (): object =>
    log.pick({ kind: "always" }, { kind: "absent" }, { kind: "revision", revision: revision() });
  const compare = (): object => {
    const [keys, relation] = [log.pick(key(), range(prefix())), log.pick(...comparisonOperators)];
    const field = log.pick("revision", "created", "version", "lease", "count");
    return log.pick<() => object>(
      () => ({ kind: "exists", keys }),
      () => ({ kind: "number", field, keys, relation, operand: log.pick(0, 1, revision()) }),
      () => ({ kind: "value", keys, relation, value: bytes() }),
      () => ({ kind: "not", operand: compare() }),
      () => ({ kind: log.pick("and", "or"), operands: times(log.random.below(3), compare) }),
    )();
  };
  const unbounded = (): object => log.pick({}, log.fromLevel(2, { isUnbounded: true }));
  const increment = (counter: string): object => ({
    ...{ kind: "incr", key: counter, by: log.pick(1, -3, 1000) },
    ...log.pick({}, log.fromLevel(2, { ttlMs: ttlMs() })),
  });
  const admit = (): object => ({
    ...{ kind: "admit", key: `rate-limit/${log.random.below(3)}`, limit: log.pick(2, 9) },
    ...{ windowMs: log.pick(200, 3000), cost: log.pick(1, 2) },
    ...log.pick({}, log.fromLevel(3, { mode: log.pick("count", "look", "refund") })),
  });
  const update = (): object => ({
    ...{ kind: "update", key: key(), value: log.pick(null, bytes()) },
    ...{ condition: { kind: "always" }, expiry: log.pick(expiry(), { kind: "keep" }) },
  });
  const steps = (): object[] =>
    log.pick<() => object[]>(
      () => [put(key(), value(), expiry())],
      () => [put(key(), value())],
      () => [remove(key())],
      () => [increment(key())],
      () => [{ kind: "get", key: key(), revision: 0 }],
      () => [{ ...listAllKeys, prefix: prefix(), includeValues: true }],
      () => [put(channelKeyOf("c"), value()), remove(channelKeyOf("c"))],
      () => (level() < 2 ? [] : [log.pick(admit, update)()]),
      () => (log.onceIn(4) ? [{ kind: "delete-range", ...range(prefix()) }] : []),
      () => (log.onceIn(2) ? [transaction()] : []),
    )();
  const branch = (): object[] => times(log.pick(1, 2, 4), steps).flat();
  const transaction = (): object =>
    txn(branch(), log.onceIn(2) ? {} : { compare: compare(), failure: steps() });
  const mark = (): string => log.pick("a", '{"suspendsQuota":true}');
  const storeId = (): number => storeIdRange.min + log.random.below(1000) * 1e6;
  const laterRevision = (): number => log.store.keys.revision + log.pick(-1, 0, 50);

  const operation = (): object =>
    log.pick<() => object>(
      ...times(3, () => () => ({ ...transaction(), ...unbounded() })),
      ...times(2, () => () => put(key(), value(), expiry())),
      () => put(key(), value()),
      () => ({ ...put(key(), value(), expiry()), condition: condition() }),
      () => ({ kind: "cas", key: key(), expected: bytes(), value: bytes() }),
      () => ({ ...update(), condition: condition() }),
      () => increment(log.pick(key(), counterKeyOf(`${log.random.below(9)}`))),
      admit,
      () => remove(key()),
      () => ({ kind: "lease-grant", lease: log.pick(0, 7001), ttlMs: ttlMs() }),
      () =>
        log.pick(
          { kind: log.pick("lease-revoke", "lease-keep-alive"), lease: lease() },
          { kind: "leases-keep-alive", leases: [lease(), 7002] },
          { kind: log.pick("noop", "abort") },
          { kind: "delete-range", ...range(prefix()), ...unbounded() },
        ),
    )();

  const rareEvent = (): unknown =>
    log.pick<() => unknown>(
      () => log.setQuota(log.pick(1e9, log.usedBytes + log.pick(1, 500, 9000))),
      () => log.setQuota(Math.max(2000, log.usedBytes), { historyBytes: 9000 }),
      () => log.setClock(log.pick(0, 0, -4000, 4000)),
      () => log.setClock(),
      () => log.add(["member", 7101 + log.random.below(3)]),
      () => write({ kind: "compact", revision: Math.max(1, laterRevision() - 3) }),
      () => write({ kind: "keep-history", durationMs: log.pick(0, 2000) }),
      () => write({ kind: "jump", revision: laterRevision(), compactsAlways: log.onceIn(2) }),
      () => write({ kind: "restore-begin", mark: mark(), successor: null }),
      () => {
        const parent = log.pick({}, log.fromLevel(4, { parent: storeId() }));
        write({ kind: "restore-end", mark: log.store.identity.restoreMark ?? mark(), ...parent });
      },
      () => {
        if (log.onceIn(2)) write({ kind: "delete-range", ...range(""), isUnbounded: true });
        const successor = { id: storeId(), parent: 0, revision: laterRevision() };
        write({ kind: "restore-begin", mark: mark(), successor });
      },
      () => {
        const leasesAbove = 1e6 * log.random.below(9);
        log.apply({ kind: "store-id", id: storeId(), leasesAbove, isRecovery: log.onceIn(2) });
      },
      () => {
        const { session } = log.apply({ kind: "register", nonce: 1 })!;
        for (const [sequence, acknowledged] of times(4, () => [
          log.pick(1, 2, 2000),
          log.pick(1, 2),
        ]))
          log.apply({ kind: "request", session, sequence, acknowledged, operation: operation() });
      },
    )();

  return () => {
    log.pick(write, write, named)(operation());
    if (log.onceIn(12)) log.expire(log.pick(0, 200, 1000));
    if (log.onceIn(6)) rareEvent();
  };
};
