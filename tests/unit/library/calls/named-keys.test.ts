/**
 * Tests named keys with scripted replies: mistakes in prefixes, rejected requests, and the client's
 * cache of its own rights.
 */
import { expect, mock, test } from "bun:test";
import { findPrefixMistake } from "../../../../src/connection/named-keys.ts";
import {
  childKey,
  createKey,
  namedKeys,
  writablePrefixes,
} from "../../../../src/library/named-keys.ts";
import { accessLimits } from "../../../../src/operations/access-commands.ts";
import { prefixGrants } from "../../../../src/operations/rights.ts";
import { testCluster } from "../../../../src/testing.ts";
import { times } from "../recipe-support.ts";
import { failure, refusalOf } from "./support.ts";

const answering = (...answers) => ({
  machine: { random: () => ({ below: () => 7 }) },
  currentTarget: () => ({
    keys: { of: (role) => (role === "named" ? [{ keyInfo: { child: null } }] : []) },
  }),
  send: mock(async () => ({ reply: { kind: "access", answer: answers.shift() } })),
});
const self = { kind: "self", name: "app", grants: prefixGrants({ read: ["r/"], write: ["w/"] }) };

test.each([
  ["a prefix is not a pattern", ["a*", "a?", "{a,b}", "^a", "a%"]],
  ["it is not a list", ["a/,b/", "a:;b:", "a/|b/", "a/ b/"]],
  ["the quotes are part of it", ['"a"', "'a'"]],
  [null, ["", "a/", "a^", "%a", "a's"]],
])("findPrefixMistake reports %p for %j", (mistake, prefixes) => {
  for (const prefix of prefixes)
    expect(findPrefixMistake(prefix)).toBe(
      mistake &&
        `the prefix ${JSON.stringify(prefix)} covers only keys that start with exactly these characters: ${mistake}`,
    );
});

test("createKey accepts 64 prefixes or one long prefix", async () => {
  for (const options of [{ read: times(64, (at) => `${at}/`) }, { write: `${"w".repeat(65)}/` }]) {
    const calls = answering({ kind: "issued" }, { kind: "full" });
    expect(await refusalOf(createKey({ calls, context: calls, prefix: "" }, "a", options))).toBe(
      `BoatError too-many-named-keys no: createKey: the cluster has reached the limit of ${accessLimits.principalsMax} named keys`,
    );
    expect(new Set(calls.send.mock.calls[0][0].query.seed)).toEqual(new Set([7]));
  }
});

test("a child key with more rights than its parent is rejected, and the error names the parent", async () => {
  expect(
    await refusalOf(childKey({ calls: answering(self), prefix: "" }, { write: "r/", ttlMs: 1000 })),
  ).toMatch(/not-permitted no: childKey: .*"app"/);
});

test("namedKeys omits etcd roles", async () => {
  const calls = answering({ kind: "principals", items: [{ name: "role", key: null }] });
  expect(await namedKeys(calls, {})).toEqual([]);
  expect(calls.send.mock.lastCall).toStrictEqual([
    { kind: "access-read", query: { kind: "principals", after: "", withQuotas: true } },
    {},
  ]);
});

test("a client requests its writable prefixes until one request succeeds, then caches them", async () => {
  const calls = answering(self);
  calls.send.mockRejectedValueOnce(failure("busy"));
  const ask = writablePrefixes(calls);
  expect([await ask(), await ask(), await ask()]).toEqual([[], ["w/"], ["w/"]]);
});

test("the advice for a wide prefix works both for the names below it and for a single name", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const boat = await cluster.connect();
  const refusal = await refusalOf(boat.createKey("first", { write: "app/a" }));
  const [, below, option] =
    /below it, use "(.*?)".*single key.*keep the prefix.*`(\w+): true`/.exec(refusal);
  const connect = async (name, options) =>
    cluster.connect({ secret: await boat.createKey(name, options) });

  const folder = await connect("folder", { write: below });
  await folder.put("app/a/1", "");
  for (const key of ["app/a", "app/a2/1"])
    expect(await folder.get(key).catch(({ code }) => code)).toBe("not-permitted");
  const single = await connect("single", { write: "app/a", [option]: true });
  await single.put("app/a", "");
  await single.lock("app/a");
  await single.queue("app/a").add(null);
});
