/**
 * Applies random changes to users and roles, and compares the results with a model of the rules in
 * etcd's server/auth/store.go. Also tests the limits.
 */
import { expect, test } from "bun:test";
import { accessLimits } from "../../../src/operations/access-commands.ts";
import {
  userAnswerSchema,
  userChangeSchema,
  userLimits,
  userQuerySchema,
} from "../../../src/operations/user-commands.ts";
import { AccessTable } from "../../../src/store/access/access-table.ts";
import { answerUserQuery, applyUserChange } from "../../../src/store/access/user-operations.ts";
import { StoreDeserializer, StoreSerializer } from "../../../src/store/snapshot-sections.ts";
import { createStore, setLevel } from "../../../src/store/store.ts";
import { fc } from "../../support/harness/properties.ts";

const [names, roles] = [
  ["root", "bob", "al", ""],
  ["root", "team", "ops", ""],
];
const [name, role] = [fc.constantFrom(...names), fc.constantFrom(...roles)];
const passwordHash = fc.constantFrom(null, "", "one", "two");
const keys = { key: fc.constantFrom("a", "a", "b", ""), rangeEnd: fc.constantFrom("", "\0", "b") };
const access = fc.constantFrom("read", "write", "readwrite");

const sameKeys = (one) => (other) => one.key === other.key && one.rangeEnd === other.rangeEnd;
const invalid = "invalidAuthManagement";
const without = (list, item) => list.filter((one) => one !== item);

/**
 * The rule for each kind of change: its fields, the conditions that reject it (in the order in
 * which they are checked), and its effect. If the effect returns false, the change does not
 * increment the revision.
 */
const rules = {
  "enable-auth": [
    {},
    (m) => [
      [!m.users.root, "rootUserNotFound"],
      [!m.users.root?.roles.includes("root"), "rootRoleNotFound"],
    ],
    (m) => {
      m.isEnabled = true;
      return false;
    },
  ],
  "disable-auth": [
    {},
    () => [],
    (m) => {
      if (!m.isEnabled) return false;
      m.isEnabled = false;
    },
  ],
  "add-user": [
    { name, passwordHash },
    (m, c) => [
      [c.name === "", "userEmpty"],
      [m.users[c.name], "userExists"],
    ],
    (m, c) => (m.users[c.name] = { roles: [], hash: c.passwordHash }),
  ],
  "delete-user": [
    { name },
    (m, c) => [
      [m.isEnabled && c.name === "root", invalid],
      [!m.users[c.name], "userNotFound"],
    ],
    (m, c) => delete m.users[c.name],
  ],
  "change-password": [
    { name, passwordHash },
    (m, c) => [[!m.users[c.name], "userNotFound"]],
    (m, c) => {
      if (m.users[c.name].hash !== null) m.users[c.name].hash = c.passwordHash ?? "";
    },
  ],
  "grant-role": [
    { name, role },
    (m, c) => [
      [!m.users[c.name], "userNotFound"],
      [c.role !== "root" && !m.roles[c.role], "roleNotFound"],
    ],
    (m, c) => !m.users[c.name].roles.includes(c.role) && m.users[c.name].roles.push(c.role),
  ],
  "revoke-role": [
    { name, role },
    (m, c) => [
      [m.isEnabled && c.name === "root" && c.role === "root", invalid],
      [!m.users[c.name], "userNotFound"],
      [!m.users[c.name]?.roles.includes(c.role), "roleNotGranted"],
    ],
    (m, c) => (m.users[c.name].roles = without(m.users[c.name].roles, c.role)),
  ],
  "add-role": [
    { role },
    (m, c) => [
      [c.role === "", "roleEmpty"],
      [m.roles[c.role], "roleExists"],
    ],
    (m, c) => (m.roles[c.role] = []),
  ],
  "delete-role": [
    { role },
    (m, c) => [
      [m.isEnabled && c.role === "root", invalid],
      [!m.roles[c.role], "roleNotFound"],
    ],
    (m, c) => {
      delete m.roles[c.role];
      for (const user of Object.values(m.users)) user.roles = without(user.roles, c.role);
    },
  ],
  "grant-permission": [
    { role, permission: fc.record({ access, ...keys }, { noNullPrototype: true }) },
    (m, { role, permission: { key, rangeEnd } }) => [
      [key === "" || key === rangeEnd, invalid],
      [!m.roles[role], "roleNotFound"],
    ],
    (m, { role, permission }) => {
      const at = m.roles[role].findIndex(sameKeys(permission));
      m.roles[role][at < 0 ? m.roles[role].length : at] = permission;
      m.roles[role].sort((one, other) => one.key.localeCompare(other.key));
    },
  ],
  "revoke-permission": [
    { role, ...keys },
    (m, c) => [
      [!m.roles[c.role], "roleNotFound"],
      [!m.roles[c.role]?.some(sameKeys(c)), "permissionNotGranted"],
    ],
    (m, c) => (m.roles[c.role] = without(m.roles[c.role], m.roles[c.role].find(sameKeys(c)))),
  ],
};

const anyChange = fc.oneof(
  ...Object.entries(rules).map(([kind, [fields]]) => ({
    arbitrary: fc.record({ kind: fc.constant(kind), ...fields }),
    weight: /add|grant|enable/.test(kind) ? 3 : 1,
  })),
);

const refused = (refusal: string) => ({ kind: "refused", refusal });

/** Yields every query together with the answer that the model expects. */
function* answersOf({ users, roles: all, isEnabled, revision }) {
  const status = { kind: "status", isEnabled, revision, mayRead: [true] };
  yield [{ kind: "status", needsRoot: false, reads: [{ from: "a", to: "" }] }, status];
  for (const name of names) {
    const { roles, hash } = users[name] ?? {};
    const user = roles ? { kind: "user", roles: roles.toSorted() } : refused("userNotFound");
    yield [{ kind: "user", name }, user];
    const refusal = !isEnabled
      ? "authNotEnabled"
      : !roles
        ? "authFailed"
        : hash === null && "noPasswordUser";
    const password = { kind: "password", hash, digest: expect.any(String) };
    yield [{ kind: "password", name }, refusal ? refused(refusal) : password];
  }
  for (const role of roles) {
    const everything = [{ access: "readwrite", key: "", rangeEnd: "\0" }];
    const found = { kind: "role", permissions: role === "root" ? everything : all[role] };
    yield [{ kind: "role", role }, all[role] ? found : refused("roleNotFound")];
  }
  for (const after of ["", "bob", "root"]) {
    const later = (table) =>
      Object.keys(table)
        .filter((name) => name > after)
        .sort();
    const items = later(users).map((name) => ({
      ...{ name, roles: users[name].roles.toSorted(), hasPassword: users[name].hash?.length > 0 },
    }));
    yield [
      { kind: "users", after },
      { kind: "users", items, hasMore: false },
    ];
    const listed = later(all).map((name) => ({ name }));
    yield [
      { kind: "roles", after },
      { kind: "roles", items: listed, hasMore: false },
    ];
  }
}

const sent = (schema, value) => schema.decode(schema.encode(value));

function reload(store) {
  const loaded = createStore();
  setLevel(loaded, 2);
  const [reader, loader] = [new StoreSerializer(store, 4096), new StoreDeserializer(loaded)];
  for (let block = reader.next(); block !== null; block = reader.next())
    expect(loader.add(block)).toBe("added");
  return loaded;
}

test("changes and queries get the same answers as in etcd, including after encoding and snapshot round trips", async () => {
  const property = fc.property(
    fc.array(anyChange, { minLength: 100, maxLength: 100 }),
    (changes) => {
      const model = { users: {}, roles: {}, isEnabled: false, revision: 1 };
      let store = createStore();
      setLevel(store, 2);
      for (const [at, change] of changes.entries()) {
        const [, refusals, effect] = rules[change.kind];
        const refusal = refusals(model, change).find(([holds]) => holds)?.[1];
        if (refusal === undefined && effect(model, change) !== false) model.revision++;
        const answer = applyUserChange(store.access, at + 1, sent(userChangeSchema, change));
        expect(sent(userAnswerSchema, answer)).toEqual(
          refusal ? refused(refusal) : { kind: "changed" },
        );
        if (at % 10 !== 0) continue;
        if (at % 20 === 0) {
          const loaded = reload(store);
          expect(loaded.access.users.permissionBytes).toBe(store.access.users.permissionBytes);
          store = loaded;
        }
        for (const [query, expected] of answersOf(model)) {
          const found = answerUserQuery(store.access.users, sent(userQuerySchema, query), null);
          expect(sent(userAnswerSchema, found)).toEqual(expected);
        }
      }
    },
  );
  await fc.assert(property, { numRuns: 40, seed: 1, endOnFailure: true });
});

/**
 * Applies changes until one is rejected. Returns the number that succeeded and the reason for the
 * rejection.
 */
function fill(table: AccessTable, changeAt: (at: number) => object) {
  for (let at = 0; at < 20_000; at++) {
    const answer = applyUserChange(table, at + 1, changeAt(at));
    if (answer.kind === "refused") return [at, sent(userAnswerSchema, answer).refusal];
  }
}

test("users, roles, memberships and permissions are limited, and users and roles are listed in pages", () => {
  const table = new AccessTable();
  const id = (at: number) => `${at}`.padStart(5, "0");
  expect(fill(table, (at) => ({ kind: "add-user", name: id(at), passwordHash: null }))).toEqual([
    accessLimits.principalsMax,
    "tooManyUsers",
  ]);
  expect(fill(table, (at) => ({ kind: "add-role", role: id(at) }))).toEqual([
    10_000,
    "tooManyRoles",
  ]);
  expect(fill(table, (at) => ({ kind: "grant-role", name: id(0), role: id(at) }))).toEqual([
    64,
    "tooManyRoles",
  ]);
  // Each permission uses 4 KiB including its header, so 64 of them fill a role, and 64 such roles
  // fill the table.
  const key = (at: number) => id(at).padEnd(4096 - userLimits.permissionHeaderBytes);
  const grant = (at: number) => ({
    ...{ kind: "grant-permission", role: id(at >> 6) },
    permission: { access: "read", key: key(at), rangeEnd: "" },
  });
  expect(fill(table, grant)).toEqual([64 * 64, "tooManyPermissions"]);
  for (const [kind, count] of [
    ["users", accessLimits.principalsMax],
    ["roles", 10_000],
  ]) {
    for (const left of [101, 100, 99]) {
      const { items, hasMore } = answerUserQuery(
        table.users,
        { kind, after: id(count - left - 1) },
        null,
      );
      expect([items[0].name, items.length, hasMore]).toEqual([
        id(count - left),
        Math.min(left, 100),
        left > 100,
      ]);
    }
  }
});
