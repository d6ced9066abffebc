/** Tests how the owner of a shared node admits other processes as clients. Time is simulated. */
import { afterEach, expect, test } from "bun:test";
import { getEventListeners } from "node:events";
import { findServingProcess } from "../../../src/embedded/sharing/greeting.ts";
import { latestLevel } from "../../../src/machine/feature-level.ts";
import { restoreStubs, settle } from "../../support/harness/stubs.ts";
import { folder, place, signal } from "./fake-folder.ts";

afterEach(restoreStubs);

test("clients wait until the node is running, and callers of `open` also wait for the restore", async () => {
  const { guests, host, visit, states } = folder([], { isServing: false });
  await (await visit({ network: "gone" })).leave();
  const all = [await visit(), await visit({ network: "port", tuning: "t" })];
  const welcomed = () => all.map(({ welcome }) => welcome.isSettled);
  expect(welcomed()).toEqual([false, false]);
  await settle(guests.admit(host));
  expect(welcomed()).toEqual([true, false]);
  await settle(guests.admitOpeners());
  expect(welcomed()).toEqual([true, true]);
  expect(host.adopt.mock.calls).toEqual([[{ network: {}, tuning: "t" }]]);
  guests.close();
  expect([states(), getEventListeners(signal, "abort")]).toEqual(["closed closed closed", []]);
});

test("a client's network options are adopted only if it is the sole client, and a node restart disconnects the callers of `open`", async () => {
  const { host, visit, states } = folder();
  await (await visit()).leave();
  for (const opener of [{ network: "first" }, undefined, { network: "second" }])
    await visit(opener);
  expect(host.adopt.mock.calls.flat()).toEqual([{ network: "first" }, { network: {} }]);
  expect(states()).toBe("closed open open open");
  host.adopt.mockImplementationOnce(() => Promise.reject(new Error("bad"))).mockResolvedValue(true);
  await visit({});
  await visit({});
  expect(states()).toBe("closed closed open closed closed open");
});

test("the first client with a different backup target is responsible for that backup until it disconnects", async () => {
  const { visit, states } = folder();
  const all = [];
  for (const backup of ["own", "own", null, null, "b", "b", "b", "c"])
    all.push(await visit({ backup }));
  expect(all.map(({ welcome }) => welcome.value.backup).join(" ")).toBe(
    "own own own own own b b own",
  );
  for (const at of [0, 2, 5]) await all[at].leave();
  expect(states()).toBe("closed open closed open open closed open open");
  await all[4].leave();
  expect(states()).toBe("closed open closed open closed closed closed open");
  expect((await visit({ backup: "b" })).welcome.value.backup).toBe("own");
});

test("the node knows whether a client is responsible for a backup", async () => {
  const { guests, visit } = folder();
  const guest = await visit({ backup: "b" });
  expect(guests.hasBackupMaker).toBe(true);
  await guest.leave();
  expect(guests.hasBackupMaker).toBe(false);
});

test.each([
  [{ supportedLevel: latestLevel }, "unknown", "current"],
  [{ supportedLevel: latestLevel - 1 }, "earlier", "earlier"],
  [null, "unknown", "current"],
])(
  "after a client sends %j, `releases` is %s while a second client stays silent, and %s once that client has left",
  async (message, beside, alone) => {
    const { guests } = folder();
    const [first, second] = await Promise.all([1, 2].map(() => findServingProcess(place, signal)));
    await settle(first.frames.sendMessage(message));
    expect(guests.releases).toBe(beside);
    await settle(second.frames.close());
    expect(guests.releases).toBe(alone);
    await settle(first.frames.close());
    expect(guests.releases).toBe("current");
  },
);
