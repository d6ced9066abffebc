/**
 * Tests access rights as key intervals, and the table of principals in snapshots and after a
 * recovery.
 */

import { expect, test } from "bun:test";
import { encodeUtf8, fromBinaryString } from "../../../src/base/bytes.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { queuePrefix } from "../../../src/client/locks/lock-queue.ts";
import { latestLevel } from "../../../src/machine/feature-level.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { decodeCommand, encodeCommand } from "../../../src/operations/encoding.ts";
import { queuesPrefix } from "../../../src/operations/queues/names-in-keys.ts";
import {
  covers,
  coversKeyBytes,
  keyInterval,
  namePrefixes,
  prefixGrants,
  rangeInterval,
  rightsOf,
} from "../../../src/operations/rights.ts";
import { authorize } from "../../../src/store/access/permissions.ts";
import { storeDefinition } from "../../../src/store/machine.ts";
import { recoveryJumpEntries } from "../../../src/store/recovery-jump.ts";

test("rights cover exactly the keys and ranges that their grants contain", () => {
  const letters = ["\0", "a", "\xff"];
  const longer = (words: string[]) => [
    "",
    ...words.flatMap((word) => letters.map((one) => word + one)),
  ];
  const bounds = longer(longer([""]));
  const keys = longer(bounds);
  const isIn = ({ prefix = "", from, to }, key) =>
    key.startsWith(prefix) && key >= from && (to === "" || key < to);
  const intervals = bounds.flatMap((from) => bounds.map((to) => ({ from, to })));
  const wrong = intervals.filter((first, at) => {
    const granted = [first, intervals[(at * 7) % intervals.length]];
    const { read } = rightsOf(
      granted.map((one) => ({ ...one, access: "read", coversNames: false })),
    );
    const isGranted = (key: string) => granted.some((one) => isIn(one, key));
    const range = { ...intervals[(at * 11) % intervals.length], prefix: bounds[at % 4] };
    const isRangeGranted = keys.filter((key) => isIn(range, key)).every(isGranted);
    return (
      covers(read, rangeInterval(range)) !== isRangeGranted ||
      keys.some((key) => {
        const bytes = { bytes: fromBinaryString(`x${key}x`), from: 1, to: key.length + 1 };
        return [covers(read, keyInterval(key)), coversKeyBytes(read, bytes)].includes(
          !isGranted(key),
        );
      })
    );
  });
  expect(wrong).toEqual([]);
});

test("the store's prefixes for locks, queues and rate limits match the ones that the library uses", () => {
  const locks = ["lock", "elect", "semaphore"].map((kind) => queuePrefix({ kind, name: "" }));
  expect(namePrefixes).toEqual([
    ...locks.map((one) => one.slice(0, -1)),
    queuesPrefix,
    "rate-limit/",
  ]);
});

test("write-only access does not allow operations whose reply depends on the existing value", () => {
  const rights = rightsOf([{ access: "write", from: "", to: "", coversNames: false }]);
  const value = encodeUtf8("1");
  const missingRight = (operation) => authorize({ actor: { name: "u", rights } }, operation)?.right;
  expect(
    [
      putOperation("k", value),
      putOperation("k", value, { condition: { kind: "absent" } }),
      { kind: "cas", key: "k", expected: value, value },
      { kind: "incr", key: "k", by: 1 },
    ].map(missingRight),
  ).toEqual([undefined, "read", "read", "read"]);
});

const author = { serial: 2, name: "a", child: null, isOnBehalf: false };
const key = { id: "1".repeat(32), secret: 7, createdAt: 1, expiresAt: null };
const grants = prefixGrants({ read: [], write: ["a/"] });
const byOperator = (sequence: number, operation) => ({
  ...{ kind: "request", session: 1, sequence, acknowledged: 1, operation },
});
const byKey = (sequence: number, operation) => ({
  ...byOperator(sequence, operation),
  session: 3,
  author,
});
const commands = [
  { kind: "register", nonce: 0 },
  byOperator(1, { kind: "access", change: { kind: "create-key", name: "a", grants, key } }),
  { kind: "register", nonce: 0, author },
  byKey(1, putOperation("a/1", encodeUtf8("1"))),
  byOperator(2, { kind: "compact", revision: 2 }),
  byKey(2, { kind: "lease-grant", ttlMs: 1000, lease: 0 }),
  byOperator(3, putOperation("a/1", encodeUtf8("2"))),
  byKey(3, { kind: "delete", key: "a/1" }),
  byKey(4, putOperation("b/1", encodeUtf8("1"))),
];
const entries = commands.map((command, at) => ({
  ...{ index: at + 1, term: 1, time: 0, kind: "command", body: encodeCommand(command) },
}));

function machineAfter(log) {
  const machine = storeDefinition().create();
  machine.setLevel(latestLevel);
  for (const entry of log) if (entry.kind === "command") machine.apply(entry.body, entry, null);
  return machine;
}

test("a command with an author survives an encoding round trip and requires level 2", () => {
  expect(entries.map(({ body }) => decodeCommand(body))).toEqual(commands);
  expect(storeDefinition().create().apply(entries[2].body, entries[2], null)).toBeNull();
  for (let length = 0; length < entries[3].body.length; length++)
    expect(decodeCommand(entries[3].body.subarray(0, length))).toBeNull();
});

test("a snapshot preserves named keys, the authors of changes, and the owners of sessions and leases", () => {
  const reader = machineAfter(entries).snapshot(1 << 15);
  const loader = storeDefinition().restore(latestLevel);
  for (let block = reader.next(); block !== null; block = reader.next())
    if (block.bytes.length > 0) expect(loader.add(block)).toBe("added");
  const machine = loader.finish();
  const { access, sessions, leases, keys } = machine.store;
  expect(access.byKeyId.get(key.id)).toMatchObject({ name: "a", serial: 2, grants, key });
  expect(
    [sessions.byId.get(1), sessions.byId.get(3), leases.byId.get(6)].map(({ owner }) => owner),
  ).toEqual([undefined, "2", "2"]);
  const { items } = machine.query({ kind: "history", key: "a/1", before: 0, limit: 9 }, null);
  expect(items.map((item) => item.author)).toEqual(["a", undefined, "a"]);
  expect(keys.has("b/1")).toBe(false);
});

test("a recovery revokes all named keys, because the log may be missing a revocation", () => {
  const recover = (log, snapshot) =>
    recoveryJumpEntries(log, {
      snapshotRevision: 1,
      unixMs: 0,
      random: seededRandom(1),
      ...snapshot,
    });
  for (const added of [recover(entries, {}), recover(entries.slice(2), { snapshotHasKeys: true })])
    expect(machineAfter([...entries, ...added]).store.access.byName.size).toBe(0);
});
