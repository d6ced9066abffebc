/** A store, or the quota of a named key, that is nearly full and then full. */
import { expect } from "bun:test";
import { temporaryFolder } from "../../../scripts/shared/leftovers.ts";
import type { Boat } from "../../../src/index.ts";
import { poll } from "../../support/harness/poll.ts";
import { open } from "../build.ts";
import type { Context } from "../context.ts";
import { none } from "../jobs.ts";
import { quiet } from "../setups.ts";
import { errorOf, test, times } from "../suite.ts";

/** A client whose writes count toward a quota, and the number of bytes that are in use. */
type Space = { boat: Boat; quotaBytes: number; usedBytes: () => Promise<number> };

async function namedKeySpace(t: Context): Promise<Space> {
  const quotaBytes = 1 << 20;
  const secret = await t.boat.createKey("app", { write: "app/", quotaBytes });
  const boat = (await t.connect({ secret })).namespace("app/");
  return { boat, quotaBytes, usedBytes: async () => (await t.boat.namedKeys())[0].usedBytes };
}

async function embeddedSpace(): Promise<Space> {
  const boat = await open({ data: temporaryFolder(), memoryBytes: 128 << 20, ...quiet });
  const read = (name: string) =>
    poll(async () =>
      Number(new RegExp(`^rusty_boat_${name}\\S* (\\d+)`, "m").exec(await boat.metrics())[1]),
    );
  return { boat, quotaBytes: await read("quota_bytes"), usedBytes: () => read("store_bytes") };
}

async function fillTo({ boat, quotaBytes, usedBytes }: Space, share: number): Promise<void> {
  const value = new Uint8Array(quotaBytes / 200);
  const count = Math.floor((share * quotaBytes - (await usedBytes())) / value.length);
  for (let at = 0; at < count; at++) await boat.put(`filler/${at}`, value);
}

/** Stores every kind of record, and returns a function that reads all of them. */
async function storeRecords(boat: Boat): Promise<() => Promise<unknown>> {
  const queue = boat.queue("q");
  const month = 30 * 86_400_000;
  const data = { text: "x".repeat(1000) };
  const ids = ["failed", "delayed", ...times(20, String)];
  await boat.put("key", data, { ttlMs: month });
  await queue.addMany(
    ids.map((id) => ({ id, data, keepIdMs: month, delayMs: id === "delayed" ? month : 0 })),
  );
  const handler = ({ id }) => (id === "failed" ? Promise.reject(new Error("no")) : "sent");
  await queue.work(handler, { attempts: 1, onError() {} });
  await queue.result(ids.at(-1)!);
  await queue.result("failed").catch(() => undefined);
  return async () => {
    const jobs = await Promise.all(ids.map((id) => queue.get(id)));
    const records = jobs.map((job) => [job?.state, job?.data, job?.result, job?.errors]);
    return [(await boat.get("key"))?.text(), ...records];
  };
}

const spaces = [
  ["a named key's quota", test.simulated.long, namedKeySpace],
  ["an embedded store", test.embedded.long, embeddedSpace],
] as const;

for (const [name, declare, start] of spaces) {
  declare(`no record changes while ${name} is nearly full`, async (t) => {
    const space = await start(t);
    await using boat = space.boat;
    const readRecords = await storeRecords(boat);
    const before = await readRecords();
    await fillTo(space, 0.9);
    await boat.queue("q").result((await boat.queue("q").add(0)).id);
    // Background work, such as a worker's cleanup, has no event that the test could wait for.
    await t.sleep(2000);
    expect(await readRecords()).toEqual(before);
  });

  declare(
    `if ${name} is full, writes fail, but reads, locks, deletes and workers continue`,
    async (t) => {
      const space = await start(t);
      await using boat = space.boat;
      const queue = boat.queue("q");
      await queue.addMany(times(10, (data) => ({ data })));
      await fillTo(space, 0.9);
      const value = new Uint8Array(space.quotaBytes / 200);
      const overfill = async () => {
        for (let at = 0; at < 100; at++) await boat.put(`more/${at}`, value);
      };
      expect(await errorOf(overfill)).toMatchObject({ code: "store-full", applied: "no" });
      expect(await boat.lock("l", () => boat.get("filler/0"))).toMatchObject({ bytes: value });
      await queue.work(() => undefined);
      await t.within(1000, async () => expect(await queue.counts()).toEqual(none));
      await boat.delete({ prefix: "more/" });
      await boat.put("again", value);
    },
  );
}
