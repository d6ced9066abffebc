/**
 * Tests etcd's Auth API on a simulated cluster. `bun run verify etcd-commands` compares the
 * responses with etcd's.
 *
 * The first test covers the list of all methods, so it fails for a new method until that method has
 * an entry in `decisions`.
 */
import { expect, onTestFinished, spyOn, test } from "bun:test";
import { encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { Callers, commonNameOf } from "../../../src/gateway/etcd/auth/callers.ts";
import { Passwords, passwordLimits } from "../../../src/gateway/etcd/auth/passwords.ts";
import { Tokens, tokenLimits } from "../../../src/gateway/etcd/auth/tokens.ts";
import { changeUsers } from "../../../src/gateway/etcd/auth/user-requests.ts";
import { MemberView } from "../../../src/gateway/etcd/members.ts";
import { Call, methodsByGrpcPath } from "../../../src/gateway/etcd/services.ts";
import { EtcdStore } from "../../../src/gateway/etcd/store.ts";
import { ChangeFeed } from "../../../src/gateway/etcd/watches/change-feed.ts";
import { WatchGuard } from "../../../src/gateway/etcd/watches/watch-guard.ts";
import { keysOf, wellKnownKeys } from "../../../src/protocol/encryption.ts";
import { simulatedEtcd } from "./simulated-etcd.ts";

const [denied, noUser, badToken] = [
  "permission denied",
  "user name is empty",
  "invalid auth token",
].map((text) => `etcdserver: ${text}`);

const methods = new Map(
  [...methodsByGrpcPath].map(([path, method]) => [path.split(".").at(-1)!, method]),
);

/** A caller, identified by a token or by the common name in a client certificate. */
type Who = { token?: string; name?: string };
const [root, alice, nobody]: Who[] = [{ name: "root" }, { name: "alice" }, {}];

const bytesFields = /^(key|range_?end|value)$/i;

/**
 * Builds a request for the method `name` from its JSON form, except that byte fields are given as
 * plain text instead of base64.
 */
function toRequest(name: string, fields: object) {
  const isNamedByBytes = /^(Lock|Election)\//.test(name);
  const json = JSON.stringify(fields, (field, value) =>
    bytesFields.test(field) || (isNamedByBytes && field === "name") ? btoa(value) : value,
  );
  return methods.get(name)!.request.messageFromJson(JSON.parse(json));
}

const textOf = (data: unknown): string =>
  JSON.stringify(data, (_, field) => (field instanceof Uint8Array ? toBinaryString(field) : field));

const hashOf = (password: string): string =>
  btoa(Bun.password.hashSync(password, { algorithm: "bcrypt", cost: 4 }));

const prefix = (key: string) => ({ key, rangeEnd: `${key.slice(0, -1)}0` });

async function startCluster(nodes = 1) {
  const simulated = await simulatedEtcd(nodes);
  const { cluster, client, target } = simulated;
  const startGateway = () => {
    const store = new EtcdStore(client, target.cluster);
    const [feed, guard] = [new ChangeFeed(client), new WatchGuard(store)];
    onTestFinished(() => void [feed.close(), guard.close()]);
    const callers = new Callers({
      ...{ store, feed, guard, passwords: new Passwords() },
      tokens: new Tokens(target.keys, () => 0),
      view: new MemberView(store, () => target.nodes, { node: null, urls: [] }),
      observe: async () => [],
      control: async () => undefined,
    });
    const open = (who: Who, name: string, fields: object = {}) => {
      const call = new Call({ url: "", requiresLeader: false });
      const ended = Promise.withResolvers<void>();
      const stream = { responses: [], error: null as string | null, ended: ended.promise };
      const { receive, finish } = methods
        .get(name)!
        .open(callers.servicesOf(who.token ?? null, who.name ?? ""), call, {
          send: async (response) => void stream.responses.push(response),
          end: (error) => {
            stream.error ??= error?.message ?? null;
            call.cancel();
            ended.resolve();
          },
        });
      receive(toRequest(name, fields));
      finish();
      return Object.assign(stream, { cancel: () => call.cancel() });
    };
    /**
     * Calls a method and returns its responses and its error. A rejected watch reports its error in
     * a response.
     */
    const ask = async (who: Who, name: string, fields?: object) => {
      const stream = open(who, name, fields);
      await (/Watch|Observe/.test(name) ? cluster.advance("100ms") : stream.ended);
      stream.cancel();
      const reason = stream.responses[0]?.cancelReason?.replace(/.* desc = /, "");
      return { responses: stream.responses, error: stream.error ?? (reason || null) };
    };
    const must = async (who: Who, name: string, fields?: object) => {
      const { responses, error } = await ask(who, name, fields);
      expect([name, error]).toEqual([name, null]);
      return responses[0];
    };
    const logIn = async (name: string, password: string): Promise<Who> =>
      must(nobody, "Auth/Authenticate", { name, password });
    return { open, ask, must, logIn, guard };
  };
  const gateway = startGateway();
  const { must } = gateway;
  const grant = (permType: string, keys: object) =>
    must(root, "Auth/RoleGrantPermission", { name: "team", perm: { permType, ...keys } });
  await must(root, "Auth/UserAdd", { name: "root", options: { no_password: true } });
  await must(root, "Auth/UserGrantRole", { user: "root", role: "root" });
  await must(root, "Auth/UserAdd", { name: "alice", hashedPassword: hashOf("wonder") });
  await must(root, "Auth/RoleAdd", { name: "team" });
  await must(root, "Auth/UserGrantRole", { user: "alice", role: "team" });
  await grant("READWRITE", prefix("a/"));
  const enable = () => must(root, "Auth/AuthEnable");
  const revoke = () => must(root, "Auth/RoleRevokePermission", { role: "team", ...prefix("a/") });
  return { ...simulated, ...gateway, startGateway, grant, enable, revoke };
}

/**
 * Lease IDs. Lease 1 belongs to Alice. She may not use the others: lease 2 has a key under `b/`,
 * lease 3 belongs to root and has no keys, and lease 4 was granted by Alice but has a key under
 * `b/`.
 */
const [own, foreign] = [1, [2, 3, 4]];
const long = "x".repeat(2000);
const ranges = [
  { key: "a/key" },
  prefix("a/"),
  { key: `a/${long}` },
  { key: "a/", rangeEnd: `a/${long}` },
];
const reads = ranges.flatMap((keys) =>
  [{}, { countOnly: true }, { limit: 1 }, { revision: 3 }, { serializable: true }].map((more) => ({
    ...keys,
    ...more,
  })),
);
const puts = [{}, { prevKv: true }, { ignoreValue: true }, { lease: own }].map((more) => ({
  key: "a/key",
  ...more,
}));
const deletes = [false, true].flatMap((prevKv) =>
  [{ key: "a/gone" }, prefix("a/gone/"), { key: `a/${long}` }].map((keys) => ({ ...keys, prevKv })),
);
const steps = [
  ...reads.map((requestRange) => ({ requestRange })),
  ...puts.map((requestPut) => ({ requestPut })),
  ...deletes.map((requestDeleteRange) => ({ requestDeleteRange })),
];
const comparisons = ["VERSION", "CREATE", "MOD", "VALUE", "LEASE"].flatMap((target) =>
  ranges.slice(0, 2).map((keys) => ({ compare: [{ target, ...keys }] })),
);
const leader = { name: "a/vote", key: "a/vote/1", lease: own, rev: 0 };

/**
 * The access rule for each method:
 *
 * - "open": no user is required.
 * - "user": any user may call it, and it reveals no keys.
 * - "root": only root may call it.
 * - A list: requests that Alice may send. The test then replaces each key and lease in turn with
 *   one that she may not use.
 */
const decisions: Record<string, "open" | "user" | "root" | readonly object[]> = {
  "KV/Range": [...reads, { ...prefix("a/"), sortTarget: "VALUE", sortOrder: "DESCEND" }],
  "KV/RangeStream": reads,
  "KV/Put": puts,
  "KV/DeleteRange": deletes,
  "KV/Txn": [
    ...comparisons,
    ...comparisons.map((requestTxn) => ({ failure: [{ requestTxn }] })),
    ...steps.flatMap((step) => [
      { success: [{ requestPut: { key: "a/first" } }, step] },
      { failure: [step] },
      { success: [{ requestTxn: { failure: [step] } }] },
    ]),
  ],
  "KV/Compact": "root",
  "Watch/Watch": ranges.flatMap((keys) =>
    [0, 1].map((startRevision) => ({ createRequest: { ...keys, startRevision, prevKv: true } })),
  ),
  "Lease/LeaseGrant": "user",
  "Lease/LeaseKeepAlive": [{ ID: own }],
  "Lease/LeaseTimeToLive": [{ ID: own, keys: true }],
  "Lease/LeaseLeases": "user",
  "Lock/Lock": [{ name: "a/lock", lease: own }],
  "Lock/Unlock": [{ key: "a/lock/1" }],
  "Election/Proclaim": [{ leader: { key: leader.key, lease: own } }],
  "Election/Campaign": [{ name: "a/other", lease: own }],
  "Election/Leader": [{ name: leader.name }],
  "Election/Observe": [{ name: leader.name }],
  "Election/Resign": [{ leader: { key: leader.key } }],
  "Lease/LeaseRevoke": [{ ID: own }],
  "Cluster/MemberList": "user",
  "Maintenance/Status": "user",
  "Maintenance/Alarm": "user",
  "Auth/UserGet": [{ name: "alice" }],
  "Auth/RoleGet": [{ role: "team" }],
  ...Object.fromEntries(
    [
      ..."Add Remove Update Promote".split(" ").map((name) => `Cluster/Member${name}`),
      ..."Defragment Hash HashKV Snapshot MoveLeader"
        .split(" ")
        .map((name) => `Maintenance/${name}`),
      ..."AuthEnable AuthDisable UserAdd UserList UserDelete UserChangePassword UserGrantRole UserRevokeRole RoleAdd RoleList RoleDelete RoleGrantPermission RoleRevokePermission"
        .split(" ")
        .map((name) => `Auth/${name}`),
    ].map((name) => [name, "root"]),
  ),
  "Auth/AuthStatus": "open",
  "Auth/Authenticate": "open",
  "Health/Check": "open",
  "Health/List": "open",
  "Health/Watch": "open",
};

/**
 * Yields variants of `request` in which one range, name or lease is replaced with one that Alice
 * may not use.
 */
function* trespasses(request: object): Generator<object> {
  for (const [field, value] of Object.entries(request)) {
    const replace = (other: unknown) =>
      Array.isArray(request) ? request.with(Number(field), other) : { ...request, [field]: other };
    if (typeof value === "object") for (const other of trespasses(value)) yield replace(other);
    else if (field === "rangeEnd") yield* ["b0", "\0"].map(replace);
    else if (value === "alice" || value === "team") yield replace("root");
    else if (field === "lease" || field === "ID")
      // Skip lease 3 when the request lists a lease's keys, because it has no keys to reveal.
      yield* foreign.filter((id) => id !== 3 || !("keys" in request)).map(replace);
    else if (`${value}`.startsWith("a/"))
      yield JSON.parse(JSON.stringify(request).replaceAll('"a/', '"b/').replace('"a0"', '"b0"'));
  }
}

test("a user with access to a/ cannot read or change any key or value under b/", async () => {
  const { cluster, must, ask, enable, logIn, store, boat } = await startCluster();
  expect(Object.keys(decisions).sort()).toEqual([...methods.keys()].sort());
  await enable();
  const user = await logIn("alice", "wonder");
  for (const ID of [own, ...foreign])
    await must(ID === own || ID === 4 ? user : root, "Lease/LeaseGrant", { ID, TTL: 3600 });
  for (const [key, lease] of Object.entries({ "b/key": 0, "b/HIDDEN": 2, "b/vote/HIDDEN": 4 }))
    await must(root, "KV/Put", { key, value: "HIDDEN", lease });
  await must(user, "KV/Put", { key: "a/key" });
  expect((await boat.history("a/key"))[0]).toMatchObject({ author: "alice" });
  const stateOfOthers = async () => [
    (await store.list({ prefix: "b/", from: "", to: "" })).items,
    (await must(root, "Lease/LeaseLeases")).leases.filter(({ ID }) => foreign.includes(ID)),
    (await must(root, "Auth/AuthStatus")).authRevision,
    (await store.revisions()).compacted,
  ];
  const before = await stateOfOthers();
  const check = async (who: Who, name: string, request: object, expected: string | null) => {
    const revision = await store.currentRevision();
    const { responses, error } = await ask(who, name, request);
    expect({ name, request, error }).toEqual({ name, request, error: expected });
    expect(textOf(responses)).not.toContain("HIDDEN");
    if (expected !== null) expect(await store.currentRevision()).toBe(revision);
  };
  for (const [name, decision] of Object.entries(decisions)) {
    if (decision === "open") continue;
    const perm = { key: "b/key" };
    const some = name === "Auth/RoleGrantPermission" ? { name: "team", perm } : {};
    const requests = typeof decision === "string" ? [some] : decision;
    await check(nobody, name, requests[0]!, noUser);
    await check({ token: "forged" }, name, requests[0]!, badToken);
    await check({ name: "stranger" }, name, requests[0]!, denied);
    for (const request of requests) {
      const others = typeof decision === "string" ? [] : [...trespasses(request)];
      expect(others.length > 0 || typeof decision === "string").toBe(true);
      for (const other of others) await check(user, name, other, denied);
      await check(user, name, request, decision === "root" ? denied : null);
    }
  }
  await check(user, "Maintenance/Alarm", { action: "DEACTIVATE" }, denied);
  const { leases } = await must(user, "Lease/LeaseLeases");
  expect(leases.filter(({ ID }) => ID === 2 || ID === 3)).toEqual([]);
  expect(await stateOfOthers()).toEqual(before);
  expect(textOf((await ask(root, "Maintenance/Snapshot")).responses)).toContain("HIDDEN");
  await must(root, "Lease/LeaseRevoke", { ID: 4 });
  await Promise.all([must(root, "KV/Compact", { revision: 3 }), cluster.advance("2s")]);
});

test("a write-only user's request for the previous value is denied, and the write is not applied", async () => {
  const { ask, must, grant, enable, store } = await startCluster();
  await grant("WRITE", prefix("w/"));
  await enable();
  for (const key of ["w/key", `w/${long}`]) {
    const { header } = await must(alice, "KV/Put", { key });
    for (const name of ["KV/Put", "KV/DeleteRange"])
      expect((await ask(alice, name, { key, prevKv: true })).error).toBe(denied);
    expect(await store.currentRevision()).toBe(header.revision);
  }
});

test("concurrent lease renewals and election reads are authorized separately for each caller", async () => {
  const { ask, must, enable } = await startCluster();
  await enable();
  for (const ID of [1, 2, 3])
    await must(ID === 2 ? root : alice, "Lease/LeaseGrant", { ID, TTL: 60 });
  await must(root, "Election/Campaign", { name: "b/vote", lease: 2 });
  const results = await Promise.all([
    ask(root, "Lease/LeaseKeepAlive", { ID: 2 }),
    ...[1, 2, 3].map((ID) => ask(alice, "Lease/LeaseKeepAlive", { ID })),
    ...[root, root, alice].map((who) => ask(who, "Election/Leader", { name: "b/vote" })),
  ]);
  expect(results.map(({ error }) => error)).toEqual([null, null, denied, null, null, null, denied]);
});

test.each([
  ["a revoked permission", denied],
  ["a new password", badToken],
  ["a deleted user", badToken],
  ["the start of authentication", noUser],
])(
  "%s cancels watches and election observers on another gateway within a second",
  async (cause, error) => {
    const { cluster, must, enable, revoke, logIn, startGateway } = await startCluster();
    if (error !== noUser) await enable();
    const who = error === noUser ? nobody : await logIn("alice", "wonder");
    const { open } = startGateway();
    const request = { createRequest: prefix("a/") };
    const [watch, ofRoot] = [open(who, "Watch/Watch", request), open(root, "Watch/Watch", request)];
    const observer = open(who, "Election/Observe", { name: "a/vote" });
    // An unrelated permission change must not cancel the streams.
    await must(root, "Auth/RoleAdd", { name: "other" });
    await cluster.advance("2s");
    await must(root, "KV/Put", { key: "a/vote/1", value: "before" });
    await cluster.advance("10ms");
    if (error === noUser) await enable();
    else if (error === denied) await revoke();
    else {
      const name = cause === "a new password" ? "UserChangePassword" : "UserDelete";
      await must(root, `Auth/${name}`, { name: "alice", hashedPassword: hashOf("new") });
    }
    await cluster.advance("1s");
    await must(root, "KV/Put", { key: "a/vote/1", value: "after" });
    await cluster.advance("1s");
    expect(watch.responses.at(-1)).toMatchObject({ canceled: true });
    expect(watch.responses.at(-1).cancelReason).toEndWith(` desc = ${error}`);
    expect(observer.error).toBe(error);
    const values = [watch, observer, ofRoot].map(({ responses }) =>
      textOf(responses)
        .match(/before|after/g)
        ?.join(),
    );
    expect(values).toEqual(["before", "before", "before,after"]);
  },
);

test("a watch holds back events while its permission cannot be confirmed, and delivers them afterward", async () => {
  const { cluster, client, must, open, enable } = await startCluster();
  await enable();
  const streams = [
    open(alice, "Watch/Watch", { createRequest: prefix("a/") }),
    open(alice, "Election/Observe", { name: "a/vote" }),
  ];
  await cluster.advance("1s");
  const [request, held] = [client.request, Promise.withResolvers<void>()];
  client.request = async (sent) => {
    if (sent.operation.kind === "access-read") await held.promise;
    return request(sent);
  };
  await cluster.advance("1s");
  await must(root, "KV/Put", { key: "a/vote/1", value: "late" });
  const hasValue = () => streams.map(({ responses }) => textOf(responses).includes("late"));
  await cluster.advance("1s");
  expect(hasValue()).toEqual([false, false]);
  held.resolve();
  await cluster.advance("1s");
  expect(hasValue()).toEqual([true, true]);
});

test("a token works on every gateway without an extra request, until the password changes, auth is disabled or the user is deleted", async () => {
  const { ask, must, enable, logIn, startGateway, client } = await startCluster();
  const other = startGateway();
  const errorOf = async (who: Who) => (await other.ask(who, "KV/Put", { key: "a/key" })).error;
  const failed = "etcdserver: authentication failed, invalid user ID or password";
  const addAlice = async () => {
    await must(root, "Auth/UserAdd", { name: "alice", password: "wonder" });
    await must(root, "Auth/UserGrantRole", { user: "alice", role: "team" });
  };
  await enable();
  for (const [name, password] of [
    ["alice", "wrong"],
    ["alice", ""],
    ["none", "wonder"],
  ])
    expect((await ask(nobody, "Auth/Authenticate", { name, password })).error).toBe(failed);
  for (const end of [
    () =>
      must(root, "Auth/UserChangePassword", { name: "alice", hashedPassword: hashOf("wonder") }),
    () => must(root, "Auth/AuthDisable").then(enable),
    () => must(root, "Auth/UserDelete", { name: "alice" }).then(addAlice),
  ]) {
    const { token } = await logIn("alice", "wonder");
    const sent = spyOn(client, "request");
    expect(await errorOf({ token: `Bearer ${token}`, name: "stranger" })).toBeNull();
    expect(sent).toHaveBeenCalledTimes(1);
    sent.mockRestore();
    await end();
    expect(await errorOf({ token, name: "root" })).toBe(badToken);
  }
  await must(root, "Auth/AuthDisable");
  for (const who of [nobody, { token: "forged" }, { name: "stranger" }])
    expect(await errorOf(who)).toBeNull();
});

test("users and named keys share one namespace, and a certificate cannot authenticate as a named key", async () => {
  const { ask, must, boat, enable } = await startCluster();
  await boat.createKey("billing", { write: ["a/"] });
  await expect(boat.createKey("alice", { write: ["a/"] })).rejects.toThrow();
  expect((await ask(root, "Auth/UserAdd", { name: "billing" })).error).toContain("already exists");
  expect((await ask(root, "Auth/UserDelete", { name: "billing" })).error).toContain("not found");
  await enable();
  expect((await ask({ name: "billing" }, "KV/Put", { key: "a/key" })).error).toBe(denied);
  for (let at = 0; at < 120; at++) await must(root, "Auth/UserAdd", { name: `user ${at}` });
  expect((await must(root, "Auth/UserList")).users).toHaveLength(122);
  expect((await ask(root, "Auth/RoleAdd", { name: long })).error).toContain("128 bytes");
});

test("an unauthenticated request is rejected even right after the cluster restarts", async () => {
  const { cluster, ask, enable } = await startCluster(3);
  await enable();
  for (const node of [1, 2, 3]) cluster.kill(node);
  for (const node of [1, 2, 3]) cluster.restart(node);
  for (const name of ["KV/Range", "KV/Put"])
    expect((await ask(nobody, name, { key: "a/key" })).error).toBe(noUser);
});

test("while authentication is disabled, a serializable read does not need a leader", async () => {
  const { cluster, must } = await startCluster(3);
  const leader = await cluster.killLeader();
  cluster.kill((leader % 3) + 1);
  await cluster.advance("10s");
  await must(nobody, "KV/Range", { key: "a/key", serializable: true });
});

test("a token is verified with its cluster's operator key, and expires an hour after its last use", () => {
  let now = 0;
  const [one, other] = [0, 1].map(() => new Tokens(wellKnownKeys, () => now));
  const token = one.issue("/stamp/alice");
  const foreignKeys = keysOf({ kind: "peer", bytes: encodeUtf8("x".repeat(32)) });
  expect(new Tokens(foreignKeys, () => now).verify(token)).toBeNull();
  expect(one.verify(token.replace(/^[^.]*/, btoa("//root")))).toBeNull();
  for (const _ of [1, 2]) {
    now += tokenLimits.validMs;
    expect(one.verify(token)).toBe("/stamp/alice");
  }
  expect(other.verify(token)).toBeNull();
  now += tokenLimits.validMs + 1;
  expect(one.verify(token)).toBeNull();
});

test.each([1, -1])(
  "a token in constant use becomes invalid when the secret is replaced (clock speed: %d)",
  (speed) => {
    let [now, keys] = [1e6, wellKnownKeys];
    const tokens = new Tokens({ of: (role) => keys.of(role) }, () => now);
    const token = tokens.issue("/stamp/alice");
    const useForAWhile = () =>
      Array.from({ length: 4 }, () => {
        now += (speed * tokenLimits.verifiedMs) / 4;
        return tokens.verify(token);
      }).at(-1);
    expect(tokens.verify(token)).toBe("/stamp/alice");
    const newKeys = keysOf({ kind: "peer", bytes: encodeUtf8("x".repeat(32)) });
    keys = { of: (role) => [...newKeys.of(role), ...wellKnownKeys.of(role)] };
    expect(useForAWhile()).toBe("/stamp/alice");
    const newToken = tokens.issue("/stamp/bob");
    keys = newKeys;
    expect(useForAWhile()).toBeNull();
    expect(useForAWhile()).toBeNull();
    expect(tokens.verify(newToken)).toBe("/stamp/bob");
  },
);

test("a certificate identifies a user only if the server has verified it", () => {
  const getPeerCertificate = () => ({ subject: { CN: "root" } });
  const names = [true, false].map((authorized) =>
    commonNameOf({ authorized, getPeerCertificate } as never),
  );
  expect(names).toEqual(["root", ""]);
});

test("concurrent password checks are limited, and further checks are rejected immediately once the queue is full", async () => {
  const { runningMax, waitingMax } = passwordLimits;
  const done = Promise.withResolvers<boolean>();
  const verify = spyOn(Bun.password, "verify").mockReturnValue(done.promise);
  onTestFinished(() => verify.mockRestore());
  const [passwords, caller] = [new Passwords(), { cancelReason: null }];
  const check = () => passwords.matches("password", "hash", caller);
  const checks = Array.from({ length: runningMax + waitingMax }, check);
  await expect(check()).rejects.toThrow("too many requests");
  expect(verify).toHaveBeenCalledTimes(runningMax);
  done.resolve(true);
  expect(await Promise.all(checks)).not.toContain(false);
});

test("an unauthenticated request that follows `auth enable` in the log is rejected", async () => {
  const { store, ask } = await startCluster();
  const enabled = changeUsers(store, { kind: "enable-auth" });
  expect((await ask(nobody, "KV/Put", { key: "b/late" })).error).toBe(noUser);
  await enabled;
});

test("an unauthenticated watch that is resumed right after `auth enable` receives no events", async () => {
  const { must, open, cluster } = await startCluster();
  await must(root, "KV/Put", { key: "b/secret" });
  const request = { createRequest: { ...prefix("b/"), startRevision: 1 } };
  const first = open(nobody, "Watch/Watch", request);
  await cluster.advance("20ms");
  await must(nobody, "Auth/AuthEnable");
  const resumed = open(nobody, "Watch/Watch", request);
  await cluster.advance("1s");
  const events = ({ responses }) => responses.flatMap((one) => one.events ?? []).length;
  expect([events(first) > 0, events(resumed)]).toEqual([true, 0]);
});
