/** Compares the TTL table with a plain map, and checks its memory use. */
import { expect, test } from "bun:test";
import { seededRandom } from "../../../src/base/random.ts";
import { TtlTable } from "../../../src/store/leases/ttl-table.ts";

/**
 * Returns a table whose keys have only `hashes` distinct hash values. A small number forces
 * collisions.
 */
function tableWithKeys(hashes: number) {
  const leaseOf = new Map<string, number>();
  const hashOf = (key: string) => (Number(key) % hashes) - 5;
  const keysWith = (hash: number, lease: number) =>
    [...leaseOf].filter(([key, id]) => id === lease && hashOf(key) === hash).map(([key]) => key);
  return { leaseOf, table: new TtlTable({ hashOf, keysWith }) };
}

test("the TTL table matches a map while its blocks split and merge, and a frozen copy does not change", () => {
  const random = seededRandom(7);
  const { table, leaseOf } = tableWithKeys(97);
  const ttls = new Map<number, { deadline: number; ttlMs: number }>();
  const all = () =>
    [...new Set(leaseOf.values())]
      .sort((a, b) => a - b)
      .map((lease) => ({ lease, ...ttls.get(lease)! }));
  let frozen = { actual: table.freeze(), expected: all() };
  for (let step = 1; step <= 12_000; step++) {
    const key = `${random.below(2000)}`;
    const previous = leaseOf.get(key);
    const isEmptying = step % 6000 > 3000;
    leaseOf.delete(key);
    if (!isEmptying) {
      const lease = [1, 1 + random.below(500), 1000 + step][random.below(3)]!;
      if (!table.has(lease)) ttls.set(lease, { deadline: random.below(1000), ttlMs: step });
      table.hold(lease, ttls.get(lease)!);
      table.attach(lease, key);
      leaseOf.set(key, lease);
    }
    if (previous !== undefined) table.detach(previous, key);
    if (step % 500 > 0) continue;
    expect([...frozen.actual]).toEqual(frozen.expected);
    frozen = { actual: table.freeze(), expected: all() };
    ttls.set(1, { ...ttls.get(1)!, deadline: random.below(1000) });
    table.setDeadline(1, ttls.get(1)!.deadline);
    const shared = [...leaseOf].filter(([, id]) => id === 1).map(([name]) => name);
    expect([...table.keysOf(1)].sort()).toEqual(shared.sort());
    expect([table.countOf(1), table.size]).toEqual([shared.length, leaseOf.size]);
    expect(table.firstDeadline).toBe(Math.min(...all().map(({ deadline }) => deadline)));
    const due = all().filter(({ deadline }) => deadline <= 500);
    expect([...table.due(500)]).toEqual(due.map(({ lease }) => lease));
    expect(table.after(1)).toBe(all()[1]!.lease);
  }
  for (const [key, lease] of leaseOf) table.detach(lease, key);
  expect([table.isEmpty, table.isHolding, table.hash]).toEqual([true, false, 0]);
});

test("the TTL table uses less than 44 bytes per key, even after most keys have been removed", () => {
  const { table } = tableWithKeys(2 ** 31);
  const random = seededRandom(1);
  const ids = Array.from({ length: 20_000 }, (_, at) => at + 1);
  for (const id of ids) {
    table.hold(id, { deadline: id, ttlMs: 100 });
    table.attach(id, `${id}`);
  }
  expect(table.allocatedBytes / table.size).toBeLessThan(33);
  while (ids.length > 2000) {
    const [id] = ids.splice(random.below(ids.length), 1);
    table.detach(id!, `${id}`);
    if (ids.length % 500 === 0) expect(table.allocatedBytes / table.size).toBeLessThan(44);
  }
});
