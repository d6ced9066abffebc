/** Tests concurrent `compareAndSet` calls, which Fastify makes for parallel requests of one session. */
import { expect, test } from "bun:test";
import { BoatStore } from "../../../src/adapters/express-session.ts";
import { requestsOf, times, useBench } from "../library/recipe-support.ts";
import { call, hourMs, lasting } from "./session-support.ts";

const t = useBench();

/** Each call gives the session other timestamps, as each request does. */
let requests = 0;
function sessionWith(data: object = {}, generation = "g") {
  const { cookie } = lasting(hourMs + requests++, hourMs);
  const metadata = { __fastifySessionMetadata: { generation } };
  return { cookie: { ...cookie, originalExpires: cookie.expires }, ...metadata, ...data };
}

const save = (store: BoatStore, session: object, { id = "a", expected = "g" } = {}) =>
  call(store, "compareAndSet", id, expected, session).then(
    () => "saved",
    ({ code }) => code,
  );

/** Returns the stores of `count` processes, which share the session "a". */
async function storesOf(count: number): Promise<BoatStore[]> {
  const stores: BoatStore[] = [];
  while (stores.length < count) {
    stores.push(new BoatStore(await t.cluster.connect()));
    await call(stores.at(-1), "set", "a", sessionWith());
  }
  return stores;
}

test.each([
  [1, "change", 1.5],
  [10, "change", 3],
  [10, "only renew", 3],
])("30 saves from %d processes that %s one session do not run in turn", async (count, how, max) => {
  const stores = await storesOf(count);
  async function elapsedMs(ids: string[]): Promise<number> {
    await Promise.all(ids.map((id) => call(stores[0], "set", id, sessionWith())));
    const start = await t.boat.now();
    const saves = ids.map((id, at) =>
      save(stores[at % count], sessionWith(how === "change" ? { at } : {}), { id }),
    );
    expect(await Promise.all(saves)).toEqual(times(30, () => "saved"));
    return (await t.boat.now()) - start;
  }
  const differentMs = await elapsedMs(times(30, String));
  expect(await elapsedMs(times(30, () => "a"))).toBeLessThan(max * differentMs);
});

const unmodified = (session: object): object => Object.assign(session, { isModified: () => false });

test.each([1, 2])("a renewal keeps a concurrent change, from %d processes", async (count) => {
  const stores = await storesOf(count);
  for (const [cart, isRenewalFirst] of [true, false].entries()) {
    const renewal = unmodified(sessionWith({ cart: "outdated" }));
    renewal.cookie.path = `/${cart}`;
    const saves = [
      () => save(stores[0], renewal),
      () => save(stores.at(-1), sessionWith({ cart })),
    ];
    await Promise.all((isRenewalFirst ? saves : saves.toReversed()).map((one) => one()));
    expect(await call(stores[0], "get", "a")).toMatchObject({ cart });
  }
});

test("with a slow disk, a save waits for at most two commits", async () => {
  await t.restart({ prepare: (server) => (server.nextSyncMs = () => 300) });
  const [store] = await storesOf(1);
  const saves = [];
  for (let at = 0; at < 20; at++) {
    saves.push(save(store, sessionWith({ at })));
    await t.cluster.advance(10);
  }
  let outcomes: unknown;
  void Promise.all(saves).then((all) => (outcomes = all));
  await t.cluster.advance(600);
  expect(outcomes).toEqual(times(20, () => "saved"));
});

test("saves that arrive during a transaction share the next one, and the last save wins", async () => {
  const [store] = await storesOf(1);
  const saves = [];
  const sent = await requestsOf(async () => {
    saves.push(save(store, sessionWith({ at: "first" })));
    await t.cluster.advance(1);
    saves.push(...times(30, (at) => save(store, sessionWith({ at }))));
    expect(await Promise.all(saves)).toEqual(times(31, () => "saved"));
  });
  expect(sent.filter((name) => name === "txn")).toHaveLength(2);
  expect(await call(store, "get", "a")).toMatchObject({ at: 29 });
  expect(await save(store, sessionWith({ at: "later" }))).toBe("saved");
});

test("a save stores the session as it was at the call", async () => {
  const [store] = await storesOf(1);
  const session = sessionWith({ user: "ann" });
  const saved = save(store, session);
  Object.assign(session, { user: "bob" }, lasting(0));
  await saved;
  expect(await call(store, "get", "a")).toMatchObject({ user: "ann" });
});

test.each([
  ["regenerates", () => sessionWith({}, "h"), "saved", { user: "bob" }],
  ["expires", () => sessionWith(lasting(0)), "ENOENT", null],
])("parallel saves take effect in order if one %s the session", async (_, create, last, stored) => {
  const [store] = await storesOf(1);
  const outcomes = await Promise.all([
    save(store, sessionWith({ user: "ann" })),
    save(store, create()),
    save(store, sessionWith({ user: "bob" }, "h"), { expected: "h" }),
    save(store, sessionWith({ user: "ann" })),
    save(store, sessionWith({}, "i")),
  ]);
  expect(outcomes).toEqual(["saved", "saved", last, "ENOENT", "ENOENT"]);
  expect([await call(store, "get", "a")]).toMatchObject([stored]);
});

const remembered = () => ({ cookie: lasting(2 * hourMs).cookie });

test.each([
  ["a change", () => sessionWith({ cart: 1 }), {}, { cart: 1 }],
  [
    "a longer `maxAge`",
    () => sessionWith(remembered()),
    {},
    { cookie: { originalMaxAge: 2 * hourMs } },
  ],
  ["a login", () => sessionWith({ user: "bob" }, "h"), { cart: 1 }, { user: "bob" }],
  ["an expiry", () => sessionWith(lasting(0)), { cart: 1 }, null],
])(
  "%s is kept if another process saves between its read and its write",
  async (_, create, data, stored) => {
    const [fast, slow] = await storesOf(2);
    for (let delayMs = 5; delayMs < 14; delayMs++) {
      await call(fast, "set", "a", sessionWith());
      const rival = save(fast, sessionWith(data));
      await t.cluster.advance(delayMs);
      expect(await save(slow, create())).toBe("saved");
      await rival;
      expect([await call(fast, "get", "a")]).toMatchObject([stored]);
    }
  },
);

test("no save undoes a logout by another process, whenever the logout arrives", async () => {
  const [store, other] = await storesOf(2);
  const outcomes = new Set();
  for (let delayMs = 0; delayMs < 16; delayMs++) {
    await call(store, "set", "a", sessionWith());
    const saves = times(3, (at) => save(store, sessionWith({ at })));
    await t.cluster.advance(delayMs);
    await call(other, "destroy", "a");
    for (const outcome of await Promise.all(saves)) outcomes.add(outcome);
    expect(await call(store, "get", "a")).toBeNull();
  }
  expect(outcomes).toEqual(new Set(["ENOENT", "saved"]));
});

test.each([
  ["exceeds the size limit", 2 << 20, 1, "value-too-long"],
  ["exceeds the quota", 100_000, 2, "store-full"],
])("a session that %s fails only its own save", async (_, bytes, position, code) => {
  const secret = await t.boat.createKey("app", { write: "express-session/", quotaBytes: 50_000 });
  const store = new BoatStore(await t.cluster.connect({ secret }));
  await call(store, "set", "a", sessionWith());
  const sessions = times(3, (at) =>
    sessionWith(at === position ? { at: "x".repeat(bytes) } : { at }),
  );
  const outcomes = await Promise.all(sessions.map((session) => save(store, session)));
  expect(outcomes).toEqual(times(3, (at) => (at === position ? code : "saved")));
  expect(await call(store, "get", "a")).toMatchObject({ at: position === 2 ? 1 : 2 });
});

test("during an outage, the saves of one session fail together, and later saves succeed", async () => {
  const store = new BoatStore(await t.cluster.connect({ timeoutMs: 1000 }));
  await call(store, "set", "a", sessionWith());
  t.cluster.kill(1);
  const outcomes = [];
  for (let at = 0; at < 5; at++)
    void save(store, sessionWith()).then((code) => outcomes.push(code));
  await t.cluster.advance(1500);
  expect(outcomes).toEqual(times(5, () => "no-leader"));
  t.cluster.restart(1);
  await t.cluster.leader();
  expect(await save(store, sessionWith())).toBe("saved");
});
