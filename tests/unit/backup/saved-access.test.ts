/**
 * Tests how `AccessReader` interprets a cluster's replies, and how often it queries the cluster.
 */
import { afterEach, expect, test } from "bun:test";
import { AccessReader, readAccessFile } from "../../../src/backup/saved-access.ts";
import * as named from "../../../src/connection/named-keys.ts";
import { restoreStubs, stub } from "../../support/harness/stubs.ts";

afterEach(restoreStubs);

function cluster(given = {}) {
  const state = { self: { role: "operator" }, isEnabled: false, revision: 1, asked: [], ...given };
  const { password = { kind: "password", hash: "h" }, hasPassword = true } = given;
  stub(named, "readSelf", async () => state.self);
  stub(named, "readUsers", async () => [{ name: "u", roles: ["a"], hasPassword }]);
  stub(named, "readPrincipals", async () => [
    { key: null },
    { key: 1 },
    { key: 2, quota: { bytes: 9 } },
  ]);
  const pages = { "": ["a", "b", "gone"], gone: ["root"] };
  function answer({ kind, after, role, ...rest }) {
    if (kind === "status") {
      expect(rest).toEqual({ needsRoot: false, reads: [] });
      return { ...state, kind };
    }
    if (kind === "roles")
      return { kind, items: pages[after].map((name) => ({ name })), hasMore: after === "" };
    if (kind === "role")
      return role === "gone" ? { kind: "refused" } : { kind, permissions: [role] };
    state.asked.push(kind);
    return password;
  }
  const send = async ({ query }) => ({
    kind: "access",
    answer: { kind: query.kind, answer: await answer(query.query) },
  });
  return { state, reader: new AccessReader(send) };
}

test("all pages of roles are saved, and users are read again only after a change", async () => {
  const { state, reader } = cluster();
  const roles = Object.entries({ a: ["a"], b: ["b"], gone: [], root: [] });
  expect(await reader.read()).toEqual({
    isAuthEnabled: false,
    isComplete: true,
    roles: roles.map(([name, permissions]) => ({ name, permissions })),
    users: [{ name: "u", roles: ["a"], passwordHash: "h", isPasswordLost: false }],
    keys: [{ key: 1 }, { key: 2, quotaBytes: 9 }],
  });
  for (const change of [{}, { revision: 2 }, { isEnabled: true }, {}]) {
    Object.assign(state, change);
    await reader.read();
  }
  expect(state.asked).toEqual(["hash", "hash", "hash"]);
});

test.each([
  [{ kind: "refused", refusal: "noPasswordUser" }, false, null],
  [{ kind: "refused", refusal: "authFailed" }, false, ""],
])(
  "if the password query returns %j and `hasPassword` is %p, the saved hash is %p",
  async (password, hasPassword, passwordHash) => {
    const { users } = await cluster({ password, hasPassword }).reader.read();
    expect(users).toMatchObject([{ passwordHash, isPasswordLost: hasPassword }]);
  },
);

test.each([
  [{ role: "reader" }, { isAuthEnabled: true, isComplete: false, roles: [], users: [], keys: [] }],
])("for the caller %j, the saved access data is %j", async (self, expected) => {
  expect(await cluster({ self, isEnabled: true }).reader.read()).toEqual(expected);
});

test.each([
  { kind: "other", answer: { kind: "users" } },
  { kind: "access", answer: { kind: "other" } },
  { kind: "access", answer: { kind: "users", answer: { kind: "other" } } },
  { kind: "access", answer: { kind: "users", answer: { kind: "status", revision: 1 } } },
])("the unexpected reply %j is treated as a bug and is not saved", async (reply) => {
  cluster();
  await expect(new AccessReader(async () => reply).read()).rejects.toThrow(
    "the answer fits the query",
  );
});

test("the error for a damaged access file explains how to restore without it", async () => {
  const target = { read: () => [], pathOf: (name) => `b/${name}` };
  expect(await readAccessFile(target, { name: "f" }).catch(({ details }) => details)).toMatchObject(
    {
      message: "b/f is damaged",
      suggestions: [expect.stringContaining("move all *.access files out of the target")],
    },
  );
});
