/** Tests that `dispose` completes each kind of earlier write, or reports that it has given up. */
import { expect, test } from "bun:test";
import { useWarnings } from "./jobs/support.ts";
import { kinds, prepare } from "./public-writes.ts";
import { gate, times, useBench } from "./recipe-support.ts";

const t = useBench();
const warnings = useWarnings();

for (const { type, writes, open, others } of kinds) {
  test(`each method of ${type.name} is tested, or is known not to be a public write`, () => {
    const known = ["constructor", ...Object.keys(writes), ...others.split(/\s+/)];
    const methods = Object.getOwnPropertyNames(type.prototype);
    expect(methods.filter((method) => !known.includes(method))).toEqual([]);
  });

  for (const [name, write] of Object.entries(writes)) {
    const startWrite = async () => {
      await prepare(t.other, name);
      const outcome = { text: "pending" };
      write(open(t.boat)).then(
        () => (outcome.text = "done"),
        () => (outcome.text = "failed"),
      );
      return outcome;
    };

    test(`${type.name}: ${name} completes before the client closes`, async () => {
      const outcome = await startWrite();
      await t.boat[Symbol.asyncDispose]();
      expect([outcome.text, warnings]).toEqual(["done", []]);
    });

    test(`${type.name}: ${name} completes if a lock's callback starts it after the abort`, async () => {
      await prepare(t.other, name);
      const [isHeld, written] = [gate(), Promise.withResolvers()];
      void t.boat
        .lock("l", async ({ signal }) => {
          isHeld.open();
          await new Promise((resolve) => signal.addEventListener("abort", resolve));
          written.resolve(write(open(t.boat)).then(() => "done", String));
        })
        .catch(() => {});
      await t.cluster.advance(100);
      await isHeld.opened;
      await t.boat.dispose();
      expect([await written.promise, warnings]).toEqual(["done", []]);
    });

    test(`${type.name}: in an outage, ${name} has failed when \`dispose\` resolves`, async () => {
      const outcome = await startWrite();
      t.cluster.pause(1);
      await t.boat.dispose({ timeoutMs: 0 });
      expect([outcome.text, warnings]).toEqual(["failed", []]);
    });
  }
}

test("a transaction gets the whole timeout, and is reported once if its callback takes longer", async () => {
  const startedAt = t.cluster.now;
  for (const boat of [t.boat, t.boat.namespace("app/")]) void boat.transact(() => gate().opened);
  await Promise.all(times(2, () => t.boat.dispose({ timeoutMs: 20_000 })));
  expect(t.cluster.now - startedAt).toBeWithin(20_000, 21_000);
  expect(warnings).toMatchObject([
    { code: "write-unfinished", text: expect.stringContaining("2 calls of `transact`") },
  ]);
});
