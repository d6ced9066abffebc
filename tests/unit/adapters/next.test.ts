/**
 * Tests the Next.js handlers on a simulated cluster, with the calls that Next.js 16.5 makes.
 * `bun run verify frameworks` runs them in a real application.
 */
import { afterAll, afterEach, beforeEach, describe, expect, mock, spyOn, test } from "bun:test";
import { AsyncLocalStorage } from "node:async_hooks";
import { tracingChannel } from "node:diagnostics_channel";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createCacheHandler } from "../../../src/adapters/next.ts";
import { useWarnings } from "../library/jobs/support.ts";
import { errorOf, gate, requestsOf, times, useBench } from "../library/recipe-support.ts";

const t = useBench();
const warnings = useWarnings();
const root = mkdtempSync(join(tmpdir(), "rusty-boat-next-"));
afterAll(() => rmSync(root, { recursive: true }));
afterEach(() => {
  delete process.env.NEXT_PHASE;
  delete process.env.NEXT_DEPLOYMENT_ID;
});

const now = () => performance.timeOrigin + performance.now();
const year = 31_536_000;
const cacheControl = { revalidate: false, expire: year };
const pathTag = "_N_T_/shop";

function serverOf(getClient, buildId = "one", options = {}) {
  const Handler = createCacheHandler(getClient, options);
  mkdirSync(join(root, buildId, "server"), { recursive: true });
  writeFileSync(join(root, buildId, "BUILD_ID"), buildId);
  const serverDistDir = join(root, buildId, "server");
  return {
    Handler,
    request: (headers = {}) => new Handler({ serverDistDir, _requestHeaders: headers }),
  };
}

type Server = ReturnType<typeof serverOf>;
let a: Server;
let b: Server;
beforeEach(() => {
  [a, b] = [serverOf(() => t.boat), serverOf(() => t.other)];
});

const pageOf = (html: string, tags = ["price"]) => ({
  kind: "APP_PAGE",
  html,
  headers: { "x-next-cache-tags": [pathTag, ...tags].join() },
});

const resultOf = (text: string, fields = {}) => ({
  ...{ tags: ["price"], timestamp: now(), stale: 300, revalidate: 900, expire: year },
  value: new Response(text).body,
  ...fields,
});

type Read = { text: string | undefined; finish(text: string, tags?: string[]): Promise<void> };
const shown = (text: string, isStale: boolean) => (isStale ? `stale ${text}` : text);

/** Each function reads an entry, and decides whether it is stale as Next.js does. */
const readers = {
  async page(server: Server, key = "k"): Promise<Read> {
    const request = server.request();
    const found = await request.get(key, { kind: "APP_PAGE" });
    const seconds = found?.cacheControl.revalidate;
    const isStale = found && seconds !== false && found.lastModified + seconds * 1000 < now();
    return {
      text: found ? shown(found.value.html, isStale) : undefined,
      finish: (text, tags) => request.set(key, pageOf(text, tags), { cacheControl }),
    };
  },
  async fetch(server: Server, key = "k", softTags = [pathTag]): Promise<Read> {
    const request = server.request();
    const found = await request.get(key, { kind: "FETCH", tags: ["price"], softTags });
    const isStale = found && (now() - found.lastModified) / 1000 > 0xffff_fffe;
    return {
      text: found ? shown(found.value.data.body, isStale) : undefined,
      finish: (body) => request.set(key, { kind: "FETCH", data: { body } }, { tags: ["price"] }),
    };
  },
  async "use cache"({ Handler }: Server, key = "k", softTags = [pathTag]): Promise<Read> {
    const found = await Handler.get(key, softTags);
    const timestamp = now();
    const isStale = found && timestamp > found.timestamp + found.revalidate * 1000;
    return {
      text: found && shown(await new Response(found.value).text(), isStale),
      finish: (text, tags = ["price"]) =>
        Handler.set(key, Promise.resolve(resultOf(text, { timestamp, tags }))),
    };
  },
};

describe.each(Object.keys(readers))("%s", (kind) => {
  const read: (server: Server, key?: string) => Promise<Read> = readers[kind];
  const textOn = async (server: Server, key?: string) => (await read(server, key)).text;
  const render = async (server: Server, text: string, key?: string) =>
    (await read(server, key)).finish(text);
  const revalidate = (server: Server, tag: string, durations?: object) =>
    kind === "use cache"
      ? server.Handler.updateTags([tag], durations)
      : server.request().revalidateTag(tag, durations);

  test("instances share an entry until its tag or its path expires", async () => {
    for (const [tag, durations] of [["price"], [pathTag], ["price", { expire: 0 }]] as const) {
      await render(a, "old");
      await revalidate(a, "other");
      expect(await textOn(b)).toBe("old");
      await revalidate(a, tag, durations);
      expect(await textOn(b)).toBeUndefined();
    }
    expect(warnings).toEqual([]);
  });

  test.each([{ expire: year }, {}])(
    "with %j, it is stale until its next render",
    async (durations) => {
      await render(a, "old");
      await revalidate(a, "price", durations);
      expect(await textOn(b)).toBe("stale old");
      await render(b, "new");
      expect(await textOn(a)).toBe("new");
    },
  );

  test("a stale entry is served only for the shortest `expire` of its tags", async () => {
    await render(a, "old");
    await revalidate(a, pathTag, { expire: year });
    await revalidate(a, "price", { expire: 2 });
    await t.cluster.advance("1s");
    expect(await textOn(b)).toBe("stale old");
    await t.cluster.advance("2s");
    expect(await textOn(b)).toBeUndefined();
  });

  test("an expired entry does not become stale again", async () => {
    await render(a, "old");
    await revalidate(a, "price");
    await revalidate(a, "price", { expire: year });
    expect(await textOn(b)).toBeUndefined();
  });

  test.each([
    ["price", undefined],
    ["price", { expire: year }],
    [pathTag, undefined],
  ])("a render is not stored after a revalidation of %s with %j", async (tag, durations) => {
    const overtaken = await read(a);
    await revalidate(b, tag, durations);
    const later = await read(a);
    await overtaken.finish("old");
    expect(await textOn(b)).toBeUndefined();
    await later.finish("new");
    await render(a, "new");
    expect(await textOn(b)).toBe("new");
  });

  test.each([
    [undefined, undefined],
    [{ expire: year }, "stale old"],
  ])(
    "an instance sees its own revalidation with %j before it has finished",
    async (durations, text) => {
      await render(a, "old");
      for (let hit = 0; hit < 3; hit++) await read(a);
      const revalidation = revalidate(a, "price", durations);
      expect(await textOn(a)).toBe(text);
      await revalidation;
    },
  );

  test("a quiet hit takes one request, and a busy one takes none", async () => {
    await render(a, "old");
    for (let hit = 0; hit < 3; hit++) await read(b);
    await t.cluster.advance("1s");
    expect(await requestsOf(() => read(b))).toHaveLength(1);
    expect(await requestsOf(() => read(b))).toEqual([]);
  });

  test("long keys stay apart", async () => {
    const [first, second] = ["1", "2"].map((end) => "€".repeat(2000) + end);
    await render(a, "old", first);
    expect([await textOn(b, first), await textOn(b, second)]).toEqual(["old", undefined]);
  });

  test("an outage costs one timeout, stores nothing, and fails a revalidation", async () => {
    await render(a, "old");
    t.cluster.kill(1);
    const first = await read(a);
    const began = t.cluster.now;
    await first.finish("new");
    await render(a, "new");
    expect(await textOn(a)).toBeUndefined();
    expect(t.cluster.now - began).toBeLessThan(10);
    expect(warnings[0]).toMatchObject({ code: "cache-failing" });
    for (const durations of [undefined, { expire: year }])
      expect((await errorOf(revalidate(a, "other", durations))).name).toBe("TimeoutError");
    t.cluster.restart(1);
    await revalidate(a, "other");
    await t.cluster.advance("2s");
    expect(await textOn(a)).toBe("old");
  });

  test.each([[undefined], [{ expire: year }]])(
    "a revalidation that an outage has failed holds once the cluster is back (%j)",
    async (durations) => {
      await render(a, "old");
      await (await read(a, "unrelated")).finish("kept", ["other"]);
      t.cluster.kill(1);
      await errorOf(revalidate(a, "price", durations));
      await t.cluster.advance("1m");
      t.cluster.restart(1);
      await t.cluster.advance("5s");
      expect(await textOn(b)).toBeUndefined();
      // A fetch always has the tag.
      if (kind !== "fetch") expect(await textOn(b, "unrelated")).toBe("kept");
      await render(a, "new");
      await t.cluster.advance("1m");
      expect(await textOn(b)).toBe("new");
    },
  );

  test("a render succeeds even if the cluster fails before it is stored", async () => {
    const { finish } = await read(a);
    t.cluster.kill(1);
    await finish("new");
    expect(warnings[0]?.text).toStartWith("Next.js cannot write to its shared cache");
  });

  test("`next build` needs no client", async () => {
    process.env.NEXT_PHASE = "phase-production-build";
    const getClient = mock();
    const server = serverOf(getClient);
    await render(server, "old");
    await revalidate(server, "price");
    expect(await textOn(server)).toBeUndefined();
    expect(getClient).not.toHaveBeenCalled();
  });
});

test.each(["fetch", "use cache"])(
  "%s: a path's revalidation holds for a result that another path has too",
  async (kind) => {
    const paths = [[pathTag], ["_N_T_/cart"]];
    const reads = [await readers[kind](a, "k", paths[0]), await readers[kind](a, "k", paths[1])];
    for (const { finish } of reads) await finish("old");
    await a.Handler.updateTags(paths[1]);
    const found = await Promise.all(paths.map((softTags) => readers[kind](b, "k", softTags)));
    expect(found.map(({ text }) => text)).toEqual(["old", undefined]);
  },
);

test("a request's calls of `fetch` with the same key keep their own tags", async () => {
  const request = a.request();
  const contexts = [["price"], ["stock"]].map((tags) => ({ kind: "FETCH", tags }));
  for (const context of contexts) await request.get("k", context);
  for (const context of contexts) await request.set("k", { kind: "FETCH" }, context);
  await request.revalidateTag("price");
  const found = await Promise.all(contexts.map((context) => b.request().get("k", context)));
  expect(found).toMatchObject([null, { value: { kind: "FETCH" } }]);
});

describe("pages", () => {
  const textOn = async (server: Server) => (await readers.page(server)).text;
  const render = async (server: Server, text: string, tags?: string[]) =>
    (await readers.page(server)).finish(text, tags);

  test("builds keep their own pages, and a revalidation reaches all of them", async () => {
    const next = serverOf(() => t.other, "two");
    await render(a, "one");
    expect(await textOn(next)).toBeUndefined();
    await render(next, "two");
    process.env.NEXT_DEPLOYMENT_ID = "blue";
    expect(await textOn(a)).toBeUndefined();
    delete process.env.NEXT_DEPLOYMENT_ID;
    expect([await textOn(a), await textOn(next)]).toEqual(["one", "two"]);
    await next.request().revalidateTag(["other", "price"]);
    expect([await textOn(a), await textOn(next)]).toEqual([undefined, undefined]);
  });

  test("applications with different caches share nothing", async () => {
    await render(a, "old");
    expect(await textOn(serverOf(() => t.other, "one", { cache: "shop" }))).toBeUndefined();
  });

  test("a page keeps its buffers, its segments and its lifetime, and then expires", async () => {
    const segmentData = new Map([["/_tree", Buffer.from([0xff, 0])]]);
    const value = { ...pageOf("é"), rscData: Buffer.from([0xfe]), segmentData };
    const cacheControl = { revalidate: 1, expire: 2 };
    const request = a.request();
    await request.get("k", { kind: "APP_PAGE" });
    await request.set("k", value, { cacheControl });
    const found = await b.request().get("k", { kind: "APP_PAGE" });
    expect(found).toEqual({ value, cacheControl, lastModified: expect.closeTo(now(), -4) });
    expect(Buffer.isBuffer(found.value.segmentData.get("/_tree"))).toBe(true);
    await t.cluster.advance("3s");
    expect(await textOn(b)).toBeUndefined();
  });

  test("a failed render does not make the stale page fresh", async () => {
    await render(a, "old");
    await a.request().revalidateTag("price", { expire: year });
    const request = a.request();
    const { value, cacheControl: stale } = await request.get("k", { kind: "APP_PAGE" });
    expect(stale.expire).toBe(year);
    await request.set("k", value, { cacheControl: { revalidate: 30, expire: year } });
    expect(await textOn(b)).toBe("stale old");
  });

  test("a request's second read does not excuse a render that began earlier", async () => {
    const request = a.request();
    await request.get("k", { kind: "APP_PAGE" });
    await b.request().revalidateTag("price");
    await request.get("k", { kind: "APP_PAGE" });
    await request.set("k", pageOf("old"), { cacheControl });
    expect(await textOn(b)).toBeUndefined();
  });

  test("an oversized page replaces no page, and warns once", async () => {
    const oversized: [text: string, tags?: string[]][] = [
      ["x".repeat(2 << 20)],
      ["x", times(128, String)],
      // This page would fit without the list of its tags.
      ["x".repeat(1.5 * 2 ** 20 - 4000), times(20, (at) => `${at}`.padEnd(100, "x"))],
    ];
    for (const [text, tags] of oversized) {
      await render(a, "small", [pathTag, ...times(127, String)]);
      expect(await textOn(b)).toBe("small");
      await render(a, text, tags);
      expect((await textOn(b))?.length).toBeUndefined();
    }
    expect(warnings).toMatchObject([{ text: expect.stringContaining('cannot cache ["k"') }]);
  });

  test("if a revalidation cannot store its `expire`, the page expires at once", async () => {
    await a.request().revalidateTag("price", { expire: year });
    await render(a, "old");
    using put = spyOn(Object.getPrototypeOf(t.boat.cache("next")), "put");
    put.mockRejectedValue(new Error("no space"));
    await a.request().revalidateTag("price", { expire: 2 });
    expect(await textOn(b)).toBeUndefined();
  });

  test("an entry in an unknown format is replaced", async () => {
    await render(a, "old");
    const cache = t.boat.cache("next");
    const [{ key }] = await cache.entries().list({ prefix: "[" });
    await cache.put(key, "not serialized");
    await render(a, "new");
    expect(await textOn(b)).toBe("new");
  });

  test.each([
    ["is as long as a path", `_N_T_/${"x".repeat(2000)}`],
    ["ends in half a character", "\ud83d"],
  ])("a tag that %s can be revalidated", async (_, tag) => {
    await render(a, "old", [tag]);
    expect(await textOn(b)).toBe("old");
    await a.request().revalidateTag(tag);
    expect(await textOn(b)).toBeUndefined();
  });

  test("the Pages Router gets an expired page after a miss, which is never stored", async () => {
    const request = a.request();
    const { value, lastModified } = await request.get("k", { kind: "PAGES" });
    expect(lastModified).toBe(-1);
    await request.set("k", value, { cacheControl });
    expect((await b.request().get("k", { kind: "PAGES" })).lastModified).toBe(-1);
    await request.set("k", null, { cacheControl });
    expect((await b.request().get("k", { kind: "PAGES" })).value).toBeNull();
  });

  test.each([
    [{ "x-prerender-revalidate": "id" }, undefined],
    [{}, "old"],
  ])("with the headers %j, a render that comes second leaves %p", async (headers, text) => {
    const earlier = await readers.page(b);
    const request = a.request(headers);
    await request.get("k", { kind: "APP_PAGE" });
    await earlier.finish("old");
    await request.set("k", pageOf("new"), { cacheControl });
    expect(await textOn(b)).toBe(text);
    const next = a.request(headers);
    await next.get("k", { kind: "APP_PAGE" });
    await next.set("k", pageOf("newer"), { cacheControl });
    expect(await textOn(b)).toBe("newer");
  });

  test("the image optimizer replaces an image through one instance", async () => {
    const optimizer = a.request();
    for (const etag of ["1", "2"]) {
      await optimizer.get("k", { kind: "IMAGE" });
      await optimizer.set("k", { kind: "IMAGE", etag }, { cacheControl });
      expect((await b.request().get("k", { kind: "IMAGE" })).value.etag).toBe(etag);
    }
  });
});

describe("use cache", () => {
  const read = readers["use cache"];

  test("Next.js leaves the implicit tags to `get`", async () => {
    expect(await requestsOf(() => a.Handler.refreshTags())).toEqual([]);
    expect(await a.Handler.getExpiration([pathTag])).toBe(Number.POSITIVE_INFINITY);
  });

  test("`get` waits for the result of an earlier `set`", async () => {
    await read(a);
    const { opened, open } = gate();
    const result = resultOf("new");
    const setting = a.Handler.set(
      "k",
      opened.then(() => result),
    );
    const reading = read(a);
    await t.cluster.advance("1s");
    open();
    expect((await reading).text).toBe("new");
    await setting;
  });

  test("a function or a stream that fails stores nothing", async () => {
    const value = new ReadableStream({ pull: (controller) => controller.error(new Error("no")) });
    await read(a);
    await a.Handler.set("k", Promise.reject(new Error("no")));
    await a.Handler.set("k", Promise.resolve(resultOf("", { value })));
    expect((await read(a)).text).toBeUndefined();
  });

  test("a result that is older than its `revalidate` is replaced, even while it is read", async () => {
    await read(a);
    await a.Handler.set("k", Promise.resolve(resultOf("old", { revalidate: 0 })));
    const { text, finish } = await read(a);
    expect(text).toBe("stale old");
    for (let hit = 0; hit < 20; hit++) await read(a);
    await finish("new");
    expect((await read(b)).text).toBe("new");
  });

  test("a result with `expire: 0` is not stored", async () => {
    await read(a);
    await a.Handler.set("k", Promise.resolve(resultOf("old", { expire: 0 })));
    expect((await read(a)).text).toBeUndefined();
    expect(warnings).toEqual([]);
  });

  test("the lookups that wait for a result are bounded", async () => {
    const { finish } = await read(a);
    // During a build, a lookup needs no request.
    process.env.NEXT_PHASE = "phase-production-build";
    for (let key = 0; key < 10_000; key++) await a.Handler.get(`${key}`, []);
    delete process.env.NEXT_PHASE;
    await finish("old");
    for (let path = 0; path < 8; path++) await read(a, "many", [`_N_T_/${path}`]);
    await (await read(a, "many")).finish("old");
    const found = [await read(b), await read(b, "many", ["_N_T_/0"]), await read(b, "many")];
    expect(found.map(({ text }) => text)).toEqual([undefined, undefined, "old"]);
  });

  /** Starts the function "inner". Its `finish` returns the tags that Next.js passes to its callers. */
  async function startInner() {
    await a.Handler.get("inner", ["_N_T_/first"]);
    const result = resultOf("old");
    return async () => {
      await a.Handler.set("inner", Promise.resolve(result));
      return [...result.tags];
    };
  }

  describe.each(["page", "use cache"])("a %s that joins a running function", (kind) => {
    test.each([
      ["price", undefined],
      [pathTag, undefined],
      ["other", "old"],
    ])("after a revalidation of %s leaves %p in the cache", async (tag, text) => {
      await b.Handler.updateTags(["price", pathTag]);
      const finishInner = await startInner();
      await b.Handler.updateTags([tag]);
      const joiner = await readers[kind](a);
      await joiner.finish("old", await finishInner());
      expect((await readers[kind](b)).text).toBe(text);
    });

    test.each([
      ["price", undefined],
      ["other", "old"],
    ])("or a hit, after a revalidation of %s, leaves %p in the cache", async (tag, text) => {
      await (await startInner())();
      const { tags } = await a.Handler.get("inner", ["_N_T_/first"]);
      await b.Handler.updateTags([tag]);
      await (await readers[kind](a)).finish("old", tags);
      expect((await readers[kind](b)).text).toBe(text);
    });

    test("is not stored if no lookup preceded that function", async () => {
      const result = resultOf("old");
      await b.Handler.updateTags(["price"]);
      const joiner = await readers[kind](a);
      await a.Handler.set("inner", Promise.resolve(result));
      await joiner.finish("old", result.tags);
      expect((await readers[kind](b)).text).toBeUndefined();
    });
  });

  test("a page is not stored if it joins a function that has joined an outdated one", async () => {
    const finishInner = await startInner();
    await b.Handler.updateTags(["price"]);
    const outer = await read(a, "outer");
    const tags = await finishInner();
    const page = await readers.page(a);
    await outer.finish("old", tags);
    await page.finish("old", tags);
    expect((await readers.page(b)).text).toBeUndefined();
  });

  test("a stored result does not keep its age, which would hold back later pages", async () => {
    const finishInner = await startInner();
    await (await read(a, "outer", [])).finish("old", await finishInner());
    // From the second round on, the hit can come from the client's memory.
    for (const key of times(4, String)) {
      await a.Handler.updateTags([pathTag]);
      const page = await readers.page(b, key);
      await page.finish("new", (await b.Handler.get("outer", [])).tags);
      expect((await readers.page(a, key)).text).toBe("new");
    }
  });

  test("a slow function cannot use a lookup that came after its start", async () => {
    const [slow, fast] = [await read(a), await read(a)];
    await fast.finish("old");
    await b.Handler.updateTags(["price"]);
    const later = await read(a);
    await slow.finish("old");
    expect((await read(b)).text).toBeUndefined();
    await later.finish("new");
    expect((await read(b)).text).toBe("new");
  });
});

describe("failed revalidations", () => {
  const textOn = async (server: Server) => (await readers.page(server)).text;
  beforeEach(async () => (await readers.page(a)).finish("old"));

  test("one without a client holds once there is one", async () => {
    const getClient = mock(() => t.other);
    getClient.mockRejectedValueOnce(new Error("no route"));
    const server = serverOf(getClient);
    await errorOf(server.Handler.updateTags(["price"]));
    for (let visit = 0; visit < 2; visit++) expect(await textOn(server)).toBeUndefined();
    expect(await textOn(a)).toBeUndefined();
  });

  test("too many to remember clear the cache", async () => {
    t.cluster.kill(1);
    await errorOf(a.Handler.updateTags([...times(1500, (at) => `tag ${at}`), "price"]));
    await t.cluster.advance("20s");
    t.cluster.restart(1);
    await t.cluster.advance("5s");
    expect(await textOn(b)).toBeUndefined();
  });

  test("they are given up if they are denied, or if the client is closed", async () => {
    const reader = await t.cluster.connect({
      secret: await t.boat.createKey("r", { read: "next/" }),
    });
    await errorOf(serverOf(() => reader).Handler.updateTags(["price"]));
    await t.cluster.advance("1s");
    t.cluster.kill(1);
    await errorOf(a.Handler.updateTags(["price"]));
    t.boat.close();
    t.cluster.restart(1);
    await t.cluster.advance("10s");
    expect(await textOn(b)).toBe("old");
    expect(warnings.filter(({ text }) => text.includes("cannot revalidate"))).toHaveLength(2);
  });
});

test("a named key that can write under the cache's name is enough", async () => {
  const boat = await t.cluster.connect({ secret: await t.boat.createKey("s", { write: "shop/" }) });
  const server = serverOf(() => boat, "one", { cache: "shop" });
  await (await readers.page(server)).finish("old");
  expect((await readers.page(server)).text).toBe("old");
  await server.Handler.updateTags(["price"]);
  expect((await readers.page(server)).text).toBeUndefined();
});

describe("the client", () => {
  test("after a failure, readers do not wait for the next attempt, but revalidations do", async () => {
    await (await readers.page(a)).finish("old");
    const { opened, open } = gate();
    const getClient = mock(() => opened.then(() => t.other));
    getClient.mockRejectedValueOnce(new Error("no route"));
    const server = serverOf(getClient);
    for (let visit = 0; visit < 3; visit++)
      expect((await readers.page(server)).text).toBeUndefined();
    expect(warnings).toMatchObject([{ text: "Next.js cannot open its shared cache: no route" }]);
    const revalidation = server.Handler.updateTags(["other"]);
    open();
    await revalidation;
    expect((await readers.page(server)).text).toBe("old");
    expect(getClient).toHaveBeenCalledTimes(2);
  });

  test("it runs outside the render's context, in which Next.js forbids reading the clock", async () => {
    const render = new AsyncLocalStorage();
    const contexts = new Set<unknown>();
    const subscribers = { start: () => contexts.add(render.getStore()) };
    const channel = tracingChannel("rusty-boat:call");
    channel.subscribe(subscribers as never);
    await render.run("prerender", async () => {
      await (await readers.page(a)).finish("old");
      await a.Handler.updateTags(["price"]);
    });
    channel.unsubscribe(subscribers as never);
    expect([...contexts]).toEqual([undefined]);
  });

  test("bad arguments are refused", () => {
    expect(() => createCacheHandler(t.boat as never)).toThrow("pass a function");
    for (const cache of ["", 7])
      expect(() => serverOf(() => t.boat, "one", { cache })).toThrow("`cache` must be a string");
    expect(() => serverOf(() => t.boat, "one", { keyPrefix: "shop:" })).toThrow("use `cache`");
    expect(() => serverOf(() => t.boat, "one", { ttl: 60 })).toThrow("Next.js sets the lifetime");
  });
});
