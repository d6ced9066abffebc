/** `open`: data folders, restarts, backups and the log that `inspect` reads. */
import { expect } from "bun:test";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { temporaryFolder } from "../../../scripts/shared/leftovers.ts";
import { open, run } from "../build.ts";
import { quiet } from "../setups.ts";
import { errorOf, test, times } from "../suite.ts";

test.embedded(
  "`open` creates no folder if an option is invalid or the signal is already aborted",
  async () => {
    const data = join(temporaryFolder(), "refused");
    await expect(open({ data, id: 0 })).rejects.toMatchObject({ code: "invalid-argument" });
    await expect(open({ data, signal: AbortSignal.abort() })).rejects.toMatchObject({
      name: "AbortError",
    });
    expect(existsSync(data)).toBe(false);
  },
);

test.embedded.long(
  "a folder has one user at a time, and keeps its keys, jobs and schedules across a restart",
  async () => {
    const options = { data: temporaryFolder(), ...quiet };
    const first = await open(options);
    const { revision } = await first.put("k", "v", { ttlMs: 3_600_000 });
    const { token } = await first.lock("l", { ttlMs: 60_000 });
    await first.queue("q").add("data", { id: "a", delayMs: 0 });
    await first.queue("q").repeat("nightly", 0, { cron: "0 3 1 1 *" });
    expect((await errorOf(open(options))).code).toBe("folder-locked");
    await first.dispose();

    await using second = await open(options);
    expect(await second.get("k")).toMatchObject({ revision });
    expect(await second.ttl("k")).toBeWithin(3_000_000, 3_600_001);
    expect((await second.lock("l", { waitMs: 0 })).token).toBeGreaterThan(token);
    const queue = second.queue("q");
    await queue.work(({ data }) => data);
    expect([await queue.result("a"), await queue.schedules()]).toMatchObject([
      "data",
      [{ name: "nightly" }],
    ]);
  },
);

test.embedded.long(
  "`restoreIfEmpty` brings back the last write on a new disk, and revisions keep growing",
  async () => {
    const options = { backup: temporaryFolder(), restoreIfEmpty: true, ...quiet };
    const first = await open({ data: temporaryFolder(), ...options });
    await first.queue("q").add("data", { id: "a", delayMs: 0 });
    const { revision } = await first.put("k", "last");
    await first.dispose();

    await using second = await open({ data: temporaryFolder(), ...options });
    expect((await second.get("k"))?.text()).toBe("last");
    expect(await second.queue("q").get("a")).toMatchObject({ state: "waiting", data: "data" });
    expect((await second.put("k", "new")).revision).toBeGreaterThan(revision);
  },
);

test.embedded.long(
  "after a few thousand jobs and a shutdown, `inspect` still shows the first writes",
  async () => {
    const data = temporaryFolder();
    const boat = await open({ data, ...quiet });
    for (const price of ["10", "12"]) await boat.put("price", price);
    const queue = boat.queue("q");
    const jobs = await queue.addMany(times(6000, () => ({ data: "x".repeat(500) })));
    await queue.work(() => undefined, { concurrency: 20 });
    await queue.result(jobs.at(-1)!.id);
    await boat.dispose();

    const log = join(data, "node1.log");
    const { stdout } = await run(["inspect", log, "--key", "price", "--json"]);
    // If a reply is slow, the log also contains the client's retry, which had no effect.
    expect(new Set(stdout.match(/(?<="value":")\d+/g))).toEqual(new Set(["10", "12"]));
    expect((await run(["inspect", log, "--verify"])).exit).toBe(0);
  },
);
