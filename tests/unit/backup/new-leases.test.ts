/** Tests the leases that an import or a restore creates for saved keys. */
import { expect, test } from "bun:test";
import { NewLeases } from "../../../src/backup/new-leases.ts";
import { destinationOf, leases, saved } from "./fake-destination.ts";

test("an existing lease matches at most one saved lease, which must have the same TTL", async () => {
  const own = await new NewLeases(destinationOf({ leases })).matcher(3);
  expect([own(saved(4), 4), own(saved(9), 9), own(saved(4), 5), own(saved(4, 7), 5)]).toEqual([
    true,
    true,
    false,
    false,
  ]);
  const other = await new NewLeases(destinationOf({ leases })).matcher(2);
  for (const [id, current, isSame] of [
    [4, 4, false],
    [4, 8, false],
    [4, 5, true],
    [4, 5, true],
    [4, 6, false],
    [9, 5, false],
    [9, 6, true],
  ])
    expect([id, current, other(saved(id), current)]).toEqual([id, current, isSame]);
});

test("a lease is created once, and is recreated only if it disappears before its TTL is up", async () => {
  const destination = destinationOf({ leases });
  const made = new NewLeases(destination);
  const find = (lease, created = 70) => made.find(lease, 3, async () => created);
  expect([await find(saved(0)), await find(saved(0))]).toEqual(["created", "created"]);
  expect(await find(saved(9), 0)).toBe("created");
  expect(await Promise.all([find(saved(9)), find(saved(9))])).toEqual(["created", 70]);
  made.onEnded(saved(9), 71);
  expect(await find(saved(9))).toBe(70);
  destination.connection.client.now += 999;
  made.onEnded(saved(9), 70);
  expect(await find(saved(9))).toBe("created");
  destination.connection.client.now += 1000;
  made.onEnded(saved(9), 70);
  expect([await find(saved(9)), (await made.matcher(3))(saved(9), 70)]).toEqual([null, false]);
  expect([await find(saved(4)), await find(saved(5, 7))]).toEqual([4, "created"]);
  made.onEnded(saved(4, 1000, 9000), 4);
  expect(await find(saved(4, 1000, 9000))).toBe("created");
});

test.each([
  ["its own cluster", 3, 4],
  ["another cluster", 2, "created"],
  ["an unknown cluster", null, "created"],
])(
  "a key joins a lease with the same ID and TTL only in its own cluster (from %s)",
  async (_, cluster, lease) => {
    const made = new NewLeases(destinationOf({ leases }));
    expect(await made.find(saved(4), cluster, async () => 70)).toBe(lease);
  },
);
