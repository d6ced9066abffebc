/**
 * Fills a store of the last release to its quota with generated shapes of data, and checks that this
 * build holds, upgrades and restores the same data with the same settings.
 *
 * The stores run in this process, from each release's source. The settings are those of an embedded
 * node on Bun, whose quota has grown least. `--soak` uses its real minimum of memory, every kind
 * of data, and the last two releases.
 */
import { describe, expect, test } from "bun:test";
import { join } from "node:path";
import { buildRelease, releaseNames } from "../../../scripts/shared/releases.ts";
import { latestLevel } from "../../../src/machine/feature-level.ts";
import { budgetsFor, capacityOf } from "../../../src/node/budgets.ts";
import { storeDefinition } from "../../../src/store/machine.ts";
import { usedBytes } from "../../../src/store/space/usage.ts";
import { setQuota } from "../../../src/store/store.ts";
import { generateShape, kindNames } from "../../support/harness/data-shapes.ts";
import { isSoak } from "../../support/harness/real-cluster.ts";
import { createSite, memoryTarget } from "../../support/harness/restore-site.ts";
import { lacksRelease } from "../../support/harness/skip.ts";
import { gateSample } from "../../support/harness/soak.ts";
import { put, SessionStore } from "../../unit/store/session-store.ts";

const firstSeed = Number(process.env.PROPERTY_SEED ?? Date.now()) % 1e9;
const settings = {
  memoryBytes: (isSoak ? 128 : 77) << 20,
  diskBytes: 2 ** 40,
  segmentBytesMax: 64 << 20,
  isEmbedded: true,
};
const disk = { roomBytes: 2 ** 40, snapshotBytes: 0 };
const capacity = capacityOf(budgetsFor(settings), disk);

const txn = (success) => ({
  kind: "txn",
  compare: { kind: "and", operands: [] },
  success,
  failure: [],
});

function finish({ store: { slices } }) {
  while (slices.hasWork) slices.advance();
}

function prepare(bench, quota) {
  bench.apply({ kind: "time", unixMs: 1.8e12, doubtMs: 0 });
  bench.apply({ kind: "quota", quota });
  return bench;
}

function isAccepted(bench, operation) {
  const { kind } = bench.write(operation);
  finish(bench);
  expect(["transacted", "written", "store-full"]).toContain(kind);
  return kind !== "store-full";
}

/** Fills a store to its quota and then the jobs' part of its reserve, and returns the writes. */
function fill(bench, shape) {
  const writes = [];
  let count = 0;
  for (const length of [200, 10, 1])
    for (; ; count += length) {
      const batch = txn(Array.from({ length }, (_, at) => shape.write(count + at)));
      if (!isAccepted(bench, batch)) break;
      writes.push(batch);
    }
  for (let window = 1; ; window++) {
    const control = put(`queue/other/:limit/${window}`, 7000);
    if (!isAccepted(bench, control)) return writes;
    writes.push(control);
  }
}

/** Loads a release's snapshot into this build, and raises the level. */
function upgrade(old) {
  const { level } = old.store;
  const reader = old.machine.snapshot(1 << 16);
  const loader = storeDefinition().restore(level);
  for (let block = reader.next(); block !== null; block = reader.next())
    if (block.bytes.length > 0) expect(loader.add(block)).toBe("added");
  // The session's numbers continue, so the old test store goes on with the new machine.
  old.machine = loader.finish();
  old.machine.setLevel(latestLevel);
  finish(old);
  setQuota(old.store, capacity);
}

async function backUpAndRestore(writes) {
  const { target } = memoryTarget();
  await using source = await createSite();
  for (const write of writes) await source.send(write);
  await source.backUp(target);
  await using site = await createSite();
  site.server.capacity = capacity;
  await site.cluster.advance("3s");
  const { warnings } = await site.restore(target, { batchKeysMax: undefined });
  expect(site.store().keys.size).toBe(source.store().keys.size);
  const isOverQuota = usedBytes(site.store()) > capacity.memoryBytes;
  expect(warnings.some((text) => text.includes("exceeds its quota"))).toBe(isOverQuota);
}

for (const name of releaseNames.slice(isSoak ? -2 : -1))
  describe.skipIf(lacksRelease(name))(`a store that ${name} has filled`, () => {
    test.each(gateSample(kindNames, 4).map((kind, at) => [kind, firstSeed + at]))(
      "with %s fits, upgrades and restores",
      async (kind, seed) => {
        const { tree } = await buildRelease(name);
        const budgets = await import(join(tree, "src/node/budgets.ts"));
        const stores = await import(join(tree, "tests/unit/store/session-store.ts"));
        const quota = budgets.capacityOf(budgets.budgetsFor(settings), disk);
        const old = prepare(new stores.SessionStore(), quota);
        const shape = generateShape(kind, seed);
        const context = `PROPERTY_SEED=${firstSeed} ${shape.description}`;
        const writes = fill(old, shape);

        const fresh = prepare(new SessionStore(), capacity);
        const fits = writes.every((write) => isAccepted(fresh, write));
        // About 10,000 groups or queues, beyond which the manual promises nothing on Bun.
        const hasLargeIndex = fresh.store.queues.indexBytes > 3 << 20;
        const mustFit = old.store.level > 5 || !(shape.canCountMore || hasLargeIndex);
        expect(fits || !mustFit, context).toBe(true);

        const { hash } = old.machine;
        upgrade(old);
        expect(old.machine.hash, context).toBe(hash);
        if (fits) expect(usedBytes(old.store), context).toBe(usedBytes(fresh.store));
        const lock = put("lock/a/1", 9, { expiry: { kind: "ttl", ttlMs: 5000 } });
        expect(isAccepted(old, lock), context).toBe(true);

        await backUpAndRestore(writes);
      },
    );
  });
