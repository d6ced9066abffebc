/** Tests that the web UI, `cluster status`, `client du` and the metrics show the same sizes. */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { formatBytes } from "../../../src/base/byte-size.ts";
import { readClusterFile } from "../../../src/devcluster/cluster-file.ts";
import { type Boat, connect } from "../../../src/index.ts";
import { windowKeyOf } from "../../../src/operations/counter-keys.ts";
import { freePorts } from "../../support/harness/ports.ts";
import { buildExecutable, RealCluster, runExecutable } from "../../support/harness/real-cluster.ts";
import { step } from "../../support/harness/step.ts";
import { button, lacksChromium, TestBrowser } from "./browser.ts";

const basePort = await freePorts();
const address = `http://127.0.0.1:${basePort - 1}/`;

describe.skipIf(lacksChromium())("a store of 9 MiB", () => {
  let cluster: RealCluster;
  let browser: TestBrowser;
  let boat: Boat;

  beforeAll(async () => {
    await buildExecutable();
    [cluster, browser] = await Promise.all([
      RealCluster.up({ size: 1, basePort, flags: ["--memory-max=200MiB"] }),
      TestBrowser.launch(),
    ]);
    const { secretFile } = cluster;
    boat = await connect({ nodes: `127.0.0.1:${basePort}`, secretFile, timeoutMs: 60_000 });
  });

  afterAll(async () => {
    boat?.close();
    await browser?.close();
    await cluster?.destroy();
  });

  async function repeat(count: number, write: (at: number) => Promise<unknown>): Promise<void> {
    for (let from = 0; from < count; from += 500)
      await Promise.all(
        Array.from({ length: Math.min(500, count - from) }, (_, at) => write(from + at)),
      );
  }

  test("has one size everywhere while its cache is full, and warns only about other data", async () => {
    const { token } = readClusterFile(cluster.folder)!.supervisor!;
    const page = await browser.open(`${address}#key=${token}&view=operation`, {
      allowed: new RegExp(`^(data:|${address})`),
    });
    const shows = (selector: string, hasText: string | RegExp) =>
      page.locator(selector, { hasText }).first().waitFor();

    /** Compares the sizes in all four places, and returns the sizes in `cluster status`. */
    async function compareSizes() {
      const { space } = JSON.parse((await cluster.runClusterCommand("status", "--json")).stdout);
      const { totalBytes, parts } = space;
      const du = await runExecutable(["client", "du", "--json", "--data", cluster.folder]);
      const { bytes, prefixes } = JSON.parse(du.stdout);
      expect(bytes + parts.overhead).toBe(totalBytes);
      expect(prefixes.find(({ prefix }) => prefix === "~boat-cache/").bytes).toBe(parts.caches);

      const metrics = await (await fetch(`${address}metrics`)).text();
      const samples = metrics.matchAll(/^rusty_boat_store_part_bytes.*part="(\w+)"\} (\d+)$/gm);
      expect(Object.fromEntries([...samples].map(([, part, n]) => [part, +n]))).toEqual(parts);
      expect(metrics).toContain(`rusty_boat_quota_warning{node="1"} ${+space.isNearlyFull}`);

      const { stdout } = await cluster.runClusterCommand("status");
      const total = `${formatBytes(totalBytes)} of its quota`;
      expect(stdout).toContain(`The store holds ${total}`);
      await shows(".store-space .figure", total);
      await shows(".members td", `${formatBytes(totalBytes)} of `);
      for (const part of ["data", "caches", "windowCounters"]) {
        expect(stdout).toContain(`: ${formatBytes(parts[part])}`);
        await shows(`.store-parts li[data-part=${part}]`, formatBytes(parts[part]));
      }
      if (await button(page, "Measure again").isVisible())
        await button(page, "Measure again").click();
      await shows(".sizes tr:has-text('~boat-cache/')", formatBytes(parts.caches));
      await shows(".sizes tr:has-text('Total')", formatBytes(bytes));
      return space;
    }

    const cache = boat.cache("pages");
    const putUsers = (from: number, count: number) =>
      repeat(count, (at) => boat.put(`users/${from + at}`, "x".repeat(10_000), { ttlMs: 1e7 }));

    await step("tiny entries fill the cache", async () => {
      await boat.put("color", "blue");
      await repeat(100, (at) => boat.increment(windowKeyOf(`${at}`), 1, { ttlMs: 1e7 }));
      await repeat(25_000, (at) => cache.put(`${at}`, "x".repeat(40), { ttlMs: 1e7 }));
      const { caches, parts, quotaBytes, isNearlyFull } = await compareSizes();
      expect([parts.caches > 0.74 * quotaBytes, isNearlyFull]).toEqual([true, false]);
      await shows(
        ".store-parts",
        `${caches.evictions.toLocaleString("en-US")} evictions since node 1 last loaded`,
      );
    });
    await step("other data takes the cache's space, without a warning", async () => {
      await putUsers(0, 550);
      const { totalBytes, parts, usedBytes, quotaBytes, isNearlyFull } = await compareSizes();
      expect(parts.data).toBeGreaterThan(5_500_000);
      expect(totalBytes).toBeGreaterThan(0.95 * quotaBytes);
      expect([usedBytes, isNearlyFull]).toEqual([0.75 * quotaBytes, false]);
      expect(await page.locator(".trouble:has-text('quota'), [data-is-high=true]").count()).toBe(0);
    });
    await step("the warning counts what cannot be evicted", async () => {
      await putUsers(550, 250);
      const { parts, usedBytes, isNearlyFull } = await compareSizes();
      expect([usedBytes, isNearlyFull]).toEqual([parts.data + parts.overhead, true]);
      await shows(".trouble", RegExp(`${formatBytes(usedBytes)} of .* that it cannot evict`));
    });
    await step("sizes that are not refreshed show their age", async () => {
      await boat.delete({ prefix: "users/" });
      await repeat(15_000, (at) => cache.put(`${at}`, ""));
      await compareSizes();
      await cache.clear();
      await shows(".store-parts li[data-part=caches]", "0 bytes");
      await shows(".sizes", /Measured [\d.]+ s ago/);
      await button(page, "Measure again").click();
      await shows(".sizes tr:has-text('Total')", /Total\s*101/);
    });
    expect(browser.problems).toEqual([]);
  });
});
