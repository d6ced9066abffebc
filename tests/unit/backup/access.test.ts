/**
 * Tests how a restore handles users, roles and named keys for each combination of backup and
 * cluster.
 */
import { expect, spyOn, test } from "bun:test";
import { formatAccess, planAccess, writeAccess } from "../../../src/backup/restore/access.ts";
import { AccessReader, mapInGroups } from "../../../src/backup/saved-access.ts";
import { formatKeyId } from "../../../src/protocol/encryption.ts";

const access = (fields = {}) => ({
  isAuthEnabled: false,
  isComplete: true,
  roles: [],
  users: [],
  keys: [],
  ...fields,
});
const user = (name, fields = {}) => ({ name, roles: [], passwordHash: "h", ...fields });
const key = (name, id = 1, fields = {}) => ({
  name,
  grants: [],
  key: { id, secret: 1 },
  ...fields,
});
const role = (name, ...keys) => ({
  name,
  permissions: keys.map((key) => ({ access: "read", key, rangeEnd: "" })),
});

/**
 * Plans a restore of `saved` onto `current`. The result has one line in `changes` for each planned
 * change, in group order.
 */
async function plan(
  saved,
  current,
  { relation = "blank", secrets = [], withoutAuth = false } = {},
) {
  using _read = spyOn(AccessReader.prototype, "read").mockResolvedValue(current);
  const destination = {
    source: { statuses: async () => [{ secrets }] },
  };
  const planned = await planAccess(destination, saved, { relation, withoutAuth });
  const changes = planned.groups.flat().map((outer) => {
    const { kind, name, role, key, permission, passwordHash } = outer.change ?? outer;
    const words = [kind, name, role, key?.id ?? key, permission?.key, passwordHash];
    return [...words, outer.quotaBytes].filter((word) => word !== undefined).join(" ");
  });
  return { changes, warnings: planned.warnings, restored: planned.restored };
}

const saved = access({
  roles: [role("kept", "a", "b"), role("new", "n")],
  users: [
    user("same", { roles: ["kept"] }),
    user("changed", { roles: ["new"], passwordHash: "old" }),
    user("added", { roles: ["kept"] }),
  ],
  keys: [key("same-key"), key("reissued", 2), key("limited", 3, { quotaBytes: 9 })],
});
const current = access({
  isAuthEnabled: true,
  roles: [role("kept", "b", "c"), role("extra")],
  users: [user("same", { roles: ["kept"] }), user("changed", { roles: ["kept"] }), user("extra")],
  keys: [key("same-key"), key("reissued", 7), key("extra-key")],
});
const toSaved = [
  "revoke-permission kept c",
  "revoke-role changed kept",
  "add-role new",
  "change-password changed old",
  "add-user added h",
  "grant-permission kept a",
  "grant-permission new n",
  "grant-role changed new",
  "grant-role added kept",
];

test("a blank store ends up with exactly the saved users and named keys, and removals come first", async () => {
  expect(await plan(saved, current, { withoutAuth: true })).toEqual({
    changes: [
      "revoke-key reissued",
      "revoke-key extra-key",
      "disable-auth",
      "delete-user extra",
      ...toSaved.toSpliced(2, 0, "delete-role extra"),
      "create-key reissued 2",
      "create-key limited 3 9",
    ],
    warnings: [],
    restored: { users: 3, roles: 2, namedKeys: 3, isAuthEnabled: false },
  });
  expect(formatAccess({ users: 1, roles: 2, namedKeys: 3 })).toBe(
    "1 user, 2 roles and 3 named keys",
  );
});

test("a store that has users but no data keeps the users that are not in the backup, with a warning", async () => {
  expect(await plan(saved, current, { relation: "new" })).toMatchObject({
    changes: [...toSaved, "create-key limited 3 9"],
    warnings: [
      'not restored, because the name now belongs to another user or key: "reissued"',
      'users and named keys that are not in the backup and were kept: "extra", "extra-key"',
    ],
  });
});

test("if a user and a named key have the same name, the existing one is kept unless the store is blank", async () => {
  const both = access({ users: [user("a")], keys: [key("b")] });
  const swapped = access({ users: [user("b")], keys: [key("a")] });
  expect(await plan(both, swapped, { relation: "new" })).toMatchObject({
    changes: [],
    warnings: [expect.stringMatching(/another user or key: "a", "b"$/)],
  });
  expect((await plan(both, swapped)).changes).toEqual([
    "revoke-key a",
    "delete-user b",
    "add-user a h",
    "create-key b 1",
  ]);
});

test("authentication is enabled after the users are added, and is not disabled if both sides use it", async () => {
  const guarded = access({ isAuthEnabled: true, users: [user("root")] });
  expect((await plan(guarded, access())).changes).toEqual(["add-user root h", "enable-auth"]);
  expect((await plan(guarded, guarded)).changes).toEqual(["enable-auth"]);
  expect(await plan(access(), access({ users: [user("a")] }))).toEqual({
    changes: ["delete-user a"],
    warnings: [],
    restored: null,
  });
});

test("warnings list the users and named keys that are only partly restored, up to five names each", async () => {
  const lost = [..."abcde"].map((name) => user(name, { isPasswordLost: true, passwordHash: "" }));
  const keys = [key("q", 1, { quotaBytes: 9 }), ...[..."vwxyz"].map((name) => key(name))];
  const options = { secrets: [formatKeyId({ id: 2 })] };
  const { changes, warnings } = await plan(
    access({ users: lost, keys }),
    access({ users: [user("a")] }),
    options,
  );
  expect(changes).toContain("create-key q 1 9");
  expect(changes.join()).not.toContain("change-password");
  expect(warnings).toEqual([
    expect.stringMatching(
      /^named keys derived from a different secret, .*: "q", "v", "w", "x", "y", and 1 more$/,
    ),
    expect.stringMatching(/^users whose passwords must be set again, .*: "a", "b", "c", "d", "e"$/),
  ]);
  const sameSecret = { secrets: [formatKeyId({ id: 1 })] };
  expect((await plan(access({ keys }), access(), sameSecret)).warnings).toEqual([]);
});

const one = access({ users: [user("a")] });
const guarded = { ...one, isAuthEnabled: true };
const notRestored = "1 user, 0 roles and 0 named keys in the backup were not restored";
const unread = access({ isComplete: false });

test.each([
  [null, one, "own", []],
  [null, one, "blank", [expect.stringContaining("the release that wrote it did not save them")]],
  [access(), one, "other", []],
  [one, access(), "own", []],
  [guarded, guarded, "own", []],
  [unread, one, "other", [expect.stringContaining("it ran without an operator key")]],
  [{ ...unread, isAuthEnabled: true }, guarded, "new", [expect.stringContaining("operator key")]],
  [guarded, guarded, "other", [`${notRestored}, because the cluster has its own`]],
])(
  "users and named keys are left unchanged, with a warning where one is needed (case %#)",
  async (saved, current, relation, warnings) => {
    expect(await plan(saved, current, { relation })).toEqual({
      changes: [],
      warnings,
      restored: null,
    });
  },
);

test.each([
  [guarded, one, "own", "does not change the users"],
  [{ ...unread, isAuthEnabled: true }, one, "blank", "ran without an operator key"],
  [guarded, one, "other", "keeps its own users"],
  [one, unread, "blank", "requires an operator key"],
  [guarded, unread, "blank", "requires an operator key"],
  [one, guarded, "blank", "enabled in this cluster, but disabled in the backup"],
])(
  "a restore that would lose authentication or users needs the user's consent (case %#)",
  async (saved, current, relation, reason) => {
    const { details } = await plan(saved, current, { relation }).catch((error) => error);
    expect(details).toMatchObject({
      code: "access-not-restored",
      reason: expect.stringContaining(reason),
      effect: "nothing was written",
    });
    expect(details.suggestions.at(-1).commandLine).toEndWith("pass --without-auth");
    await plan(saved, current, { relation, withoutAuth: true });
  },
);

test("the error says how to restore the users too", async () => {
  const { details } = await plan(guarded, unread).catch((error) => error);
  expect(details.suggestions[0]).toBe("pass the cluster secret: --secret-file FILE");
});

test.each([
  [{ kind: "create-key" }, { kind: "exists" }, '"create-key": exists'],
  [
    { kind: "users", change: { kind: "add-user" } },
    { kind: "users", answer: { kind: "refused", refusal: "userExists" } },
    '"add-user": userExists',
  ],
])("a restore fails if the cluster rejects the change %j", async (change, answer, text) => {
  const destination = { expect: async () => ({ answer }) };
  const { details } = await writeAccess(destination, { groups: [[change]] }).catch((e) => e);
  expect(details).toMatchObject({
    code: "access-not-restored",
    message: "cannot restore the users and named keys",
    reason: `the cluster rejected ${text}`,
    suggestions: [
      { purpose: expect.stringContaining("a conflicting named key"), command: "cluster key list" },
    ],
  });
});

test("at most 64 changes are in flight at a time", async () => {
  const items = Array.from({ length: 130 }, (_, at) => at);
  let ended = 0;
  const endedBefore = await mapInGroups(items, async () => {
    const before = ended;
    await null;
    ended += 1;
    return before;
  });
  expect(endedBefore).toEqual(items.map((at) => at - (at % 64)));
});

test.each([one, access({ roles: [role("r")] }), access({ keys: [key("k")], users: [user("a")] })])(
  "a store that has data but no users is treated as blank when users are restored (case %#)",
  async (saved) => {
    using _ = spyOn(AccessReader.prototype, "read").mockResolvedValue(access());
    const destination = { connection: { supports: () => true }, source: { statuses: () => [] } };
    const { relation, warnings } = await planAccess(destination, saved, { relation: "other" });
    expect([relation, warnings]).toEqual(["blank", []]);
  },
);
