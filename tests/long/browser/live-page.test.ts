/** Tests the web UI on a real cluster, where a new user kills the leader and traces a write. */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { readClusterFile } from "../../../src/devcluster/cluster-file.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  RealCluster,
  runExecutable,
  steadyLeaderFlag,
} from "../../support/harness/real-cluster.ts";
import { step } from "../../support/harness/step.ts";
import { button, copyLink, headline, lacksChromium, TestBrowser } from "./browser.ts";

const basePort = await freePorts();
const address = `http://127.0.0.1:${basePort - 1}/`;

describe.skipIf(lacksChromium())("the web UI of a real cluster", () => {
  let cluster: RealCluster;
  let browser: TestBrowser;

  beforeAll(async () => {
    await buildExecutable();
    cluster = await RealCluster.up({ size: 3, basePort, flags: [steadyLeaderFlag] });
    browser = await TestBrowser.launch();
  });

  afterAll(async () => {
    await browser?.close();
    await cluster?.destroy();
  });

  const open = (fragment: string) =>
    browser.open(`${address}${fragment}`, { allowed: new RegExp(`^(data:|${address})`) });

  const openAsOperator = () => open(`#key=${readClusterFile(cluster.folder)?.supervisor?.token}`);

  test("shows the nodes' release and the feature level", async () => {
    const page = await openAsOperator();
    const hasText = /^Release [\d.]+: nodes 1, 2 and 3\. The feature level is \d+\.$/;
    await page.locator(".releases", { hasText }).waitFor();
    expect(browser.problems).toEqual([]);
    await page.close();
  });

  const healthy = /^Node \d is the leader, and nodes \d and \d follow\.$/;

  test("does not show a key's value at a time before its writes", async () => {
    const at = Date.now();
    for (const value of ["blue", "red"])
      await runExecutable(["client", "put", "color", value, "--data", cluster.folder]);
    const page = await openAsOperator();
    await page.locator(".keys tr", { hasText: "red" }).waitFor();
    await page.goto(`${address}#at=${at}`);
    await page.locator(".keys", { hasText: "Not recorded." }).waitFor();
    expect(await page.locator(".keys tr").count()).toBe(0);
    await page.close();
  });

  test("shows the real links after a double click, a reload and `cluster heal`", async () => {
    const page = await openAsOperator();
    await headline(page, healthy);
    const node = ((await cluster.leader()) % 3) + 1;
    const cut = page.locator('.link[data-state="cut"]');
    let controls = 0;
    page.on("request", (request) => (controls += Number(request.url().endsWith("/control"))));
    await button(page, `Isolate node ${node}`).click();
    await button(page, `Rejoin node ${node}`).waitFor();
    // The second click of a slow double click, which now hits "Rejoin".
    await page.mouse.down({ clickCount: 2 });
    await page.mouse.up({ clickCount: 2 });
    await page.reload();
    await button(page, `Rejoin node ${node}`).waitFor();
    expect([controls, await cut.count()]).toEqual([1, 4]);
    await cluster.runClusterCommand("heal");
    await button(page, `Isolate node ${node}`).waitFor();
    expect(await cut.count()).toBe(0);
    await headline(page, healthy);
    await page.close();
  });

  test("a link to a paused leader shows the pause after the leader has resumed", async () => {
    const page = await openAsOperator();
    await headline(page, healthy);
    const leader = await cluster.leader();
    await button(page, `Pause node ${leader}`).click();
    await button(page, `Resume node ${leader}`).waitFor();
    const copied = await copyLink(page);
    expect(copied).toMatch(/#at=\d+&key=/);
    await button(page, `Resume node ${leader}`).click();
    await headline(page, healthy);
    const linked = await open(new URL(copied).hash);
    await headline(linked, new RegExp(`node ${leader} does not respond \\(paused\\)`));
    await linked.locator(`.node-row[data-node="${leader}"]`, { hasText: "paused" }).waitFor();
    await linked.locator(".leaders span").nth(1).waitFor({ state: "attached" });
    for (const opened of [page, linked]) await opened.close();
  });

  test("a question about a fault is void once the faults or the leader have changed", async () => {
    const page = await openAsOperator();
    const isVoid = (reason: RegExp) => page.getByText(reason).waitFor();
    await headline(page, healthy);
    const leader = await cluster.leader();
    const [follower, other] = [1, 2, 3].filter((id) => id !== leader);
    await button(page, "Kill the leader").click();
    await cluster.runClusterCommand("pause", `${follower}`);
    await button(page, "Kill it").click();
    await isVoid(/changed since the question: a node has been stopped/);

    await button(page, `Resume node ${follower}`).waitFor();
    await button(page, `Isolate node ${other}`).click();
    await cluster.runClusterCommand("partition", `${follower}`);
    await button(page, "Break the quorum").click();
    await isVoid(/changed since the question: a link has been cut/);
    await cluster.runClusterCommand("heal");
    await cluster.runClusterCommand("resume", `${follower}`);

    await headline(page, new RegExp(`^Node ${await cluster.leader()} is the leader, and nodes`));
    await button(page, "Kill the leader").click();
    await cluster.runClusterCommand("transfer", `${other}`);
    await button(page, "Kill it").click();
    await isVoid(new RegExp(`changed since the question: node ${other} leads now`));
    await cluster.completeStatus();
    // The browser logs each rejected request.
    expect(browser.problems.splice(0)).toEqual(Array(3).fill(expect.stringContaining("409")));
    await page.close();
  });

  test("a click on a link acts on the present, even while an earlier time is shown", async () => {
    await cluster.runClusterCommand("partition", "1/2", "--one-way");
    const at = Date.now();
    await cluster.runClusterCommand("partition", "2/3", "--one-way");
    const page = await openAsOperator();
    await button(page, "From node 2 to node 3: cut").waitFor();
    await page.goto(`${address}#at=${at}`);
    await button(page, "From node 1 to node 2: cut").click();
    await page.locator(".command", { hasText: "cluster partition 1/2 --one-way" }).waitFor();
    await cluster.runClusterCommand("heal");
    await headline(page, healthy);
    await page.close();
  });

  test("the operator stays signed in after copying a link, reloading, and opening that link", async () => {
    const page = await openAsOperator();
    await headline(page, healthy);
    const copied = await copyLink(page);
    await page.reload();
    await button(page, "Kill the leader").waitFor();
    await page.goto(copied);
    await button(page, "Now").click();
    await button(page, "Kill the leader").waitFor();
    expect(page.url()).toBe(`${address}#view=cluster`);
    const slider = page.getByRole("slider");
    await slider.press("ArrowLeft");
    const before = Number(await slider.inputValue());
    await slider.press("ArrowLeft");
    expect(before - Number(await slider.inputValue())).toBeGreaterThan(5);
    await page.close();
  });

  test("lets an operator inject faults into the cluster", async () => {
    await step(
      "a leader is killed with a click, and the web UI explains the election",
      async () => {
        const page = await open(`#key=${readClusterFile(cluster.folder)?.supervisor?.token}`);
        await headline(page, /^Node \d is the leader, and nodes \d and \d follow\.$/);
        expect(page.url()).toBe(address);
        await button(page, "Kill the leader").click();
        await button(page, "Kill it").click();
        await headline(page, /^Node \d is the leader, but node \d does not respond/);
        expect(await page.locator(".headline .badge").textContent()).toBe("Degraded");
        expect(await page.locator(".link", { hasText: "×" }).count()).toBe(4);
        await button(page, /^Pause node \d$/)
          .and(page.locator(":enabled"))
          .first()
          .click();
        await page.getByRole("dialog", { name: "Break the quorum?" }).press("Escape");
        await page
          .locator(".cluster-events li", {
            hasText: /became leader in term \d+It campaigned after/,
          })
          .first()
          .waitFor();
        await button(page, /^Start node \d$/).click();
        await headline(page, /^Node \d is the leader, and nodes \d and \d follow\.$/);

        const leader = (await cluster.leader())!;
        await button(page, `Stop node ${leader}`).click();
        await page.locator(".command", { hasText: `rusty-boat cluster stop ${leader}` }).waitFor();
        await page
          .locator(".cluster-events li", { hasText: `Node ${leader} transferred its leadership.` })
          .first()
          .waitFor();
        await button(page, `Start node ${leader}`).click();
        await headline(page, /^Node \d is the leader, and nodes \d and \d follow\.$/);

        await button(page, "Put").click();
        await page.locator(".entry", { hasText: "put hello" }).waitFor();
        await page.locator(".summary", { hasText: /^Committed after .* had it on disk/ }).waitFor();
        expect(await page.locator(".way tbody tr").count()).toBe(3);

        const moment = await open(new URL(await copyLink(page)).hash);
        await headline(moment, /^Node \d is the leader/);
        await button(moment, "Now").click();
        expect(moment.url()).not.toMatch(/key|at=/);
        expect(await button(moment, /^(Kill|Stop|Put|Elect)/).count()).toBe(0);

        const withoutKey = await open("");
        await withoutKey
          .getByLabel("Key")
          .fill(`${readClusterFile(cluster.folder)?.supervisor?.token}`);
        await button(withoutKey, "Open").click();
        await headline(withoutKey, /^Node \d is the leader/);
        expect(browser.problems).toEqual([]);
        for (const opened of [page, moment, withoutKey]) await opened.close();
      },
    );

    await step(
      "a node is paused, isolated and elected with the keyboard, and each control shows its command",
      async () => {
        const page = await openAsOperator();
        const node = ((await cluster.leader()) % 3) + 1;
        const disturbed = new RegExp(`is the leader, but .*node ${node}`);
        for (const [control, command, result] of [
          ["Pause", "pause", disturbed],
          ["Resume", "resume", healthy],
          ["Isolate", "partition", disturbed],
          ["Rejoin", "heal", healthy],
          ["Elect", "transfer", new RegExp(`^Node ${node} is the leader`)],
        ] as const) {
          await button(page, `${control} node ${node}`)
            // A button ignores a second press for half a second, as it does a double click.
            .and(page.locator(":enabled:not([aria-disabled])"))
            .press("Enter");
          await page.locator(".command", { hasText: `rusty-boat cluster ${command}` }).waitFor();
          await headline(page, result);
        }
        await page.close();
      },
    );
  });
});
