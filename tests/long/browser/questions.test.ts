/**
 * Tests that a "yes" in the web UI covers only what its question showed. Each test changes the store
 * while a question is open. The web UI is served by `cluster gateway`.
 */
import { afterAll, afterEach, beforeAll, describe, expect, test } from "bun:test";
import { once } from "node:events";
import type { Page } from "playwright-core";
import { readClusterFile } from "../../../src/devcluster/cluster-file.ts";
import { type Boat, connect } from "../../../src/index.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  RealCluster,
} from "../../support/harness/real-cluster.ts";
import { button, lacksChromium, TestBrowser } from "./browser.ts";

const basePort = await freePorts();
const host = `127.0.0.1:${basePort + 2}`;
const address = `http://${host}/`;
const hourMs = 3_600_000;

describe.skipIf(lacksChromium())("a question in the web UI", () => {
  let cluster: RealCluster;
  let gateway: Bun.Subprocess;
  let browser: TestBrowser;
  let boat: Boat;
  let page: Page;

  const show = (fragment: string) => page.goto(`${address}${fragment}`);
  const sees = (text: string | RegExp) => page.getByText(text).waitFor();

  /** Opens a question, runs `change` while it is open, gives the answer, and returns the change's result. */
  async function confirm<Result>(
    opener: string | RegExp,
    answer: string,
    change: () => Promise<Result>,
  ) {
    await button(page, opener).first().click();
    await page.getByRole("dialog").waitFor();
    const result = await change();
    await page.getByRole("dialog").getByRole("button", { name: answer, exact: true }).click();
    return result;
  }

  beforeAll(async () => {
    await buildExecutable();
    [cluster, browser] = await Promise.all([
      RealCluster.up({ size: 1, basePort }),
      TestBrowser.launch(),
    ]);
    const { folder, secretFile } = cluster;
    gateway = Bun.spawn([executable, "cluster", "gateway", "--data", folder, "--http", host], {
      stderr: "ignore",
    });
    boat = await connect({ nodes: `127.0.0.1:${basePort}`, secretFile, timeoutMs: 60_000 });
    await eventually("the gateway", () => fetch(address).catch(() => null));
    page = await browser.open(`${address}#key=${readClusterFile(folder)?.supervisor?.token}`, {
      allowed: new RegExp(`^(data:|${address})`),
    });
    await page.getByRole("link", { name: "Keys" }).waitFor();
  });

  afterEach(async () => {
    await show("#view=cluster");
    await boat.delete({ from: "a" });
    expect(browser.problems.splice(0)).toEqual([]);
  });

  afterAll(async () => {
    boat?.close();
    await browser?.close();
    gateway?.kill();
    await gateway?.exited;
    await cluster?.destroy();
  });

  test("does not cover the jobs that start in the slots of finished ones", async () => {
    const queue = boat.queue("mail");
    for (const id of ["a", "b", "c", "d"]) await queue.add({}, { id });
    const finish = Promise.withResolvers<void>();
    const started = new Set<string>();
    const worker = await queue.work(
      async ({ id }, { signal }) => {
        started.add(id);
        await (id < "c" ? finish.promise : once(signal, "abort"));
      },
      { concurrency: 2, onError() {} },
    );
    await show("#view=queues&queue=mail&state=running");
    await confirm("Cancel all", "Cancel the jobs", async () => {
      finish.resolve();
      await eventually("the next jobs", () => started.size === 4 || null);
    });
    await sees(/^0 of 2 jobs cancelled; left alone 2 jobs/);
    expect((await queue.counts()).running).toBe(2);
    await confirm("Cancel all", "Cancel the jobs", async () => {});
    await sees("2 jobs cancelled.");
    await worker.stop();
  });

  test("does not cover a job that becomes due or gets new data", async () => {
    const queue = boat.queue("mail");
    await queue.add(1, { id: "covered" });
    await queue.add(1, { coalesce: "key" });
    await queue.add(1, { id: "due", delayMs: hourMs });
    await show("#view=queues&queue=mail&state=waiting");
    await confirm("Cancel all", "Cancel the jobs", async () => {
      await queue.add(2, { coalesce: "key" });
      await queue.reschedule("due", { delayMs: 0 });
    });
    await sees(/^1 of 2 jobs cancelled; left alone 2 jobs/);
    expect(await queue.get("covered")).toBeNull();
  });

  test("about one job does not cover it once it has become due or started", async () => {
    const queue = boat.queue("mail");
    await queue.add(1, { id: "a", delayMs: hourMs });
    await show("#view=queues&queue=mail&name=a");
    await confirm("Cancel", "Cancel the job", () => queue.reschedule("a", { delayMs: 0 }));
    await sees("The job is no longer as it was shown");
    await button(page, "Close").click();
    await page.locator("li strong", { hasText: "waiting" }).waitFor();
    const worker = await confirm("Cancel", "Cancel the job", async () => {
      const started = await queue.work((_, { signal }) => once(signal, "abort"), { onError() {} });
      await eventually("the start", async () => (await queue.counts()).running || null);
      return started;
    });
    await sees("The job is no longer as it was shown");
    await page.locator("li strong", { hasText: "running" }).waitFor();
    await confirm("Cancel", "Cancel the job", async () => {});
    await sees("The job was cancelled.");
    await worker.stop();
  });

  test("about retrying does not cover a job that fails later", async () => {
    const queue = boat.queue("mail");
    const fail = (id: string) => queue.add(1, { id, failedWith: { message: "no" } });
    await fail("a");
    await show("#view=queues&queue=mail&state=failed");
    await confirm("Retry all", "Retry the jobs", () => fail("b"));
    await sees(/^1 job returned to the queue; left alone 1 job/);
    expect(await queue.failed()).toMatchObject([{ id: "b" }]);
  });

  test("about a schedule or a queue does not cover a new definition or a new job", async () => {
    const queue = boat.queue("mail");
    await queue.add(1, { id: "old" });
    await queue.repeat("digest", 1, { everyMs: hourMs });
    await show("#view=queues&queue=mail");
    await confirm("Remove", "Remove the schedule", () =>
      queue.repeat("digest", 2, { everyMs: hourMs }),
    );
    await sees("The schedule has just changed");
    await button(page, "Close").click();
    expect(await queue.schedules()).toMatchObject([{ data: 2 }]);
    await confirm("Remove queue", "Remove the queue", () => queue.add(1, { id: "new" }));
    await sees(/The queue was not removed.* 1 schedule deleted; 1 job deleted; left alone 1 job/);
    await button(page, "Close").click();
    expect([await queue.get("old"), (await queue.get("new"))?.state]).toEqual([null, "waiting"]);
  });

  test("about a key does not cover its next value", async () => {
    await boat.put("color", "red");
    await show("#view=keys&name=color");
    await confirm("Delete", "Delete the key", () => boat.put("color", "blue"));
    await sees("The key has just changed");
    await button(page, "Close").click();
    expect((await boat.get("color"))?.text()).toBe("blue");
  });

  test("about a named key does not cover a new key with the same name", async () => {
    await boat.createKey("temp", { write: "temp/" });
    await show("#view=operation");
    const secret = await confirm("Revoke temp", "Revoke the key", async () => {
      await boat.revokeKey("temp");
      return await boat.createKey("temp", { write: "temp/" });
    });
    await sees("Any newer key with that name was left alone.");
    await using temp = await connect({ nodes: `127.0.0.1:${basePort}`, secret });
    await temp.put("temp/1", "still valid");
  });

  test("about a lease does not cover a key that takes the place of another", async () => {
    await using lease = await boat.lease({ ttlMs: 60_000 });
    await boat.put("draft", 1, { lease });
    await show("#view=locks");
    await confirm(`Revoke lease ${lease.id}`, "Revoke the lease", async () => {
      await boat.put("order", 1, { lease });
      await boat.delete("draft");
    });
    await sees(`A key was written with lease ${lease.id} after the question. Nothing was changed.`);
    await confirm(`Revoke lease ${lease.id}`, "Revoke the lease", async () => {});
    await sees(`Revoked lease ${lease.id} and deleted 1 key.`);
  });

  test("about a lock does not cover its next holder", async () => {
    const first = await boat.lock("deploy");
    await using other = await boat.lock("other");
    await show("#view=locks");
    const next = await confirm("Release", "Release it", async () => {
      await first.release();
      return await boat.lock("deploy");
    });
    await sees("That holder has released");
    await button(page, "Close").click();
    await sees(`holds it with token ${next.token}`);
    const lost = once(next.signal, "abort");
    await confirm("Release", "Release it", async () => {});
    await lost;
    expect((await boat.list({ prefix: "lock/" })).map(({ revision }) => revision)).toEqual([
      other.token,
    ]);
  });
});
