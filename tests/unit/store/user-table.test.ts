/** What the table of etcd's users has computed must not outlast a change. */
import { expect, test } from "bun:test";
import { UserTable } from "../../../src/store/access/user-table.ts";

test("rights and digests that were used before a change are computed again after it", () => {
  const users = new UserTable();
  const seen = [["root"], []].map((roles, passwordIndex) => {
    users.byName.set("ann", { roles, passwordHash: "h", passwordIndex });
    users.onChanged();
    return { isRoot: users.rightsOf("ann").user.isRoot, digest: users.digestOf("ann") };
  });
  expect(seen.map(({ isRoot }) => isRoot)).toEqual([true, false]);
  expect(seen[1].digest).not.toBe(seen[0].digest);
});
