/** Generators of random store operations for property tests. */

import { type Revision, revision as toRevision } from "../../../src/base/ids.ts";
import {
  type Compare,
  comparedFields,
  comparisonOperators,
  type KeyExpiry,
  type KeyRange,
  type Operation,
  type PutCondition,
  storeLimits,
  type TxnOperation,
} from "../../../src/operations/command.ts";
import { fc } from "../../support/harness/properties.ts";

const kind = <Kind extends string>(name: Kind) => fc.constant(name);

/** Returns a generator of operations that are built from the given keys, values and numbers. */
export function operationsWith(parts: {
  readonly key: fc.Arbitrary<string>;
  readonly value: fc.Arbitrary<Uint8Array>;
  readonly revision: fc.Arbitrary<number>;
  readonly lease: fc.Arbitrary<number>;
  readonly ttlMs: fc.Arbitrary<number>;
  readonly by: fc.Arbitrary<number>;
}): fc.Arbitrary<Operation> {
  const { key, value, lease, ttlMs, by } = parts;
  const revision = parts.revision.map(toRevision);
  const atRevision = fc.oneof(fc.constant(toRevision(0)), revision);
  const current = fc.constant<Revision>(toRevision(0));
  const bound = fc.oneof(fc.constant(""), key);
  const range = { prefix: bound, from: bound, to: bound };
  const limit = fc.oneof(
    fc.integer({ min: 1, max: 4 }),
    fc.integer({ min: 1, max: storeLimits.listKeysMax }),
  );
  const condition: fc.Arbitrary<PutCondition> = fc.oneof(
    fc.constantFrom<PutCondition>({ kind: "always" }, { kind: "absent" }),
    fc.record({ kind: kind("revision"), revision }),
  );
  const withLease = fc.record({ kind: kind("lease"), lease });
  const expiry: fc.Arbitrary<KeyExpiry> = fc.oneof(
    withLease,
    fc.record({ kind: kind("ttl"), ttlMs }),
  );
  const keep = fc.constant({ kind: "keep" } as const);
  const update = { kind: kind("update"), key, value: fc.option(value, { freq: 2 }) };
  const get = { kind: kind("get"), key };
  const list = { kind: kind("list"), ...range, after: bound, limit, includeValues: fc.boolean() };
  const incr = fc.oneof(
    fc.record({ kind: kind("incr"), key, by }),
    fc.record({ kind: kind("incr"), key, by, ttlMs }),
  );
  const remove = fc.record({ kind: kind("delete"), key });
  const removeRange = fc.record({ kind: kind("delete-range"), ...range });

  const keys: fc.Arbitrary<string | KeyRange> = fc.oneof(
    { weight: 3, arbitrary: key },
    { weight: 1, arbitrary: fc.record(range) },
  );
  const relation = fc.constantFrom(...comparisonOperators);
  const field = fc.constantFrom(...comparedFields, "delay" as const);
  const { compare } = fc.letrec<{ compare: Compare }>((tie) => ({
    compare: fc.oneof(
      { maxDepth: 4, withCrossShrink: true },
      fc.record({ kind: kind("exists"), keys }),
      fc.record({ kind: kind("number"), field, keys, relation, operand: parts.revision }),
      fc.record({ kind: kind("value"), keys, relation, value }),
      fc.record({ kind: kind("not"), operand: tie("compare") }),
      fc.record({
        kind: fc.constantFrom("and" as const, "or" as const),
        operands: fc.array(tie("compare"), { maxLength: 3 }),
      }),
    ),
  }));
  const { txn } = fc.letrec<{ txn: Extract<TxnOperation, { kind: "txn" }>; step: TxnOperation }>(
    (tie) => ({
      step: fc.oneof(
        { maxDepth: 3, withCrossShrink: true },
        fc.record({
          ...{ kind: kind("put"), key, value },
          condition: fc.constant({ kind: "always" } as const),
          expiry: fc.option(expiry),
        }),
        fc.record({
          ...update,
          condition: fc.constant({ kind: "always" } as const),
          expiry: fc.option(fc.oneof(expiry, keep)),
        }),
        remove,
        removeRange,
        fc.record({ ...get, revision: current }),
        fc.record({ ...list, revision: current }),
        incr,
        tie("txn"),
      ),
      txn: fc.record({
        ...{ kind: kind("txn"), compare },
        success: fc.array(tie("step"), { maxLength: 4 }),
        failure: fc.array(tie("step"), { maxLength: 4 }),
      }),
    }),
  );

  return fc.oneof(
    fc.record({ kind: kind("put"), key, value, condition, expiry: fc.option(expiry) }),
    fc.record({ ...update, condition, expiry: fc.option(fc.oneof(expiry, keep)) }),
    remove,
    removeRange,
    fc.record({ kind: kind("cas"), key, expected: value, value }),
    fc.record({ ...get, revision: atRevision }),
    fc.record({ ...list, revision: atRevision }),
    fc.record({ ...list, revision: atRevision, isReversed: fc.constant(true) }),
    fc.record({ kind: kind("count"), ...range, after: bound, revision: atRevision }),
    fc.record({ kind: kind("history"), key, before: atRevision, limit }),
    incr,
    txn,
    fc.constant<Operation>({ kind: "noop" }),
    fc.record({ kind: kind("compact"), revision }),
    fc.record({
      kind: kind("jump"),
      revision: revision.filter((target) => target <= storeLimits.jumpRevisionMax),
      compactsAlways: fc.boolean(),
    }),
    fc.record({ kind: kind("lease-grant"), ttlMs, lease: fc.oneof(fc.constant(0), lease) }),
    fc.record({ kind: kind("lease-revoke"), lease }),
    fc.record({ kind: kind("lease-revoke"), lease, untilRevision: revision }),
    fc.record({ kind: kind("lease-keep-alive"), lease }),
    fc.record({ kind: kind("leases-keep-alive"), leases: fc.array(lease, { maxLength: 4 }) }),
    fc.record({ kind: kind("lease-keys"), lease, after: bound }),
    fc.record({ kind: kind("leases"), after: fc.oneof(fc.constant(0), lease), limit }),
  );
}

/**
 * Generates operations from a small set of keys, values and numbers, so that the operations
 * interact with each other.
 */
export const anyOperation: fc.Arbitrary<Operation> = operationsWith({
  key: fc.constantFrom("a", "aa", "ab", "b", "b\xff", "b\xffz", "c\0", "é", "\xff"),
  value: fc
    .constantFrom("", "x", "z", "y\n", "7", "-7", "9007199254740990")
    .map((text) => new TextEncoder().encode(text)),
  revision: fc.nat(30),
  lease: fc.integer({ min: 1, max: 30 }),
  ttlMs: fc.integer({ min: storeLimits.leaseMsMin, max: 200 }),
  by: fc.oneof(fc.constantFrom(1, -1, 2), fc.integer()),
});
