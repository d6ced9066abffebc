/** Tests that the work estimates tell cheap requests from small requests that are expensive. */
import { expect, test } from "bun:test";
import { emptyBytes } from "../../../src/base/bytes.ts";
import { latestLevel } from "../../../src/machine/feature-level.ts";
import { listAllKeys, putOperation } from "../../../src/operations/command.ts";
import { encodeCommand } from "../../../src/operations/encoding.ts";
import { queuePrefixOf } from "../../../src/operations/queues/names-in-keys.ts";
import { queueKeysOf } from "../../../src/operations/queues/queue-keys.ts";
import { workLimits } from "../../../src/replica/admission/limits.ts";
import { storeDefinition } from "../../../src/store/machine.ts";

const machine = storeDefinition().create();
machine.setLevel(latestLevel);
let index = 0;
const apply = (command) => machine.apply(encodeCommand(command), { index: ++index, time: 0 }, null);
const { session } = apply({ kind: "register", nonce: 1 });
const request = (operation) => ({
  kind: "request",
  session,
  sequence: index,
  acknowledged: 1,
  operation,
});
const txn = (parts) => ({
  kind: "txn",
  compare: { kind: "and", operands: [] },
  success: [],
  failure: [],
  ...parts,
});
const range = (name) => ({ prefix: queuePrefixOf(name), from: "", to: "" });
const leaseOf = (name) => (name === "full" ? 7 : 8);
apply(request({ kind: "lease-grant", ttlMs: 1000, lease: 7 }));
const expiry = { kind: "lease", lease: 7 };
const puts = Array.from({ length: 1000 }, (_, at) =>
  putOperation(queuePrefixOf("full") + at, emptyBytes, { expiry }),
);
apply(request(txn({ success: puts })));

const operations = {
  list: (name) => ({ ...listAllKeys, ...range(name) }),
  sizes: (name) => ({ kind: "sizes", ...range(name) }),
  "earlier count": (name) => ({ kind: "count", ...range(name), revision: 1 }),
  "queue query": (name) => ({
    kind: "queue-query",
    topic: "groups",
    ...range(name),
    group: "",
    limit: 480,
  }),
  sweep: (name) => ({ kind: "sweep", ...range(name) }),
  take: (name) => ({
    kind: "take",
    prefix: queueKeysOf(name).waiting,
    into: queueKeysOf(name).running,
    limit: 100,
  }),
  revocation: (name) => ({ kind: "lease-revoke", lease: leaseOf(name) }),
  "list of a lease's keys": (name) => ({ kind: "lease-keys", lease: leaseOf(name) }),
  "range delete in an else branch": (name) =>
    txn({ failure: [{ kind: "delete-range", ...range(name) }] }),
  "nested comparison": (name) =>
    txn({
      compare: {
        kind: "or",
        operands: [{ kind: "not", operand: { kind: "value", keys: range(name) } }],
      },
    }),
};

test.each(Object.entries(operations))("a %s is large only if it meets many keys", (_, create) => {
  expect(machine.work.commandUs(request(create("full")), 50)).toBeGreaterThan(workLimits.smallUs);
  expect(machine.work.commandUs(request(create("empty")), 50)).toBeWithin(1, 100);
});

test("a count of the current keys is small", () => {
  for (const revision of [0, machine.store.keys.revision])
    expect(machine.work.queryUs({ kind: "count", ...range("full"), revision })).toBeWithin(1, 100);
});

test("a read counts as work, but does not bring the next snapshot closer", () => {
  const [{ spentUs }, { appliedUs }] = [machine.work, machine.costs];
  machine.query(listAllKeys, null);
  expect((machine.work.spentUs - spentUs) / machine.work.queryUs(listAllKeys)).toBeCloseTo(1, 1);
  expect(machine.costs.appliedUs).toBe(appliedUs);
});

test("a range that the store will refuse is not charged for deleting its keys", () => {
  for (let part = 0; part < 11; part++) {
    const success = puts.map((_, at) => putOperation(`huge/${part}/${at}`, emptyBytes));
    apply(request(txn({ success })));
  }
  const workOf = (operation) => machine.work.commandUs(request(operation), 0);
  const all = { kind: "delete-range", prefix: "huge/", from: "", to: "" };
  const listUs = workOf({ ...all, kind: "list", limit: machine.store.keys.limits.rangeKeysMax });
  const partUs = workOf({ ...all, prefix: "huge/0/" });
  for (const operation of [all, txn({ success: [all] })]) {
    expect(apply(request(operation)).kind).toBe("range-too-large");
    expect(workOf(operation) / listUs).toBeCloseTo(1, 1);
    expect(workOf({ ...operation, isUnbounded: true })).toBeGreaterThan(10 * partUs);
  }
});

test.each([
  { kind: "delete-range", prefix: "short/", from: "", to: "" },
  { kind: "lease-revoke", lease: 9 },
])("a $kind is much cheaper than writing its keys, as predicted", (operation) => {
  const spentOn = (command) => {
    const { spentUs } = machine.work;
    apply(command);
    return machine.work.spentUs - spentUs;
  };
  apply(request({ kind: "lease-grant", ttlMs: 1000, lease: 9 }));
  const options = { expiry: { kind: "lease", lease: 9 } };
  const success = puts.map((_, at) => putOperation(`short/${at}`, emptyBytes, options));
  const writeUs = spentOn(request(txn({ success })));
  const predictedUs = machine.work.commandUs(request(operation), 0);
  expect(predictedUs / writeUs).toBeWithin(0.1, 0.5);
  expect(spentOn(request(operation)) / predictedUs).toBeWithin(0.9, 2);
});

test("removing a queue's keys counts as more work than removing other keys", () => {
  const [plainUs, queueUs] = ["plain/", queuePrefixOf("removed")].map((prefix) => {
    apply(request(txn({ success: puts.map((_, at) => putOperation(prefix + at, emptyBytes)) })));
    const { spentUs } = machine.work;
    apply(request({ kind: "delete-range", prefix, from: "", to: "" }));
    return machine.work.spentUs - spentUs;
  });
  expect(queueUs).toBeGreaterThan(3 * plainUs);
});
