/**
 * Tests the web UI on a real cluster with 100,000 keys, covering everyday work with keys, locks,
 * queues and backups.
 */
import { afterAll, afterEach, beforeAll, describe, expect, onTestFinished, test } from "bun:test";
import { once } from "node:events";
import { join } from "node:path";
import type { Locator, Page } from "playwright-core";
import { readClusterFile } from "../../../src/devcluster/cluster-file.ts";
import { type Boat, connect } from "../../../src/index.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  RealCluster,
  request,
  runProgram,
} from "../../support/harness/real-cluster.ts";
import { button, lacksChromium, TestBrowser } from "./browser.ts";

const basePort = await freePorts();
const address = `http://127.0.0.1:${basePort - 1}/`;

describe.skipIf(lacksChromium())("the web UI", () => {
  let cluster: RealCluster;
  let browser: TestBrowser;
  let boat: Boat;
  /** The page opened with the link that `cluster up` prints. */
  let page: Page;

  const open = (fragment: string) =>
    browser.open(`${address}${fragment}`, { allowed: new RegExp(`^(data:|${address})`) });
  const show = (fragment: string) => page.goto(`${address}${fragment}`);
  const link = (name: string | RegExp, on = page) => on.getByRole("link", { name });
  const textOf = async (key: string) => (await boat.get(key))?.text();

  const answer = (name: string | RegExp) =>
    page.getByRole("dialog").getByRole("button", { name, exact: true }).click();
  const addFailed = (queue: string, ids: readonly string[]) =>
    Promise.all(ids.map((id) => boat.queue(queue).add({}, { id, failedWith: { message: "no" } })));

  /** Clicks twice at one position. The gap is part of the input, and `between` happens in it. */
  async function doubleClick(target: Locator, gapMs: number, between: Locator): Promise<void> {
    await target.hover();
    const { x, y, width, height } = (await target.boundingBox())!;
    const session = await page.context().newCDPSession(page);
    const startedAt = Date.now();
    // The events carry their times, so that a busy machine cannot widen the gap.
    const click = async (at: number) => {
      const place = { x: x + width / 2, y: y + height / 2, timestamp: at / 1000 };
      for (const type of ["mousePressed", "mouseReleased"] as const)
        await session.send("Input.dispatchMouseEvent", {
          type,
          button: "left",
          clickCount: 1,
          ...place,
        });
    };
    await click(startedAt);
    await Promise.all([Bun.sleep(gapMs), between.waitFor()]);
    await click(startedAt + gapMs);
    await session.detach();
  }

  beforeAll(async () => {
    await buildExecutable();
    [cluster, browser] = await Promise.all([
      RealCluster.up({ size: 1, basePort }),
      TestBrowser.launch(),
    ]);
    boat = await connect({
      nodes: `127.0.0.1:${basePort}`,
      secretFile: cluster.secretFile,
      timeoutMs: 60_000,
    });
    const opening = open(`#key=${readClusterFile(cluster.folder)?.supervisor?.token}`);
    for (let from = 100_000; from < 200_000; from += 10_000)
      await boat.txn({
        do: Array.from({ length: 10_000 }, (_, at) => ({
          put: `customers/${from + at}`,
          value: "",
        })),
      });
    page = await opening;
  });

  afterEach(async () => {
    // A view's link returns to where the user left that view, so reset each view to its start page.
    for (const view of ["keys", "queues", "cluster"]) {
      await show(`#view=${view}`);
      await page.evaluate("new Promise((done) => requestAnimationFrame(() => setTimeout(done)))");
    }
    // Delete everything except the customers. This also removes queues and locks, which are stored
    // as keys.
    await boat.delete({ to: "customers/" });
    await boat.delete({ from: "customers0" });
    expect(browser.problems.splice(0)).toEqual([]);
  });

  afterAll(async () => {
    boat?.close();
    await browser?.close();
    await cluster?.destroy();
  });

  test("a new user finds a key among 100,000, edits it, undoes the edit, sees which application created it, and revokes that application's named key", async () => {
    const secret = await boat.createKey("billing", { write: "customers/" });
    await using billing = await connect({ nodes: `127.0.0.1:${basePort}`, secret });
    const key = "customers/187654-acme";
    await billing.put(key, { plan: "free", seats: 5 });
    await link("Keys").click();
    await page.getByRole("searchbox").fill("Acme");
    await page.getByText(/^Searched the first 5,000 of 100,001 names: no match so far/).waitFor();
    await button(page, "Search further").click();
    await link(key).click();
    await button(page, "Edit").click();
    const editor = page.getByLabel("Value");
    await editor.fill((await editor.inputValue()).replace("free", "team"));
    await button(page, "Save").click();
    await page.locator(".versions ins", { hasText: '"plan": "team"' }).waitFor();
    expect(await textOf(key)).toBe('{"plan":"team","seats":5}');
    await button(page, "Undo this change").click();
    await page.locator(".value-text", { hasText: '"plan": "free"' }).waitFor();
    expect(await textOf(key)).toBe('{"plan":"free","seats":5}');
    await page
      .locator(".versions header", { hasText: "created by" })
      .getByRole("link", { name: "billing" })
      .click();
    await button(page, "Revoke billing").click();
    await button(page, "Revoke the key").click();
    await page.getByText("The key “billing” is revoked.").waitFor();
    expect(await billing.put(key, "again").catch(({ code }) => code)).toBe("not-permitted");
    await boat.delete(key);
  });

  test("a long value is edited in parts and saved as a whole, without losing keyboard focus", async () => {
    const users = Array.from({ length: 3000 }, (_, id) => ({ id, name: `user ${id}` }));
    const hasFocus = (name: string) => page.locator(":focus", { hasText: name }).waitFor();
    await boat.put("long", users);
    await show("#view=keys&name=long");
    await button(page, "Edit").press("Enter");
    await page.getByText("Lines 1 to 2,000 of 12,002.").waitFor();
    await page.getByLabel("Find in all parts").fill("user 2999");
    await page.keyboard.press("Enter");
    await page.locator("textarea:focus").waitFor();
    await page.keyboard.type("last");
    await page.keyboard.press("Control+Enter");
    await hasFocus("Edit");
    expect(await textOf("long")).toBe(JSON.stringify(users).replace("user 2999", "last"));
    await page.locator(".facts", { hasText: "2 writes" }).waitFor();
    await button(page, /^TTL$/).press("Enter");
    await page.getByLabel("Time to live").fill("1h");
    await page.keyboard.press("Enter");
    await hasFocus("Edit");
    await page.locator(".facts", { hasText: "expires" }).waitFor();
    await button(page, /^Delete$/).press("Enter");
    await button(page, "Delete the key").press("Enter");
    await hasFocus("Create");
  });

  test("a TTL can be set and removed, and undo restores the expiry along with the value", async () => {
    const expiry = async () => (await boat.get("limit"))!.expiresAt;
    const shows = (facts: RegExp) => page.locator(".facts", { hasText: facts }).waitFor();
    await boat.put("limit", "100");
    await boat.put("limit", "0", { ttlMs: 600_000 });
    await show("#view=keys&name=limit");
    await button(page, "Undo this change").click();
    await page.getByRole("dialog").waitFor();
    await answer("Never expire");
    await shows(/3 writes.* written at 20\d\d-\d\d-\d\d \d\d:/);
    expect([await textOf("limit"), await expiry()]).toEqual(["100", undefined]);
    await button(page, /^TTL$/).click();
    await page.getByLabel("Time to live").fill("3 weeks");
    await page.keyboard.press("Enter");
    await shows(/4 writes.* expires in 2[01] days/);
    const expiresAt = await expiry();
    await button(page, /^TTL$/).click();
    await button(page, "Remove the TTL").click();
    await page.locator(".versions li:first-child", { hasText: "no longer expires" }).waitFor();
    await button(page, "Undo this change").click();
    await answer(/^Expire in 2[01] days, as it did/);
    await shows(/6 writes.* expires/);
    expect([await textOf("limit"), await expiry()]).toEqual(["100", expiresAt]);
    await boat.delete("limit");
  });

  test("in every view, a named key can see and change only its own keys, until it is revoked", async () => {
    const secret = await boat.createKey("shop", { write: "shop/", read: "prices/" });
    for (const key of ["shop/open", "prices/tea", "hidden/hidden"])
      await boat.put(key, key, { ttlMs: 600_000 });
    await boat.cache("shop/products").put("tea", 1);
    await using _lock = await boat.lock("hidden");
    const own = await open(`#key=${secret}&view=cluster`);
    const routes: string[] = [];
    own.on("request", (sent) => routes.push(sent.url()));
    const shown = async (text: string | RegExp) => {
      await own.getByText(text).first().waitFor();
      expect(await own.locator("#page").innerHTML()).not.toMatch(/hidden\/|>hidden<|customers/);
    };
    await shown("The feature level is");
    await shown(/^3 keys at revision/);
    await own.keyboard.press("2");
    await link(/^prices\/tea/, own).click();
    await shown("History");
    expect(await button(own, /^(Edit|Delete)$/).count()).toBe(0);
    await link(/^~boat-cache\/shop/, own).click();
    await button(own, "Delete").click();
    await shown("this cannot be undone");
    await own.keyboard.press("Escape");
    await link(/^shop\/open/, own).click();
    await button(own, "Edit").waitFor();
    await button(own, "New key").click();
    await own.getByLabel("Value").fill("a draft");
    await own.getByLabel("Value").blur();
    await own.keyboard.press("3");
    await shown("No locks are held.");
    await button(own, /^Revoke lease/).waitFor();
    expect([
      await button(own, "1 key").count(),
      await button(own, /^Revoke lease/).count(),
    ]).toEqual([2, 1]);
    await own.keyboard.press("4");
    await shown("Your key: shop");
    await boat.revokeKey("shop");
    await shown('The key "shop" was revoked');
    expect(routes).toEqual([]);
    await own
      .getByLabel("Key", { exact: true })
      .fill(`${address}#key=${readClusterFile(cluster.folder)?.supervisor?.token}`);
    await own.keyboard.press("Enter");
    await link("Keys", own).first().click();
    await button(own, "New key").click();
    expect(await own.getByLabel("Value").inputValue()).toBe("");
    await own.close();
  });

  test("folders and pages can be navigated with the keyboard, and the URL records the position", async () => {
    // The key list receives the focus only when it opens, so start from another view.
    await show("#view=locks");
    await page
      .getByText(/^Leases/)
      .first()
      .waitFor();
    await show("#view=keys");
    await link(/^customers\/.*100,000 keys/)
      .and(page.locator(":focus"))
      .waitFor();
    await page.keyboard.press("Enter");
    await link(/^100000/)
      .and(page.locator(":focus"))
      .waitFor();
    for (const key of ["ArrowDown", "j", "Enter"]) await page.keyboard.press(key);
    await page.getByRole("heading", { name: "customers/100002" }).waitFor();
    await button(page, "Next").press("Enter");
    await page.getByText("51 to 100 of 100,000 keys").waitFor();
    expect(page.url()).toBe(
      `${address}#view=keys&folder=customers/&from=customers/100050&name=customers/100002`,
    );
    await page.goBack();
    await page.getByText("1 to 50 of 100,000 keys", { exact: true }).waitFor();
  });

  test("the editor does not overwrite a newer change unless asked to, and keeps the lease", async () => {
    await boat.put("config/color", "red", { ttlMs: 600_000 });
    await show("#view=keys&name=config/color");
    await button(page, "Edit").click();
    await page.getByLabel("Value").fill("blue");
    // Make another write arrive after the user last saw the value, but before the save.
    await page.route(/\/request\?times$/, async (route) => {
      if (route.request().postDataBuffer()?.includes("blue"))
        await boat.put("config/color", "green", { keepLease: true });
      await route.continue();
    });
    await page.keyboard.press("Control+Enter");
    await page.getByRole("alert").locator("ins", { hasText: "green" }).waitFor();
    await page.unrouteAll({ behavior: "wait" });
    expect(await textOf("config/color")).toBe("green");
    await button(page, "Overwrite that change").click();
    await page.locator(".value-text", { hasText: "blue" }).waitFor();
    expect(await boat.ttl("config/color")).toBeLessThan(600_000);
  });

  test("markup and raw bytes in a key are shown as text, and a delete needs confirmation and can be undone", async () => {
    const markup = "<img src=x onerror=alert(1)>";
    const client = await cluster.client();
    await request(client, putOperation(`odd/${markup}\xff`, new TextEncoder().encode(markup)));
    client.close();
    await show("#view=keys&folder=odd/");
    await link(/^<img.*\\xff/).click();
    await button(page, "Delete").click();
    await page.keyboard.press("Enter");
    expect([
      await page.locator("img, dialog").count(),
      await boat.count({ prefix: "odd/" }),
    ]).toEqual([0, 1]);
    await button(page, "Delete").click();
    await button(page, "Delete the key").click();
    await page.getByText("This key does not exist.").waitFor();
    await button(page, "Undo this change").click();
    await page.locator(".value-text", { hasText: markup }).waitFor();
  });

  test("an operator can force a lock to be released and retry a failed job", async () => {
    const lock = await boat.lock("deploy");
    const waiting = boat.lock("deploy", async () => undefined);
    const queue = boat.queue("mail");
    const id = "<img src=x>";
    await queue.add({ to: "<img src=y>" }, { id });
    const stop = new AbortController();
    const working = queue.work(() => Promise.reject(new Error("<b>no route</b>")), {
      attempts: 1,
      signal: stop.signal,
    });
    await eventually("a failed job", async () =>
      (await queue.counts()).failed === 1 ? true : null,
    );
    stop.abort();
    await working;
    await show("#view=locks");
    await page.getByText(`holds it with token ${lock.token}`).waitFor();
    await page.getByText("waiting, position 1").waitFor();
    await button(page, "Release").click();
    await button(page, "Release it").click();
    await waiting;
    await link("Queues").click();
    await link("1 failed").click();
    await page.getByText("<b>no route</b>").waitFor();
    await link(id).click();
    await page.locator("pre", { hasText: /Error: <b>no route<\/b>\s+at / }).waitFor();
    await link("1 Failed").click();
    await button(page, "Retry").click();
    await page.getByText("No failed job.").waitFor();
    expect(await queue.counts()).toMatchObject({ waiting: 1, failed: 0 });
  });

  test("an operator can pause a queue, run and cancel a delayed job, and remove a schedule", async () => {
    const queue = boat.queue("reminders");
    await queue.add({}, { id: "later", delayMs: 3_600_000 });
    await queue.repeat("digest", {}, { cron: "0 7 1 1 *", timeZone: "Europe/Berlin" });
    await show("#view=queues&queue=reminders");
    await button(page, "Pause").click();
    await button(page, "Resume").waitFor();
    await button(page, "Run now").click();
    await link("1 Waiting").click();
    await button(page, "Cancel").click();
    await button(page, "Cancel the job").click();
    await page.getByText("No waiting job.").waitFor();
    await page.getByText("0 7 1 1 * (Europe/Berlin)").waitFor();
    await button(page, "Remove").click();
    await button(page, "Remove the schedule").click();
    await page.getByText("The schedule was removed.").waitFor();
    expect([
      await queue.get("later"),
      await queue.schedules(),
      (await queue.summary()).isPaused,
    ]).toEqual([null, [], true]);
  });

  test("an operator can run a schedule, and is told if the run is skipped", async () => {
    const queue = boat.queue("reports");
    await queue.repeat("<img src=x>", 7, { everyMs: 3_600_000, overlap: "skip" });
    await show("#view=queues&queue=reports");
    await button(page, "Run once now").click();
    await page.getByText(/^Job <img src=x>@manual-\w+ was added/).waitFor();
    await button(page, "Run once now").click();
    await page.getByText("The run was skipped, because an earlier run has not finished").waitFor();
    await button(page, "Close").click();
    expect(await queue.list({ state: "waiting" })).toMatchObject([{ data: 7 }]);
  });

  test("an operator can copy a job without changing it, and add a job with a name", async () => {
    const queue = boat.queue("mail");
    const data = { html: "</textarea><img src=x>\r\n\u2028\ud800", large: 2 ** 70 };
    const options = { name: "<img src=y>\nb", group: "acme", priority: -2 };
    const field = (name: string) => page.locator(".job-form").getByLabel(name, { exact: true });
    const submit = async (texts: Record<string, string>, message: string) => {
      for (const [name, text] of Object.entries(texts)) await field(name).fill(text);
      await button(page, "Add the job").click();
      await page.locator(".message", { hasText: message }).waitFor();
    };
    await queue.add(data, { id: "a", ...options });
    await queue.setLimits({ waitingPerGroup: 2 });
    await show("#view=queues&queue=mail&name=a");
    await button(page, "Copy").click();
    await submit({ Id: "a" }, "already has a job with this id");
    await submit({ Id: "copy" }, "Job copy was added.");
    expect(await queue.get("copy")).toMatchObject({ data, ...options, state: "waiting" });

    await button(page, "Copy").click();
    await submit({}, "“Waiting per group” limit of 2");
    await button(page, "Add job").click();
    await submit({ Data: "{to: 1}" }, "not valid JSON");
    await submit({ Data: "9007199254740993" }, "too large to be exact");
    await submit({ Data: "[1]", Delay: "5" }, "The delay needs a duration");
    await submit({ Delay: "1h", Priority: "high", Group: "x" }, "Priority must be a whole number");
    await submit({ Id: "7", Name: "welcome", Priority: "-3", Attempts: "2", Group: "" }, "added");
    const added = await queue.get("7");
    expect(added).toMatchObject({ data: [1], name: "welcome", priority: -3, state: "delayed" });
    expect([added!.group, await page.locator("img, .job-form").count()]).toEqual([undefined, 0]);
  });

  test("an operator can correct and retry a failed job, unless it changes while the form is open", async () => {
    const queue = boat.queue("mail");
    const fail = (to: string) => queue.add({ to }, { id: "a", failedWith: { message: "no" } });
    const editor = page.getByLabel("Data");
    await fail("ann");
    await show("#view=queues&queue=mail");
    await button(page, "Edit and retry").click();
    await editor.fill('"lost"');
    await queue.discard("a");
    await fail("<img src=x>");
    await page.locator(".jobs").getByText("<img src=x>").waitFor();
    await button(page, "Retry with this data").click();
    await page.getByText("while you were editing it").waitFor();
    expect([await editor.inputValue(), (await queue.get("a"))!.state]).toEqual([
      '"lost"',
      "failed",
    ]);
    await editor.press("Escape");
    await answer("Discard");
    await page.locator(":focus", { hasText: "Add job" }).waitFor();
    await button(page, "Edit and retry").click();
    await editor.fill((await editor.inputValue()).replace("=x", "=y"));
    await editor.press("Control+Enter");
    await page.getByText("The job was retried with the new data.").waitFor();
    expect(await queue.get("a")).toMatchObject({ state: "waiting", data: { to: "<img src=y>" } });
  });

  test("a suggested command reaches this cluster when it is pasted into a shell", async () => {
    await show("#view=locks");
    const command = await page.locator("code", { hasText: "client put session/1" }).textContent();
    expect(command).toMatch(/^rusty-boat .* --data /);
    await runProgram("sh", ["-c", command!.replace("rusty-boat", '"$0"'), executable]);
    expect(await textOf("session/1")).toBe("on");
  });

  test("a queue shows its limits and why its jobs are waiting", async () => {
    const queue = boat.queue("limited");
    await queue.setLimits({ running: 1, runningPerGroup: 2 });
    for (const id of ["a", "b"]) await queue.add({}, { id, group: "customer/7" });
    const worker = await queue.work(() => new Promise(() => undefined));
    await show("#view=queues&queue=limited");
    for (const text of [
      "At most 2 running per group",
      "on running jobs has been reached",
      "customer/7",
    ])
      await page.getByText(text).first().waitFor();
    expect(await page.locator(".queue-label").textContent()).toBe("running limit");
    await worker.stop({ timeoutMs: 0 });
  });

  test("coalescing jobs are explained, and copied with a note", async () => {
    const queue = boat.queue<number>("index");
    const failing = await queue.work(() => Promise.reject(new Error("down")), {
      backoffMs: 600_000,
      onError() {},
    });
    await queue.add(5, { coalesce: "page/7" });
    await eventually("the backoff", async () => (await queue.counts()).delayed || null);
    await queue.add(6, { coalesce: "page/7" });
    await failing.stop();
    await show("#view=queues&queue=index&state=waiting");
    await page.getByText("an earlier job with the same coalescing key").waitFor();
    expect(await page.locator(".queue-label").textContent()).toBe("behind earlier jobs");
    await button(page, "Copy").first().click();
    await page.getByText("A copy has no coalescing key").waitFor();
  });

  test("an operator can cap, pause and cancel a group that floods a queue, then remove the queue", async () => {
    const queue = boat.queue("hooks");
    await queue.addMany(Array.from({ length: 1200 }, () => ({ data: {}, group: "<b>acme" })));
    await queue.add({}, { group: "zeta" });
    await show("#view=queues&queue=hooks");
    await button(page, "Change").click();
    await page.getByLabel("Waiting per group").fill("500");
    await page.getByLabel("MiB per group").fill("1.5");
    await button(page, "Set the limits").click();
    await page.getByText("At most 500 waiting per group").waitFor();
    await page.getByText("At most 1.5 MiB per group").waitFor();
    await page
      .locator(".group-table")
      .getByText(/^\d+ KiB$/)
      .waitFor();
    await page.locator(".group-table").getByText("full", { exact: true }).waitFor();
    await button(page, "Pause group").first().click();
    await button(page, "Resume group").waitFor();
    await link("<b>acme").click();
    await link("1,200 Waiting").waitFor();
    await button(page, "Cancel all").click();
    await page.getByText('Cancel 1,200 waiting jobs of group "<b>acme" in queue hooks?').waitFor();
    await button(page, "Cancel the jobs").click();
    await page.getByText("1,200 jobs cancelled.").waitFor();
    expect(await queue.groups()).toMatchObject([
      { group: "zeta", waiting: 1 },
      { group: "<b>acme", waiting: 0, isPaused: true },
    ]);
    await button(page, "Remove queue").click();
    await page.getByText("with 1 job?").waitFor();
    await button(page, "Remove the queue").click();
    await page.getByText("This queue does not exist.").waitFor();
  });

  test.each([150, 400])("a double click with a gap of %d ms acts once", async (gapMs) => {
    const queue = boat.queue("mail");
    await addFailed("mail", ["a", "b", "c"]);
    await queue.repeat("digest", {}, { everyMs: 3_600_000, overlap: "allow" });
    await show("#view=queues&queue=mail&state=failed");
    const rows = button(page, "Retry");
    await rows.nth(2).waitFor();
    await doubleClick(
      rows.first(),
      gapMs,
      page.locator(".jobs ul:has(> li:nth-child(2):last-child)"),
    );
    await doubleClick(button(page, "Run once now"), gapMs, page.getByText(/was added/));
    await doubleClick(button(page, "Discard").last(), gapMs, page.getByRole("dialog"));
    await answer("Cancel");
    expect(await queue.counts()).toMatchObject({ waiting: 2, failed: 2 });

    for (const id of ["d", "e"]) await queue.add({}, { id, delayMs: 3_600_000 });
    await link("2 Delayed").click();
    await doubleClick(
      button(page, "Run now").first(),
      gapMs,
      page.locator(".jobs li:only-child a"),
    );
    for (const color of ["red", "blue"]) await boat.put(`color${gapMs}`, color);
    await show(`#view=keys&name=color${gapMs}`);
    await doubleClick(button(page, "Undo this change"), gapMs, page.getByText("3 writes"));
    await button(page, "Delete").click();
    await answer("Cancel");
    expect([(await queue.counts()).delayed, await textOf(`color${gapMs}`)]).toEqual([1, "red"]);
  });

  test("a confirmed action leaves out the jobs that its question did not cover", async () => {
    const queue = boat.queue("mail");
    await addFailed("mail", ["a", "b"]);
    await show("#view=queues&queue=mail&state=failed");
    await page.getByLabel("Only jobs older than").fill("7");
    await page.getByText("The number needs a unit").waitFor();
    await page.getByLabel("Only jobs older than").fill("");
    await button(page, "Discard all").click();
    await page.getByText("Discard 2 failed jobs in queue mail?").waitFor();
    await addFailed("mail", ["c"]);
    await answer("Discard");
    await page.getByText(/^2 jobs discarded; left alone 1 job/).waitFor();
    await link("c").and(page.locator("li:only-child a")).waitFor();
    await button(page, "Discard").click();
    await queue.discard("c");
    await addFailed("mail", ["c"]);
    await answer("Discard");
    await page.getByText("The job is no longer as it was shown").waitFor();
    await button(page, "Close").click();
    expect(await queue.failed()).toMatchObject([{ id: "c" }]);
  });

  test("an operator can discard one completed job", async () => {
    const queue = boat.queue("history");
    await using _worker = await queue.work(() => "sent");
    await queue.add({}, { id: "a", attempts: 7 });
    await queue.result("a");
    await show("#view=queues&queue=history&name=a");
    await page.getByText("Attempt limit").waitFor();
    await button(page, "Discard").click();
    await page.getByText("This deletes the job and its result").waitFor();
    await answer("Discard");
    await page.getByText("1 job discarded.").waitFor();
    expect(await queue.get("a")).toBeNull();
  });

  test("the limits form keeps another client's limit, and asks before it replaces one", async () => {
    const queue = boat.queue("mail");
    const rate = { jobs: 5, windowMs: 1000 };
    await queue.add({});
    await show("#view=queues&queue=mail");
    await button(page, "Change").click();
    await page.getByLabel("Running", { exact: true }).fill("3");
    await queue.setLimits({ rate, running: 2 });
    await button(page, "Set the limits").click();
    await answer("Overwrite that change");
    await page.getByText("At most 3 running").waitFor();
    expect(await queue.limits()).toEqual({ running: 3, rate });
  });

  test("the limits form does not replace a limit that changes again after its question", async () => {
    const queue = boat.queue("mail");
    await queue.add({});
    await show("#view=queues&queue=mail");
    await button(page, "Change").click();
    await page.getByLabel("Running", { exact: true }).fill("3");
    await queue.setLimits({ running: 2 });
    await button(page, "Set the limits").click();
    await page.getByRole("dialog").waitFor();
    await queue.setLimits({ running: 7 });
    await answer("Overwrite that change");
    await page.getByText("has changed that limit again since the question").waitFor();
    expect(await queue.limits()).toEqual({ running: 7 });
    expect(await page.getByLabel("Running", { exact: true }).inputValue()).toBe("3");
    await button(page, "Close").click();
    await button(page, "Set the limits").click();
    await answer("Overwrite that change");
    await page.getByText("At most 3 running").waitFor();
  });

  test("a deleted key is found beside a longer name, and undo restores its latest value", async () => {
    const putAndDelete = async (value: string) => {
      await boat.put("users/1", value);
      await boat.delete("users/1");
    };
    await boat.put("users/12", "");
    await putAndDelete("older");
    for (const folder of ["other/", "users/"]) {
      await show(`#view=keys&folder=${folder}&find=users/1`);
      await link("users/1 deleted").click();
    }
    await page.locator(".versions del", { hasText: "older" }).waitFor();
    await putAndDelete("newer");
    await page.locator(".versions del", { hasText: "newer" }).waitFor();
    await button(page, "Undo this change").click();
    await page.locator(".value-text", { hasText: "newer" }).waitFor();
  });

  test("the editor asks for a lost TTL, reports a save without a reply, and refuses a reserved name", async () => {
    await boat.put("session", "a", { ttlMs: 600_000 });
    await show("#view=keys&name=session");
    await button(page, "Edit").click();
    await page.getByLabel("Value").fill("b");
    await boat.delete("session");
    await button(page, "Create it again").click();
    await page.route(/\/request\?times$/, async (route) => {
      await fetch(route.request().url(), {
        method: "POST",
        headers: { authorization: route.request().headers()["authorization"]! },
        body: new Uint8Array(route.request().postDataBuffer()!),
      });
      await route.fulfill({ body: "" });
    });
    await answer(/^Expire in/);
    await page.getByText(/^The save got no reply, but the key has its value/).waitFor();
    await page.unrouteAll({ behavior: "wait" });
    expect(await boat.ttl("session")).toBeGreaterThan(0);
    await button(page, "New key").click();
    const name = page.getByLabel("Name", { exact: true });
    await name.fill("~boat-channel/news/");
    await page.getByText("are reserved for messages").waitFor();
    await name.press("Escape");
    await answer("Cancel");
    await boat.put("expiring", "", { ttlMs: 600_000 });
    await name.fill("expiring");
    await name.press("Control+Enter");
    await page.getByText("a key with this name already exists").waitFor();
    await name.fill("news");
    await name.press("Control+Enter");
    await page.getByRole("heading", { name: "news" }).waitFor();
  });

  test("20 queues load in a few requests with 100 ms of added latency", async () => {
    const jobs = Array.from({ length: 30 }, () => ({ data: {} }));
    await Promise.all(Array.from({ length: 20 }, (_, at) => boat.queue(`q${at}`).addMany(jobs)));
    await show("#view=locks");
    await page.getByText("No locks are held.").waitFor();
    let requests = 0;
    await page.route(/\/request\?/, async (route) => {
      requests += 1;
      await Bun.sleep(100);
      await route.continue().catch(() => undefined);
    });
    await show("#view=queues");
    await link("30 waiting").nth(19).waitFor();
    expect(requests).toBeLessThan(20);
    await page.unrouteAll({ behavior: "wait" });
    // The list drops a removed queue, and has a queue that consists only of its pause.
    await show("#view=locks");
    await page.getByText("No locks are held.").waitFor();
    await boat.queue("q0").remove();
    await boat.queue("pausé").pause();
    await boat.queue("z").add({});
    await show("#view=queues");
    await link("pausé").waitFor();
    await button(page, "Next").click();
    await link("1 waiting").waitFor();
    expect(await page.locator(".queue-table tbody th a").allTextContents()).toEqual(["z"]);
  });

  test("a queue shows a schedule without a worker, a small paused group, and a job's own group", async () => {
    const queue = boat.queue("hooks");
    await boat.queue("reports").repeat("digest", {}, { everyMs: 1000 });
    await queue.addMany(
      Array.from({ length: 24 }, (_, at) => ({ data: {}, group: `g${at % 12}` })),
    );
    await queue.add({}, { id: "small", group: "zeta" });
    await queue.pause({ group: "zeta" });
    await show("#view=queues&queue=hooks&group=g1&name=small");
    await page.locator(".group-table tr", { hasText: /zeta\s+paused/ }).waitFor();
    await page.locator(".job-facts", { hasText: "zeta" }).waitFor();
    expect(await page.getByRole("heading", { name: "Group g1" }).count()).toBe(0);
    await show("#view=queues&queue=reports");
    await page.getByText("1 schedule is overdue.").waitFor();
  });

  test("a queue shows a running job whose only worker is gone", async () => {
    const other = await connect({ nodes: `127.0.0.1:${basePort}`, secretFile: cluster.secretFile });
    const { promise: started, resolve } = Promise.withResolvers<void>();
    await boat.queue("mail").add({});
    await other
      .queue("mail")
      .work(() => new Promise(() => resolve()), { ttlMs: 2000, onError() {} });
    await started;
    other.close();
    await show("#view=queues&queue=mail");
    await page.getByText("1 running job has lost its worker").waitFor();
  });

  test("each holder of a semaphore can be released", async () => {
    const hold = () =>
      boat.semaphore("uploads", 2, ({ signal }) => once(signal, "abort")).catch(() => undefined);
    const holders = Promise.all([hold(), hold()]);
    await show("#view=locks");
    await button(page, "Release").nth(1).waitFor();
    await button(page, "Release").nth(1).click();
    await answer("Release it");
    await page.getByText("The entry was deleted.").waitFor();
    await boat.delete({ prefix: "semaphore/" });
    await holders;
  });

  test("the Operation view shows the members, and the last backup once one has been reported", async () => {
    await show("#view=operation");
    await page
      .getByRole("row", { name: new RegExp(`Node 1 leader.*127.0.0.1:${basePort}.*MiB of`) })
      .waitFor();
    await page
      .locator(".sizes")
      .getByRole("row", { name: /customers\/ 100,00\d/ })
      .waitFor();
    await page.locator(".limit", { hasText: /^Leases\d+ of 100,000/ }).waitFor();
    for (const label of ["Connections in the last 10 s on node 1", "Watch streams on node 1"])
      await page.locator(".limit", { hasText: label }).waitFor();
    await page.locator(".backup", { hasText: "Unknown" }).waitFor();
    await cluster.runClusterCommand("backup", join(cluster.folder, "backup"));
    await page.locator(".backup", { hasText: /\d s old.*No keys have changed since/ }).waitFor();
  });

  test("a tab shows the sign-in form after the cluster has restarted with a new link, and keeps its draft", async () => {
    const options = { size: 1, basePort: basePort + 5 };
    const other = `http://127.0.0.1:${options.basePort - 1}/`;
    let restarted = await RealCluster.up(options);
    onTestFinished(() => restarted.destroy());
    const linkOf = () => `${other}#key=${readClusterFile(restarted.folder)?.supervisor?.token}`;
    const tab = await browser.open(`${linkOf()}&view=keys`, {
      allowed: RegExp(`^(data:|${other})`),
    });
    await button(tab, "New key").click();
    await tab.getByLabel("Value").fill("a draft");
    await restarted.runClusterCommand("down");
    restarted = await RealCluster.up({ ...options, folder: restarted.folder });
    await tab.getByText("The cluster no longer accepts your key").waitFor();
    await tab.getByText("This tab has unsaved edits.").waitFor();
    await tab.getByLabel("Key", { exact: true }).fill(linkOf());
    await tab.keyboard.press("Enter");
    expect(await tab.getByLabel("Value").inputValue()).toBe("a draft");
    await tab.close();
    for (const problem of browser.problems.splice(0))
      expect(problem).toMatch(/net::ERR_|status of (401|503)/);
  });

  test("each view fits in 390 pixels", async () => {
    for (const color of ["red", "blue"]) await boat.put("config/color", color, { ttlMs: 600_000 });
    for (const name of ["mail", "reminders"])
      await boat.queue(name).add({ to: "someone" }, { group: "customer/7" });
    await boat.queue("mail").add(1, { failedWith: { message: "no route" } });
    await boat.queue("reminders").pause();
    await using _lock = await boat.lock("deploy");
    const viewport = page.viewportSize()!;
    onTestFinished(() => page.setViewportSize(viewport));
    await page.setViewportSize({ width: 390, height: 800 });
    for (const [view, text] of [
      ["keys&name=config/color", "History"],
      ["locks", /^Leases/],
      ["queues", "reminders"],
      ["queues&queue=mail", "Schedules"],
      ["queues&queue=mail&state=failed", "Edit and retry"],
      ["operation", "Node 1"],
      ["cluster", "Node 1 is the leader"],
    ] as const) {
      await show(`#view=${view}`);
      await page.getByText(text).first().waitFor();
      expect([view, await page.evaluate("document.documentElement.scrollWidth")]).toEqual([
        view,
        390,
      ]);
    }
  });
});
