/** Tests that the web UI's forms keep typed text, and state only what is known about a save. */
import { afterAll, afterEach, beforeAll, describe, expect, test } from "bun:test";
import type { Page } from "playwright-core";
import { readClusterFile } from "../../../src/devcluster/cluster-file.ts";
import { type Boat, connect } from "../../../src/index.ts";
import { freePorts } from "../../support/harness/ports.ts";
import { buildExecutable, RealCluster } from "../../support/harness/real-cluster.ts";
import { button, lacksChromium, TestBrowser } from "./browser.ts";

const basePort = await freePorts();
const address = `http://127.0.0.1:${basePort - 1}/`;

describe.skipIf(lacksChromium())("the forms of the web UI", () => {
  let cluster: RealCluster;
  let browser: TestBrowser;
  let boat: Boat;
  let page: Page;

  const linkKey = () => readClusterFile(cluster.folder)?.supervisor?.token;
  const show = (fragment: string) => page.goto(`${address}#${fragment}`);
  const field = (label: string) => page.getByLabel(label, { exact: true });
  const shows = (text: string | RegExp) => page.getByText(text).first().waitFor();
  const answer = (name: string) =>
    page.getByRole("dialog").getByRole("button", { name, exact: true }).click();

  async function open(fragment: string, key = linkKey()): Promise<void> {
    const allowed = new RegExp(`^(data:|${address})`);
    page = await browser.open(`${address}#key=${key}&${fragment}`, { allowed });
  }

  /** Holds back the page's writes until the returned function is called. */
  async function holdWrites(): Promise<() => void> {
    const { promise, resolve } = Promise.withResolvers<void>();
    await page.route(/\/request\?times$/, (route) => promise.then(() => route.continue()));
    return resolve;
  }

  async function visitAnotherView(): Promise<void> {
    await show("view=locks");
    await page.getByText("No locks are held.").waitFor();
    await page.goBack();
  }

  beforeAll(async () => {
    await buildExecutable();
    [cluster, browser] = await Promise.all([
      RealCluster.up({ size: 1, basePort }),
      TestBrowser.launch(),
    ]);
    boat = await connect({ nodes: `127.0.0.1:${basePort}`, secretFile: cluster.secretFile });
  });

  afterEach(async () => {
    await page.close();
    await boat.delete({ from: "a" });
    expect(browser.problems.splice(0)).toEqual([]);
  });

  afterAll(async () => {
    boat?.close();
    await browser?.close();
    await cluster?.destroy();
  });

  const key = "view=keys&name=color";
  const queue = "view=queues&queue=mail";
  test.each([
    ["Edit", key, "Value", "blue", /^Saved at revision/],
    ["New key", "view=keys", "Name", "size", /^Saved at revision/],
    ["TTL", key, "Time to live", "1h", /^The key expires in 1h/],
    ["Add job", queue, "Name", "welcome", /^Job .* was added/],
    ["Edit and retry", queue, "Data", '"new"', /^The job was retried/],
    ["Change", queue, "Running", "3", /^The limits were saved/],
  ])(
    "“%s” keeps its text, and cannot be changed or discarded during a slow save",
    async (opener, place, label, text, result) => {
      await boat.put("color", "red");
      await boat.queue("mail").add({}, { failedWith: { message: "no" } });
      await open(place);
      await button(page, opener).click();
      await field(label).fill(text);
      await visitAnotherView();
      await show(`key=${linkKey()}&${place}`);
      const form = page.locator("form, .editor").filter({ has: field(label) });
      const cancel = form.getByRole("button", { name: "Cancel" });
      await cancel.click();
      await answer("Cancel");
      expect(await field(label).inputValue()).toBe(text);

      const release = await holdWrites();
      await form.locator(".primary").click();
      await shows("Saving …");
      await visitAnotherView();
      await field(label).press("1");
      await field(label).press("Escape");
      expect(await field(label).inputValue()).toBe(text);
      expect([await cancel.isDisabled(), await page.getByRole("dialog").count()]).toEqual([
        true,
        0,
      ]);
      release();
      await page.getByText(result).waitFor();
      await form.waitFor({ state: "detached" });
    },
  );

  test("a second job's form does not replace typed text without a question", async () => {
    for (const id of ["a", "b"])
      await boat.queue("mail").add(id, { id, failedWith: { message: "no" } });
    await open(queue);
    await button(page, "Edit and retry").first().click();
    await field("Data").fill('"typed"');
    await button(page, "Edit and retry").last().click();
    await answer("Cancel");
    await field("Job id").fill("a ");
    await field("Job id").press("Enter");
    await page.locator(".job-facts").waitFor();
    expect(await field("Data").inputValue()).toBe('"typed"');
  });

  test("a draft is hidden from another user, and returns with a new key of the same name", async () => {
    await boat.put("shop/open", "yes");
    const place = "view=keys&name=shop/open";
    await open(place, await boat.createKey("shop", { write: "shop/" }));
    await button(page, "Edit").click();
    await field("Value").fill("a draft");
    await boat.revokeKey("shop");
    await shows("This tab has unsaved edits.");
    await show(`key=${linkKey()}&${place}`);
    await button(page, "Edit").waitFor();
    await show(`key=${await boat.createKey("shop", { write: "shop/" })}&${place}`);
    expect(await field("Value").inputValue()).toBe("a draft");
    await show("view=keys&folder=other/");
    await shows("Your key cannot read this folder.");
  });

  test("a conflict names the new TTL, and overwriting it asks for the expiry", async () => {
    await boat.put("color", "red");
    await open(key);
    await button(page, "Edit").click();
    await field("Value").fill("blue");
    await boat.put("color", "green", { ttlMs: 600_000 });
    await shows(/The key now has a TTL until .* instead of no expiry/);
    await button(page, "Overwrite that change").click();
    await shows("When should color expire?");
    await answer("Never expire");
    await page.getByText(/^Saved at revision/).waitFor();
    const saved = (await boat.get("color"))!;
    expect([saved.text(), saved.expiresAt]).toEqual(["blue", undefined]);
  });

  test("the key forms explain what is wrong, and do not say “Saved” without a write", async () => {
    await boat.put("color", "red");
    await open("view=keys");
    await button(page, "New key").click();
    await shows("Enter a name to save the key.");
    await field("Name").fill("color");
    await field("Value").fill('{"a": }');
    await shows("Not JSON:");
    await field("Value").fill("red");
    await button(page, "Save").click();
    await page.getByText("The key already has this value").waitFor();
    await button(page, "TTL").click();
    await field("Time to live").fill("9999999d");
    await shows("A TTL can be at most");
  });

  test("the limits form does not say “saved” without a write", async () => {
    await boat.queue("mail").add({});
    await open(queue);
    await button(page, "Change").click();
    await field("Window").fill("5s");
    await button(page, "Set the limits").click();
    await shows("A window has no effect without");
    await field("Window").fill("1s");
    await field("MiB per group").fill("0");
    await button(page, "Set the limits").click();
    await page.getByText("“MiB per group” must be above 0").waitFor();
    await field("MiB per group").fill("");
    await button(page, "Set the limits").click();
    await page.getByText("No limit was changed.").waitFor();
  });

  test("the way back from a queue leads to the same page of queues", async () => {
    await Promise.all(Array.from({ length: 21 }, (_, at) => boat.queue(`q${10 + at}`).add({})));
    await open("view=queues");
    await button(page, "Next").click();
    await page.getByRole("link", { name: "q30" }).click();
    await page.locator(".queue-title").getByRole("link", { name: "Queues" }).click();
    await page.getByRole("link", { name: "q30" }).waitFor();
  });
});
