/** Tests that the table of etcd users discards its cached results when it changes. */
import { expect, test } from "bun:test";
import { UserTable } from "../../../src/store/access/user-table.ts";

test("cached rights and digests are recomputed after a change", () => {
  const users = new UserTable();
  const seen = [["root"], []].map((roles, passwordIndex) => {
    users.byName.set("ann", { roles, passwordHash: "h", passwordIndex });
    users.onChanged();
    return { isRoot: users.rightsOf("ann").user.isRoot, digest: users.digestOf("ann") };
  });
  expect(seen.map(({ isRoot }) => isRoot)).toEqual([true, false]);
  expect(seen[1].digest).not.toBe(seen[0].digest);
});
