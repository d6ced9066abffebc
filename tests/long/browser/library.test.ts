/**
 * Tests the npm package in Chromium against a real cluster. The package is bundled the way a web
 * application would bundle it, and the page has a different origin than the gateway.
 */
import { afterAll, afterEach, beforeAll, describe, expect, test } from "bun:test";
import { mkdirSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import type { Page } from "playwright-core";
import { buildLibrary } from "../../../scripts/shared/programs.ts";
import type * as Library from "../../../src/index.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  RealCluster,
  steadyLeaderFlag,
} from "../../support/harness/real-cluster.ts";
import type * as Buffers from "../../support/harness/result-buffers.ts";
import { lacksChromium, TestBrowser } from "./browser.ts";

/** Globals that exist in the browser page. */
declare const library: typeof Library;
declare const boat: Library.Boat;
declare const findSharedBuffers: typeof Buffers.findSharedBuffers;
declare function killLeader(): Promise<void>;

const home = join(import.meta.dir, "../../..");
const basePort = await freePorts();
const gateway = `127.0.0.1:${basePort - 1}`;

/**
 * The application to bundle. It includes an adapter, which must also resolve to the browser build.
 */
const application = `
  import * as library from "rusty-boat";
  import { boatDriver } from "rusty-boat/unstorage";
  import { findSharedBuffers } from ${JSON.stringify(join(home, "tests/support/harness/result-buffers.ts"))};
  Object.assign(globalThis, { library, boatDriver, findSharedBuffers });`;

async function bundleApplication(folder: string): Promise<string> {
  await buildLibrary();
  mkdirSync(join(folder, "node_modules"));
  symlinkSync(join(home, "dist", "library"), join(folder, "node_modules", "rusty-boat"));
  await Bun.write(join(folder, "application.js"), application);
  return Bun.$`${process.execPath} build --target=browser application.js`.cwd(folder).text();
}

describe.skipIf(lacksChromium())("the library in a browser", () => {
  let cluster: RealCluster;
  let browser: TestBrowser;
  let site: Bun.Server<undefined>;
  let page: Page;
  let secret: string;

  beforeAll(async () => {
    await buildExecutable();
    cluster = await RealCluster.up({ size: 3, basePort, flags: [steadyLeaderFlag] });
    secret = (await cluster.runClusterCommand("client-secret")).stdout;
    const script = await bundleApplication(cluster.folder);
    const html = `<meta charset="utf-8"><script type="module">${script}</script>`;
    site = Bun.serve({
      ...{ hostname: "127.0.0.1", port: basePort - 2 },
      fetch: () => new Response(html, { headers: { "content-type": "text/html" } }),
    });
    await eventually("the gateway responds", () =>
      fetch(`http://${gateway}/livez`).catch(() => null),
    );
    browser = await TestBrowser.launch();
    page = await browser.open(site.url.href, { allowed: new RegExp(`^${site.url}`) });
    expect(browser.problems).toEqual([]);
    await page.evaluate(
      async (options) => void Object.assign(globalThis, { boat: await library.connect(options) }),
      { nodes: `ws://${gateway}`, secret, timeoutMs: 30_000 },
    );
  });

  afterEach(() => expect(browser.problems.splice(0)).toEqual([]));

  afterAll(async () => {
    await browser?.close();
    await site?.stop(true);
    await cluster?.destroy();
  });

  test("the example in docs/reference/package.md runs", async () => {
    const document = await Bun.file(join(home, "docs", "reference", "package.md")).text();
    const [, example = ""] = /```js\nimport .*\n([\s\S]*?)```/.exec(document) ?? [];
    await page.route("**/boat-key", (route) => route.fulfill({ body: secret }));
    const printed = page.waitForEvent("console");
    const code = example.replace("wss://boat.example", `ws://${gateway}`);
    await page.evaluate(`(async ({ connect }) => { ${code} })(library)`);
    expect((await printed).text()).toBe("blue");
  });

  test("a value larger than a datagram is read back unchanged", async () => {
    const large = "ü".repeat(150_000);
    const read = await page.evaluate(async (value) => {
      await boat.put("größe", value);
      return (await boat.list({ prefix: "grö" })).map((entry) => [entry.key, entry.text()]);
    }, large);
    expect(read).toEqual([["größe", large]]);
  });

  test("a cache loads a value once", async () => {
    const values = await page.evaluate(async () => {
      const read = (value: number) =>
        boat.cache("c").getOrLoad("k", () => value, { ttlMs: 60_000 });
      return [await read(1), await read(2)];
    });
    expect(values).toEqual([1, 1]);
  });

  test("no result shares its buffer", async () => {
    expect(await page.evaluate(() => findSharedBuffers(boat, boat))).toEqual([]);
  });

  test("a lock stays exclusive and a watch misses nothing when the leader is killed", async () => {
    await page.exposeFunction("killLeader", () => cluster.runClusterCommand("kill", "leader"));
    const leader = await cluster.leader();
    const seen = await page.evaluate(async () => {
      const changes = boat.watch({ prefix: "visits" });
      const lock = await boat.lock("deploy", async ({ signal }) => {
        await boat.increment("visits");
        await killLeader();
        await boat.increment("visits");
        const second = await boat.lock("deploy", { waitMs: 0 }).catch((error: unknown) => error);
        return { isLost: signal.aborted, isExclusive: second instanceof library.TimeoutError };
      });
      const values: string[] = [];
      for await (const change of changes) {
        if (change.type === "put") values.push(change.text());
        if (values.length === 2) break;
      }
      return { ...lock, values };
    });
    expect(seen).toEqual({ isLost: false, isExclusive: true, values: ["1", "2"] });
    expect(await cluster.leader()).not.toBe(leader);
  });

  test.each([
    ["a UDP address", "127.0.0.1:7101", "a browser cannot use UDP"],
    ["a secret file", { nodes: `ws://${gateway}`, secretFile: "key" }, "cannot read secretFile"],
    ["an invalid key", { nodes: `ws://${gateway}`, secret: "key" }, "is not a valid key"],
    ["no key", `ws://${gateway}`, "prints as the secret option"],
  ])("with %s, the error says what to pass", async (_, options, advice) => {
    const message = await page.evaluate(
      (given) =>
        library
          .connect(given)
          .then((other) => other.get("a", { timeoutMs: 5000 }))
          .catch(String),
      options,
    );
    expect(message).toContain(advice);
  });
});
