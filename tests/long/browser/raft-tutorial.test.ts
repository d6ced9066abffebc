/**
 * Follows docs/internals/raft.md in a browser. The test clicks what the page says to click, and
 * runs the page's commands in between. Most of its time is spent waiting for three slow elections.
 */
import { expect, test } from "bun:test";
import { rmSync } from "node:fs";
import { join } from "node:path";
import { readClusterFile } from "../../../src/devcluster/cluster-file.ts";
import { commandsIn, UserFolder } from "../../support/harness/installation.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";
import { step } from "../../support/harness/step.ts";
import { button, headline, lacksChromium, TestBrowser } from "./browser.ts";

const basePort = await freePorts();
const address = `http://127.0.0.1:${basePort - 1}/`;
const tutorial = await Bun.file(join(import.meta.dir, "../../../docs/internals/raft.md")).text();

/**
 * Runs in the page. It clicks `putButton` as soon as node 1 is isolated, and records whether the
 * write is then shown as uncommitted. Both must happen within one election timeout, and on a busy
 * machine, the round trips between the test and the browser can take longer than that.
 */
function clickOnceIsolated(putButton) {
  const shows = (selector, text) =>
    [...document.querySelectorAll(selector)].some((one) => one.textContent.includes(text));
  let hasClicked = false;
  new MutationObserver(() => {
    if (hasClicked) globalThis.wasUncommitted ||= shows(".summary", "Not committed yet");
    else if (shows(".command", "rusty-boat cluster partition 1")) {
      hasClicked = true;
      putButton.click();
    }
  }).observe(document.body, { subtree: true, childList: true, characterData: true });
}

async function followTutorial(folder: UserFolder, launched: Promise<TestBrowser>): Promise<void> {
  const commands = commandsIn(tutorial);
  const runNextCommand = () => folder.followStep(commands.shift(), [executable]);
  await runNextCommand();
  const browser = await launched;
  const key = readClusterFile(join(folder.path, "data")).supervisor.token;
  const page = await browser.open(`${address}#key=${key}`, {
    allowed: new RegExp(`^(data:|${address})`),
  });
  const see = (selector: string, hasText: string | RegExp) =>
    page.locator(selector, { hasText }).first().waitFor();
  const row = (node: number) => page.locator(`.node-row[data-node="${node}"]`);
  const newLeader = page.locator('.node-row[data-state="leader"]:not([data-node="1"])');

  /** Clicks a button, and checks that the web UI and the tutorial name the same command for it. */
  const click = async (name: string, command: string) => {
    expect(tutorial).toContain(`(\`${command}\`)`);
    await button(page, name).click();
    await see(".command", `rusty-boat ${command}`);
  };
  const electNode1 = async () => {
    await headline(page, /^Node \d is the leader, and/);
    if ((await row(1).getAttribute("data-state")) !== "leader")
      await click("Elect node 1", "cluster transfer 1");
    await headline(page, /^Node 1 is the leader, and/);
  };

  await step("the timers run down, and a follower is elected", async () => {
    await electNode1();
    expect(await row(1).getByRole("timer").count()).toBe(0);
    await click("Pause node 1", "cluster pause 1");
    await headline(page, /^No leader at the moment: .* can take 1\d s/);
    // Heartbeats keep a timer above 4 s, so a lower value shows that it is running down.
    await eventually("the timer of a follower runs down", async () => {
      const texts = await page.getByRole("timer").allTextContents();
      return texts.some((text) => /timer[0-3]\.\d s$/.test(text)) || null;
    });
    await newLeader.waitFor();
    await see(".cluster-events li", /It campaigned after [\d.]+ s without a message from node 1/);
    await see(".part-names li", "pre-vote");
    await runNextCommand();
    await click("Resume node 1", "cluster resume 1");
    await see('.node-row[data-node="1"]', "follows node");
  });

  await step("the election is replayed event by event", async () => {
    const leader = await newLeader.getAttribute("data-node");
    const election = page.locator('.cluster-events li[data-kind="election"]').first();
    expect(await election.textContent()).toContain("Votes: nodes 2 and 3.");
    await election.locator(".moment").click();
    await button(page, "Run").waitFor();
    await headline(page, new RegExp(`^Node ${leader} is the leader, but node 1 does not respond`));
    await see(`.node-row[data-node="${leader}"]`, "leads");
    while (!(await row(Number(leader)).textContent()).includes("requesting pre-votes")) {
      await button(page, "Previous event").click();
      if ((await newLeader.count()) === 0)
        expect(await page.locator("h1").textContent()).toStartWith("No leader");
    }
    await button(page, "Now").click();
  });

  await step("a write is committed", async () => {
    await electNode1();
    await page.getByLabel("Key", { exact: true }).fill("color");
    await page.getByLabel("Value").fill("blue");
    await click("Put", "client put color blue");
    await see(".entry", "put color");
    await see(".summary", /^Committed after .* had it on disk/);
    await runNextCommand();
  });

  await step("a write to the isolated leader is overwritten", async () => {
    await page.getByLabel("Value").fill("red");
    await page.getByLabel("Give up after 1 s").check();
    const put = "client put color red --timeout 1s";
    for (const command of ["cluster partition 1", put])
      expect(tutorial).toContain(`(\`${command}\`)`);
    await button(page, "Put").evaluate(clickOnceIsolated);
    await button(page, "Isolate node 1").click();
    await see(".command", `rusty-boat ${put}`);
    await eventually("the write has been shown as uncommitted", () =>
      page.evaluate(() => globalThis.wasUncommitted || null),
    );
    await see(".command", "the outcome is unknown");
    await runNextCommand();
    await newLeader.waitFor();
    await see(".cluster-events li", "Node 1 steps down: no quorum");
    await row(1).getByRole("timer").waitFor();
    await see('.node-row[data-node="1"]', /entry \d+ conflicts|\d entries conflict/);
    await row(1).locator('.cell[data-conflicts="true"]').first().waitFor();
    await runNextCommand();
    await click("Rejoin node 1", "cluster heal");
    await row(1).locator("del").first().waitFor();
    await see(".overwritten", /^It replaces put color from term \d+, which was never committed/);
    await runNextCommand();
    await runNextCommand();
  });

  await step("a killed leader is replaced before the timeout", async () => {
    // Until node 1's links have been probed again, the UI warns that the kill breaks the quorum.
    await page.locator(".link", { hasText: "×" }).first().waitFor({ state: "detached" });
    const leader = await newLeader.getAttribute("data-node");
    await button(page, "Kill the leader").click();
    await button(page, "Kill it").click();
    await see(".command", `rusty-boat cluster kill ${leader}`);
    await headline(page, new RegExp(`is the leader, but node ${leader} does not respond`));
    // The headline can change before the list has the new election.
    const hasText = `without a message from node ${leader}`;
    const election = page.locator('.cluster-events li[data-kind="election"]', { hasText }).first();
    expect(await election.textContent()).toMatch(/campaigned after ([\d.]+ ms|[0-4](\.\d+)? s)/);
  });

  // The browser logs the response to the write that timed out.
  expect(browser.problems.filter((problem) => !problem.includes("status of 503"))).toEqual([]);
  await page.close();
  await runNextCommand();
  expect(commands).toEqual([]);
}

test.skipIf(lacksChromium())("the Raft tutorial works as described", async () => {
  await buildExecutable();
  const folder = new UserFolder(temporaryFolder(), {
    ...process.env,
    RUSTY_BOAT_BASE_PORT: `${basePort}`,
  });
  // The browser starts during the first election.
  const launched = TestBrowser.launch();
  try {
    await followTutorial(folder, launched);
  } finally {
    await folder.attempt(executable, "cluster", "down");
    await (await launched).close();
    rmSync(folder.path, { recursive: true, force: true });
  }
});
