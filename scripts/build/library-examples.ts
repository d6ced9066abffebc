/**
 * The examples in the library reference, by the name of the call that they illustrate.
 *
 * `bun run build reference` copies the body of each function into the reference, and
 * tests/simulation/library-examples.test.ts runs each one on an empty simulated cluster.
 */

import assert from "node:assert/strict";
import { Emitter } from "../../src/adapters/socket.io.ts";
import { type Boat, BoatError, ConditionFailedError, PermanentError } from "../../src/index.ts";
import type { TestCluster } from "../../src/testing.ts";

type Example = (boat: Boat, cluster: TestCluster) => Promise<void>;

export const examples: Readonly<Record<string, Example>> = {
  "Boat.status": async (boat) => {
    const { quorum, nodes } = await boat.status();
    assert.equal(quorum, "yes");
    assert.equal(nodes.length, 3);
  },
  "Boat.dispose": async (boat) => {
    await boat.queue("mail").work(() => {});

    // Running jobs get 20 seconds to finish.
    const { cutJobs } = await boat.dispose({ timeoutMs: 20_000 });
    assert.deepEqual(cutJobs, []);
  },

  "Boat.get": async (boat) => {
    await boat.put("user/7", { name: "Ada" });

    const entry = await boat.get("user/7");
    assert.equal(entry?.json<{ name: string }>().name, "Ada");
    assert.equal(await boat.get("user/8"), null);
  },
  "Boat.put": async (boat) => {
    const { revision } = await boat.put("color", "blue");

    // Compare-and-swap: write only if the key has not changed since.
    await boat.put("color", "green", { ifRevision: revision });
    await assert.rejects(boat.put("color", "red", { ifRevision: revision }), ConditionFailedError);
  },
  "Boat.delete": async (boat) => {
    for (const key of ["draft/a", "draft/b", "draft/c"]) await boat.put(key, "");

    assert.equal(await boat.delete("draft/a"), 1);
    assert.equal(await boat.delete({ prefix: "draft/" }), 2);
  },
  "Boat.increment": async (boat) => {
    assert.equal(await boat.increment("visits"), 1);
    assert.equal(await boat.increment("visits", 10), 11);
  },
  "Boat.list": async (boat) => {
    await boat.put("user/1", "Ada");
    await boat.put("user/2", "Bob");

    const users = await boat.list({ prefix: "user/" });
    const names = users.map((user) => user.text());
    assert.deepEqual(names, ["Ada", "Bob"]);
  },
  "Boat.pages": async (boat) => {
    await boat.put("file/1", "abc");
    await boat.put("file/2", "de");

    let totalBytes = 0;
    for await (const page of boat.pages({ prefix: "file/" })) {
      for (const entry of page) totalBytes += entry.bytes.length;
    }
    assert.equal(totalBytes, 5);
  },
  "Boat.count": async (boat) => {
    await boat.put("user/1", "Ada");
    assert.equal(await boat.count({ prefix: "user/" }), 1);
  },
  "Boat.ttl": async (boat) => {
    await boat.put("session/42", "", { ttlMs: 60_000 });

    const remainingMs = await boat.ttl("session/42");
    assert(remainingMs !== null && remainingMs > 59_000 && remainingMs <= 60_000);
  },
  "Boat.expire": async (boat) => {
    await boat.put("cart/42", "2 apples", { ttlMs: 60_000 });

    assert.equal(await boat.expire("cart/42", { ttlMs: 3_600_000 }), true);
    assert.equal(await boat.expire("cart/43", { ttlMs: 3_600_000 }), false);
  },
  "Boat.history": async (boat) => {
    await boat.put("plan", "A");
    await boat.delete("plan");

    const versions = await boat.history("plan");
    const types = versions.map((version) => version.type);
    assert.deepEqual(types, ["delete", "put"]);
  },
  "Boat.compact": async (boat) => {
    const first = await boat.put("plan", "A");
    const second = await boat.put("plan", "B");

    await boat.compact(second.revision);
    const oldRead = boat.get("plan", { at: first.revision });
    await assert.rejects(oldRead, { code: "revision-unavailable" });
  },
  "Boat.namespace": async (boat) => {
    const shop = boat.namespace("shop/");
    await shop.put("color", "red");
    assert.equal((await boat.get("shop/color"))?.text(), "red");
  },

  "Boat.transact": async (boat) => {
    await boat.put("seats", "100");

    const seatsLeft = await boat.transact(async (tx) => {
      const seats = (await tx.get("seats"))?.json<number>() ?? 0;
      if (seats === 0) throw new Error("sold out");
      tx.put("seats", seats - 1);
      tx.increment("bookings");
      return seats - 1;
    });
    assert.equal(seatsLeft, 99);
  },
  "Tx.add": async (boat) => {
    const mail = boat.queue<{ user: number }>("mail");

    // The job exists if and only if the user was written.
    await boat.transact((tx) => {
      tx.put("user/8", "Bob");
      tx.add(mail, { user: 8 });
    });
    assert.equal((await mail.counts()).waiting, 1);
  },
  "Boat.txn": async (boat) => {
    const { succeeded } = await boat.txn({
      if: [{ key: "owner", exists: false }],
      do: [{ put: "owner", value: "worker-1" }],
      else: [{ get: "owner" }],
    });
    assert.equal(succeeded, true);
  },

  "Boat.watch": async (boat) => {
    const watch = boat.watch({ prefix: "config/" });
    await boat.put("config/color", "green");

    for await (const change of watch) {
      assert.equal(change.key, "config/color");
      break;
    }
  },
  "Boat.mirror": async (boat) => {
    await boat.put("flags/new-checkout", { isEnabled: true });

    const flags = await boat.mirror<{ isEnabled: boolean }>({ prefix: "flags/" });
    // Reading from a mirror sends no request.
    assert.equal(flags.get("flags/new-checkout")?.value.isEnabled, true);
    flags.close();
  },

  "Boat.lock": async (boat) => {
    await boat.lock("report", async ({ isHeld }) => {
      // The write succeeds only while this client still holds the lock.
      const result = await boat.txn({ if: [isHeld], do: [{ put: "report/text", value: "done" }] });
      assert.equal(result.succeeded, true);
    });
  },
  "Boat.semaphore": async (boat) => {
    const first = await boat.semaphore("downloads", 2);
    const second = await boat.semaphore("downloads", 2);

    // Both slots are in use.
    await assert.rejects(boat.semaphore("downloads", 2, { waitMs: 0 }), { code: "not-acquired" });
    await first.release();
    await second.release();
  },
  "Boat.elect": async (boat) => {
    await boat.elect("scheduler", "worker-1", async () => {
      assert.equal(await boat.leader("scheduler"), "worker-1");
    });
    assert.equal(await boat.leader("scheduler"), null);
  },
  "Boat.observe": async (boat) => {
    for await (const leader of boat.observe("scheduler")) {
      assert.equal(leader, null); // The first value is the current leader.
      break;
    }
  },
  "Boat.lease": async (boat) => {
    const lease = await boat.lease({ ttlMs: 10_000 });
    await boat.put("workers/7", "10.0.0.7:8080", { lease });

    await lease.revoke();
    assert.equal(await boat.get("workers/7"), null);
  },

  "Queue.add": async (boat) => {
    const mail = boat.queue<{ to: string }>("mail");

    // With an `id`, adding a job is idempotent.
    const first = await mail.add({ to: "ada@example.org" }, { id: "welcome/7" });
    const second = await mail.add({ to: "ada@example.org" }, { id: "welcome/7" });
    assert.deepEqual([first.added, second.added], [true, false]);
  },
  "Queue.addMany": async (boat) => {
    const thumbnails = boat.queue<{ image: number }>("thumbnails");

    const added = await thumbnails.addMany([
      { data: { image: 1 } },
      { data: { image: 2 }, delayMs: 60_000 },
    ]);
    assert.equal(added.length, 2);
  },
  "Queue.work": async (boat) => {
    const squares = boat.queue<number, number>("squares");
    const worker = await squares.work((job) => job.data ** 2, { concurrency: 8, attempts: 3 });

    const { id } = await squares.add(12);
    assert.equal(await squares.result(id), 144);
    await worker.stop();
  },
  "Queue.reschedule": async (boat) => {
    const reminders = boat.queue<string>("reminders");
    await reminders.add("pay order 7", { id: "order/7", delayMs: 86_400_000 });

    await reminders.reschedule("order/7", { delayMs: 0 });
    assert.equal((await reminders.get("order/7"))?.state, "waiting");
  },
  "Queue.repeat": async (boat) => {
    const reports = boat.queue<string>("reports");
    const timing = { cron: "0 3 * * *", timeZone: "Europe/Berlin" };

    // Every process can call this at startup. It writes only if the schedule differs.
    assert.equal((await reports.repeat("nightly", "sales", timing)).changed, true);
    assert.equal((await reports.repeat("nightly", "sales", timing)).changed, false);
  },

  "Queue.get": async (boat) => {
    const mail = boat.queue<string>("mail");
    const { id } = await mail.add("hello", { delayMs: 60_000 });

    assert.equal((await mail.get(id))?.state, "delayed");
  },
  "Queue.list": async (boat) => {
    const hooks = boat.queue<string>("hooks");
    await hooks.add("/paid", { group: "acme" });
    await hooks.add("/shipped", { group: "zeta" });

    const jobs = await hooks.list({ state: "waiting", group: "acme", limit: 50 });
    const urls = jobs.map((job) => job.data);
    assert.deepEqual(urls, ["/paid"]);
  },
  "Queue.counts": async (boat) => {
    const mail = boat.queue<string>("mail");
    await mail.add("hello");

    assert.deepEqual(await mail.counts(), { waiting: 1, delayed: 0, running: 0, failed: 0 });
  },
  "Queue.groups": async (boat) => {
    const hooks = boat.queue<string>("hooks");
    await hooks.addMany(["zeta", "acme", "acme"].map((group) => ({ data: "/paid", group })));

    const [largest] = await hooks.groups({ limit: 20 });
    assert.deepEqual([largest?.group, largest?.waiting], ["acme", 2]);
  },
  "Queue.pause": async (boat) => {
    const mail = boat.queue<string>("mail");
    await mail.add("hello");

    await mail.pause();
    assert.equal((await mail.summary()).blockedBy, "pause");
    await mail.resume();
  },
  "Queue.setLimits": async (boat) => {
    const hooks = boat.queue<string>("hooks");
    await hooks.setLimits({ running: 20, runningPerGroup: 2, waitingPerGroup: 1 });

    await hooks.add("/paid", { group: "acme" });
    await assert.rejects(hooks.add("/shipped", { group: "acme" }), { code: "group-full" });
  },
  "Queue.cancel": async (boat) => {
    const hooks = boat.queue<string>("hooks");
    const { id } = await hooks.add("/paid", { group: "zeta" });
    await hooks.addMany(["/paid", "/shipped"].map((data) => ({ data, group: "acme" })));

    assert.equal(await hooks.cancel(id), true);
    assert.equal(await hooks.cancel({ state: "waiting", group: "acme" }), 2);
  },
  "Queue.retry": async (boat) => {
    const invoices = boat.queue<string>("invoices");
    const fail = (): never => {
      throw new PermanentError("no such user");
    };
    const worker = await invoices.work(fail, { onError: () => {} });
    const { id } = await invoices.add("user/9");
    await assert.rejects(invoices.result(id), { code: "job-failed" });
    await worker.stop();

    // Move all failed jobs back to the queue. `discard` would delete them instead.
    assert.equal(await invoices.retry({ all: true }), 1);
  },
  "Queue.remove": async (boat) => {
    const mail = boat.queue<string>("mail");
    await mail.add("hello");

    await mail.remove();
    assert.deepEqual(await boat.queues(), []);
  },

  "Boat.cache": async (boat) => {
    const pages = boat.cache("pages");
    assert.equal(await pages.put("/about", "<h1>About</h1>"), true);
    assert.equal((await pages.get("/about"))?.text(), "<h1>About</h1>");

    await pages.clear();
    assert.equal(await pages.get("/about"), null);
  },
  "Cache.getOrLoad": async (boat) => {
    const prices = boat.cache("prices");
    assert.equal(await prices.getOrLoad("oar", async () => 25, { ttlMs: 60_000 }), 25);

    // The second call is a hit, so it does not load.
    assert.equal(await prices.getOrLoad("oar", async () => 30, { ttlMs: 60_000 }), 25);
  },
  "Boat.subscribe": async (boat) => {
    const subscription = await boat.subscribe("news", (message) => {
      assert.deepEqual(message.json(), { title: "Hello" });
    });
    await boat.publish("news", { title: "Hello" });
    subscription.close();
  },
  "Boat.rateLimit": async (boat) => {
    const twoPerMinute = { limit: 2, windowMs: 60_000 };
    await boat.rateLimit("api/7", twoPerMinute);
    await boat.rateLimit("api/7", twoPerMinute);

    const { allowed, retryAfterMs } = await boat.rateLimit("api/7", twoPerMinute);
    assert.equal(allowed, false);
    assert(retryAfterMs > 0);
  },
  "Boat.refundRateLimit": async (boat) => {
    const logins = { limit: 5, windowMs: 3_600_000 };
    await boat.rateLimit("login/ada", logins);

    // The password was correct, so this attempt should not count.
    assert.equal((await boat.refundRateLimit("login/ada", logins)).remaining, 5);
  },

  "Boat.createKey": async (boat, cluster) => {
    const secret = await boat.createKey("billing", { write: "billing/", read: "config/" });

    const billing = await cluster.connect({ secret }); // In production: connect({ secret })
    await billing.put("billing/7", "paid");
    await assert.rejects(billing.put("config/color", "red"), { code: "not-permitted" });
  },
  "Boat.revokeKey": async (boat) => {
    await boat.createKey("billing", { write: "billing/" });

    assert.equal(await boat.revokeKey("billing"), true);
    assert.deepEqual(await boat.namedKeys(), []);
  },
  "Boat.childKey": async (boat, cluster) => {
    // Only a client that connects with a named key can derive child keys.
    const web = await cluster.connect({ secret: await boat.createKey("web", { write: "rooms/" }) });
    const secret = await web.childKey({ read: "rooms/7/", ttlMs: 3_600_000 });

    const browser = await cluster.connect({ secret });
    assert.deepEqual((await browser.identity()).read, ["rooms/7/"]);
  },

  BoatError: async (boat, cluster) => {
    await boat.put("color", "blue");
    cluster.partition([boat], [1, 2, 3]);

    const error = await boat.put("color", "green").catch((error: unknown) => error);
    assert(error instanceof BoatError);
    assert.equal(error.applied, "unknown");

    // When the cluster is reachable again, `settle` determines the outcome for good.
    cluster.heal();
    const { applied } = await error.settle();
    assert.equal((await boat.get("color"))?.text(), applied ? "green" : "blue");
  },

  "TestCluster.skip": async (boat, cluster) => {
    await boat.put("offer", "10 %", { ttlMs: 86_400_000 });

    await cluster.skip("2d");
    assert.equal(await boat.get("offer"), null);
  },
  "TestCluster.killLeader": async (boat, cluster) => {
    await boat.put("color", "blue");

    await cluster.killLeader();
    assert.equal((await boat.get("color"))?.text(), "blue");
  },

  "Emitter.emit": async (boat) => {
    const emitter = new Emitter(boat);
    emitter.to("user:7").emit("export-ready", { url: "/exports/42" });
    emitter.of("/admin").emit("job-done", 42);

    // Wait for the events to be sent before the process exits.
    await boat.dispose();
  },
};
