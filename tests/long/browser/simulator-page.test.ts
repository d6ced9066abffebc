/**
 * Tests the controls of simulator.html in Chromium, and what the page shows after they are used.
 */
import { afterAll, afterEach, beforeAll, describe, expect, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { buildPage } from "../../../scripts/build/pages.ts";
import { button, copyLink, headline, lacksChromium, TestBrowser } from "./browser.ts";

/** Returns the text of the nodes without their election timers, which change with each report. */
const nodesText = async (page) =>
  (await page.locator(".nodes").textContent()).replaceAll(/election timer[\d.]+ s/g, "");

describe.skipIf(lacksChromium())("the simulator's web UI", () => {
  const folder = mkdtempSync(join(tmpdir(), "rusty-boat-page-"));
  const file = join(folder, "simulator.html");
  let browser: TestBrowser;

  beforeAll(async () => {
    await Bun.write(file, await buildPage("simulator"));
    browser = await TestBrowser.launch();
  });

  // The page must not report errors or send requests to other hosts.
  afterEach(() => expect(browser.problems.splice(0)).toEqual([]));

  afterAll(async () => {
    await browser?.close();
    rmSync(folder, { recursive: true });
  });

  /**
   * Opens a scenario. Each scenario stops at a fixed simulated time, so the page's content does not
   * depend on the speed of the machine.
   */
  const open = (scenario: string, width?: number) =>
    browser.open(`${pathToFileURL(file)}#${scenario}`, width === undefined ? {} : { width });

  async function leaderOn(page): Promise<number> {
    await headline(page, /^Node \d is the leader, and nodes \d, \d, \d and \d follow\.$/);
    return Number((await page.locator("h1").textContent()).split(" ")[1]);
  }

  test("kills the leader, explains the election, and links to that point in time", async () => {
    const page = await open("seed=1&nodes=5&at=3200");
    const leader = await leaderOn(page);
    await button(page, "Kill the leader").click();
    expect(await page.locator(".command").textContent()).toBe(
      `$ rusty-boat cluster kill ${leader}`,
    );
    await headline(
      page,
      RegExp(
        `^No leader at the moment: node ${leader} does not respond, and the others are electing one`,
      ),
    );
    await button(page, "Run").click();
    await headline(page, RegExp(`^Node \\d is the leader, but node ${leader} does not respond`));
    const reason = page.locator(".cluster-events li").first();
    expect(await reason.textContent()).toMatch(
      RegExp(
        `became leader in term 2It campaigned after [\\d.]+ m?s without a message from node ${leader}\\. .*Votes: nodes .* No writes for`,
      ),
    );
    await page.locator(".playback .run", { hasText: "Pause" }).click();
    const [text, address] = [await nodesText(page), await copyLink(page)];
    await page.close();
    const other = await open(new URL(address).hash.slice(1));
    expect(await nodesText(other)).toBe(text);
    await other.close();
  });

  test("traces a write to the disks of a majority", async () => {
    const page = await open("seed=1&nodes=3&do=10+load+0&at=1500");
    await button(page, "Put").click();
    await button(page, "Run").click();
    await page.locator(".entry", { hasText: "put hello" }).waitFor();
    await page
      .locator(".summary", { hasText: /Committed after .* had it on disk\. The client/ })
      .waitFor();
    expect(await page.locator(".way tbody tr").count()).toBe(4);
    await page.locator(".keys td", { hasText: "hello" }).waitFor();
    await page.close();
  });

  test("shows entries that were replaced after a partition", async () => {
    const before = await open("seed=1&nodes=5&at=2900");
    const leader = await leaderOn(before);
    await before.close();
    const [follower, ...majority] = [1, 2, 3, 4, 5].filter((id) => id !== leader);
    const page = await open(
      `seed=1&nodes=5&do=3000+partition+${leader},${follower}/${majority}&do=3100+put+lost+1&do=5500+heal&at=6500`,
    );
    expect(await page.locator(`.node-row[data-node='${leader}'] del`).count()).toBeGreaterThan(0);
    expect(await page.locator(".cluster-events").textContent()).toContain(
      "conflict with the log of",
    );
    await page.close();
  });

  test("cuts one direction of a link", async () => {
    const page = await open("seed=1&nodes=3&at=1500");
    const link = button(page, /^From node 1 to node 2/);
    await link.click();
    await button(page, "From node 1 to node 2: cut").waitFor();
    expect(await page.locator(".link[aria-pressed='true']").count()).toBe(1);
    await button(page, "Heal all").click();
    await page.locator(".link[aria-pressed='true']").waitFor({ state: "detached" });
    await page.close();
  });

  test("explains why there is no leader", async () => {
    const page = await open("seed=1&nodes=5&do=1000+kill+1&do=1000+kill+2&do=1000+kill+3&at=4000");
    await headline(
      page,
      /^No leader: nodes 1, 2 and 3 do not respond \(stopped\), and a majority is 3 of 5 voters\.$/,
    );
    await page.close();
  });

  test("replays a test seed", async () => {
    const page = await open("replay=3&steps=300");
    await page.locator(".title", { hasText: "without a failure" }).waitFor();
    expect(await page.locator(".cluster-events li").count()).toBeGreaterThan(0);
    await page.close();
  });

  test("fits in 360 pixels", async () => {
    const page = await open("seed=1&nodes=9&at=1500", 360);
    const overflow = "document.documentElement.scrollWidth - document.documentElement.clientWidth";
    expect(await page.evaluate(overflow)).toBe(0);
    await page.close();
  });
});
