/** Compares the web UI's messages with the store, while writes fail, arrive late or get no reply. */
import { afterAll, afterEach, beforeAll, describe, expect, test } from "bun:test";
import { once } from "node:events";
import type { Page, Route } from "playwright-core";
import { readClusterFile } from "../../../src/devcluster/cluster-file.ts";
import { type Boat, connect } from "../../../src/index.ts";
import { freePorts } from "../../support/harness/ports.ts";
import { buildExecutable, eventually, RealCluster } from "../../support/harness/real-cluster.ts";
import { button, lacksChromium, TestBrowser } from "./browser.ts";

const basePort = await freePorts();
const address = `http://127.0.0.1:${basePort - 1}/`;
const writes = /\/request\?times$/;
const hourMs = 3_600_000;

describe.skipIf(lacksChromium())("the web UI", () => {
  let cluster: RealCluster;
  let browser: TestBrowser;
  let boat: Boat;
  let page: Page;

  const linkKey = () => readClusterFile(cluster.folder)?.supervisor?.token;
  const show = (fragment: string) => page.goto(`${address}#${fragment}`);
  const field = (label: string) => page.getByLabel(label, { exact: true });
  const dialog = () => page.getByRole("dialog");
  const answer = (name: string) => dialog().getByRole("button", { name, exact: true }).click();
  const message = async (text: string | RegExp) => {
    const found = page.locator(".message .notice", { hasText: text });
    await found.waitFor();
    return await found.innerText();
  };
  const textOf = async (key: string) => (await boat.get(key))?.text();
  const connectToCluster = () =>
    connect({ nodes: `127.0.0.1:${basePort}`, secretFile: cluster.secretFile, timeoutMs: 60_000 });

  async function open(fragment: string): Promise<void> {
    const allowed = new RegExp(`^(data:|${address})`);
    page = await browser.open(`${address}#key=${linkKey()}&${fragment}`, { allowed });
  }

  const deliver = (route: Route) =>
    fetch(route.request().url(), {
      method: "POST",
      headers: { authorization: route.request().headers()["authorization"]! },
      body: new Uint8Array(route.request().postDataBuffer()!),
    });

  /** Runs `act`, whose write gets no reply. Returns a function that lets the write reach the store. */
  async function withoutReply(act: () => Promise<unknown>): Promise<() => Promise<unknown>> {
    const { promise, resolve } = Promise.withResolvers<Route>();
    await page.route(writes, (route) => route.fulfill({ body: "" }).then(() => resolve(route)));
    await act();
    const route = await promise;
    await message("may have been applied, or may still be");
    await page.unrouteAll({ behavior: "wait" });
    return () => deliver(route);
  }

  /** Lets a lost write arrive just before its retry, so that the page cannot learn of it earlier. */
  const beforeRetry = (arrive: () => Promise<unknown>) =>
    page.route(writes, (route) => arrive().then(() => route.continue()), { times: 1 });

  beforeAll(async () => {
    await buildExecutable();
    [cluster, browser] = await Promise.all([
      RealCluster.up({ size: 1, basePort }),
      TestBrowser.launch(),
    ]);
    boat = await connectToCluster();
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
  const mail = () => boat.queue("mail");
  const contents = async () =>
    (await boat.list({ prefix: "queue/" })).map(({ key, revision }) => `${key} ${revision}`);

  test.each([
    ["Remove queue", "Remove the queue", "waiting"],
    ["Cancel all", "Cancel the jobs", "running"],
    ["Discard all", "Discard", "failed"],
    ["Retry all", "Retry the jobs", "failed"],
  ])("“%s” says what it has changed, wherever it is cut off", async (opener, action, state) => {
    await open(`${queue}&state=${state}`);
    let allowed = Infinity;
    let isCut = false;
    await page.route(writes, (route) => {
      isCut ||= allowed-- <= 0;
      const json = { error: "no leader", applied: "no" };
      return isCut ? route.fulfill({ status: 503, json }) : route.continue();
    });
    for (let cutAfter = 0; ; cutAfter++) {
      await mail().repeat("digest", 1, { everyMs: hourMs });
      for (const id of ["a", "b"]) await mail().add(1, { id });
      await mail().add(1, { id: "c", failedWith: { message: "no" } });
      const hold = (_, { signal }) => once(signal, "abort");
      const worker =
        state === "running" ? await mail().work(hold, { concurrency: 2, onError() {} }) : null;
      if (worker) await eventually("both", async () => (await mail().counts()).running > 1 || null);
      const counts = async () => [await mail().counts(), (await mail().schedules()).length];
      const before = await counts();
      await button(page, opener).click();
      await dialog().waitFor();
      [allowed, isCut] = [cutAfter, false];
      await answer(action);
      const text = await message(
        /No leader|jobs? (cancelled|discarded|returned to the queue)\.|Removed the/,
      );
      const isChanged = !Bun.deepEquals(before, await counts());
      expect([text, text.includes("Nothing was changed")]).toEqual([text, !isChanged]);
      if (isCut && isChanged) expect(text).toMatch(/stopped partway: at least [1-9]/);
      await mail().cancel({ all: true });
      await worker?.stop();
      if (!isCut) break;
      [allowed, isCut] = [Infinity, false];
      await button(page, "Close").click();
    }
    const others = browser.problems.splice(0).filter((problem) => !problem.includes("503"));
    expect(others).toEqual([]);
  });

  test("“Cancel all” counts the jobs that have started as left alone", async () => {
    for (const id of ["a", "b", "c", "d", "e"]) await mail().add(1, { id });
    await open(`${queue}&state=waiting`);
    await button(page, "Cancel all").click();
    await dialog().getByText("Cancel 5 waiting jobs in queue mail?").waitFor();
    const worker = await mail().work((_, { signal }) => once(signal, "abort"), {
      concurrency: 2,
      onError() {},
    });
    await eventually("the starts", async () => (await mail().counts()).running === 2 || null);
    await mail().add(1, { id: "f" });
    await answer("Cancel the jobs");
    await message("3 of 5 jobs cancelled; left alone 3 jobs");
    expect(await mail().counts()).toMatchObject({ waiting: 1, running: 2 });
    await mail().cancel({ all: true });
    await worker.stop();
  });

  test("“Remove queue” names the schedules and the pause that remain", async () => {
    await mail().add(1);
    await open(queue);
    await button(page, "Remove queue").click();
    await dialog().waitFor();
    await mail().repeat("digest", 1, { everyMs: hourMs });
    await mail().pause();
    await answer("Remove the queue");
    await message("1 job deleted; the queue still has 1 schedule and its pause.");
  });

  test("a question closes when the user navigates, and the filter is still there after Back", async () => {
    await mail().add(1);
    const before = await contents();
    await open("view=queues");
    await show(`${queue}&state=waiting`);
    await field("Only jobs older than").fill("1ms");
    await button(page, "Cancel older").click();
    await dialog().waitFor();
    await page.goBack();
    await dialog().waitFor({ state: "detached" });
    await page.goForward();
    expect(await field("Only jobs older than").inputValue()).toBe("1ms");
    expect(await contents()).toEqual(before);
  });

  test("the question about a semaphore's entry names that entry", async () => {
    const [done, held] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const holder = boat.semaphore("uploads", 1, () => {
      held.resolve();
      return done.promise;
    });
    await held.promise;
    const waiter = boat.semaphore("uploads", 1, () => {}).catch(() => {});
    await open("view=locks");
    await button(page, "Release").nth(1).click();
    const entries = await boat.list({ prefix: "semaphore/" });
    const token = Math.max(...entries.map(({ revision }) => revision));
    expect(await dialog().innerText()).toContain(`with token ${token}, from uploads?`);
    done.resolve();
    await Promise.all([holder, waiter]);
  });

  test("a save that fails after the user has moved on names its key, and its text can be found", async () => {
    await boat.put("config/color", "red");
    await boat.put("size", "1");
    await open("view=keys&name=config/color");
    await button(page, "Edit").click();
    await field("Value").fill("blue");
    const gate = Promise.withResolvers<void>();
    await page.route(writes, (route) => gate.promise.then(() => route.continue()));
    await button(page, "Save").click();
    await page.locator("a.row", { hasText: "size" }).click();
    await boat.put("config/color", "green");
    gate.resolve();
    await message(/^Key config\/color: It was changed by another client.*Nothing was changed/);
    await button(page, "Edit").click();
    await field("Value").fill("2");
    await button(page, "Save").click();
    await message("Key size: Saved");
    await message("Key config/color");
    expect(await page.locator("a.row:has(.unsaved)").allInnerTexts()).toEqual([
      expect.stringContaining("config/"),
    ]);

    await button(page, "Sign out").click();
    await dialog().getByText("You have not saved your changes to key config/color.").waitFor();
    await answer("Cancel");
    await page.locator("a.row:has(.unsaved)").click();
    await page.locator("a.row:not(.folder):has(.unsaved)").click();
    expect([await field("Value").inputValue(), await textOf("config/color")]).toEqual([
      "blue",
      "green",
    ]);
  });

  const forms = [
    ["Edit", key, "Value", "blue", "Key color", async () => (await textOf("color")) === "blue"],
    ["New key", "view=keys", "Name", "size", "Key size", async () => (await textOf("size")) === ""],
    [
      "TTL",
      key,
      "Time to live",
      "1h",
      "The TTL of key color",
      async () => (await boat.get("color"))!.expiresAt !== undefined,
    ],
    [
      "Add job",
      queue,
      "Name",
      "welcome",
      "The job for queue mail",
      async () => (await mail().counts()).waiting === 1,
    ],
    [
      "Edit and retry",
      queue,
      "Data",
      '"new"',
      "The job for queue mail",
      async () => (await mail().counts()).waiting === 1,
    ],
    [
      "Change",
      queue,
      "Running",
      "3",
      "The limits of queue mail",
      async () => (await mail().limits()).running === 3,
    ],
  ] as const;

  async function saveWithoutReply(opener, place, label, text) {
    await boat.put("color", "red");
    await mail().add({}, { failedWith: { message: "no" } });
    await open(place);
    await button(page, opener).click();
    await field(label).fill(text);
    const form = page.locator("form, .editor").filter({ has: field(label) });
    return { form, arrive: await withoutReply(() => form.locator(".primary").click()) };
  }

  test.each(forms)(
    "“%s” reports a save that is applied after its draft was discarded",
    async (opener, place, label, text, subject, isApplied) => {
      const { form, arrive } = await saveWithoutReply(opener, place, label, text);
      await form.getByRole("button", { name: "Cancel" }).click();
      await dialog().getByText("or may still be").waitFor();
      await answer("Discard");
      await show("view=locks");
      expect(await isApplied()).toBe(false);
      await arrive();
      await message(`${subject}: The save got no reply, but`);
      expect(await isApplied()).toBe(true);
    },
  );

  test.each(forms)(
    "“%s” can be repeated after a lost reply",
    async (opener, place, label, text, subject, isApplied) => {
      const { form, arrive } = await saveWithoutReply(opener, place, label, text);
      await beforeRetry(arrive);
      await form.locator(".primary").click();
      await form.waitFor({ state: "detached" });
      await message(subject);
      expect([await isApplied(), await button(page, "Close").count()]).toEqual([true, 0]);
    },
  );

  test.each(forms.slice(0, 2))(
    "“%s” saves what was typed after a lost reply",
    async (opener, place, label, text, subject) => {
      const { form, arrive } = await saveWithoutReply(opener, place, label, text);
      await field("Value").fill("more");
      await beforeRetry(arrive);
      await form.locator(".primary").click();
      await message(`${subject}: Saved at`);
      expect(await textOf(subject.slice("Key ".length))).toBe("more");
    },
  );

  test("a job that was changed after a lost reply is not added twice", async () => {
    const { form, arrive } = await saveWithoutReply("Add job", queue, "Name", "welcome");
    await field("Name").fill("goodbye");
    await arrive();
    await message("The save got no reply, but the queue has job");
    await form.locator(".primary").click();
    await message("without your later changes");
    expect((await mail().counts()).waiting).toBe(1);
    await field("Id").press("Escape");
    await dialog().getByText("They have not been saved.").waitFor();
  });

  test("“Run once now” can be repeated after a lost reply, even if the job has finished", async () => {
    await mail().repeat("digest", 1, { everyMs: hourMs });
    const runs: string[] = [];
    const worker = await mail().work(({ id }) => void runs.push(id));
    await open(queue);
    await (await withoutReply(() => button(page, "Run once now").click()))();
    await eventually(
      "the run",
      async () => (await mail().get(runs[0] ?? "none"))?.state === "completed" || null,
    );
    await button(page, "Run once now").click();
    await message(`Job ${runs[0]} was added.`);
    await worker.stop();
    expect([runs.length, (await mail().counts()).waiting]).toEqual([1, 0]);
  });

  test("a name shows its trailing space, and a click on it leaves the “New key” form", async () => {
    await boat.put("app ", "1");
    await open("view=keys&name=app%20");
    await button(page, "New key").click();
    await page.locator("a.row", { hasText: "app\\x20" }).click();
    await page.getByRole("heading", { name: "app\\x20" }).waitFor();
  });

  test("an edit conflicts with a key of another store that has the same revision", async () => {
    const replaceCluster = async (value: string) => {
      boat.close();
      await cluster.destroy();
      cluster = await RealCluster.up({ size: 1, basePort });
      boat = await connectToCluster();
      await boat.put("color", value);
      return (await boat.get("color"))!.revision;
    };
    const revision = await replaceCluster("red");
    await open(key);
    await button(page, "Edit").click();
    await field("Value").fill("blue");
    expect(await replaceCluster("green")).toBe(revision);
    await show(`key=${linkKey()}&${key}`);
    await page.getByText("The key was changed while you were editing").waitFor();
    expect(await button(page, "Save").isDisabled()).toBe(true);
    // The page has reported the requests that failed while there was no cluster.
    browser.problems.length = 0;
  });
});
