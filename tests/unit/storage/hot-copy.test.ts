/**
 * Tests copies of a data folder that are taken while the node is writing. Such a copy must either
 * open as an earlier state of the journal, or be rejected with an error that explains the cause and
 * suggests `cluster recover`.
 */
import { expect, test } from "bun:test";
import { seededRandom } from "../../../src/base/random.ts";
import type { SimDisk } from "../../../src/simulator/disk.ts";
import { checkNotCopied } from "../../../src/storage/copy-detection.ts";
import { readCandidate } from "../../../src/storage/disaster-recovery.ts";
import { restoreStore } from "../../../src/store/snapshot-sections.ts";
import { contents, me, newDisk, open, performRandomStep, Workbench } from "./workbench.ts";

const file = "node1.log";

const rescue = {
  purpose: expect.stringContaining("copied while the node was running"),
  command: "cluster recover",
  options: { from: "1", out: "recovered", data: "data" },
};

function refusalOf(start: () => unknown) {
  try {
    start();
    return null;
  } catch (error) {
    return error.details;
  }
}

function copyWhile(disk: SimDisk, afterBlock: (count: number) => void): SimDisk {
  const copying = disk.copySlowly(512);
  for (let count = 1; ; count++) {
    const step = copying.next();
    if (step.done) return step.value;
    afterBlock(count);
  }
}

function write(bench: Workbench, bytes: number): void {
  bench.recordEntry(new Uint8Array(bytes).fill(7));
  bench.syncAll();
}

function journalWithOneEntry(): Workbench {
  const bench = new Workbench(newDisk(), 4096);
  bench.recordState(1, me);
  write(bench, 10);
  return bench;
}

test("a copy with a hole is rejected with an explanation, and can be recovered up to the hole", () => {
  const bench = journalWithOneEntry();
  const copy = copyWhile(bench.disk, (count) => {
    if (count === 1) for (let batch = 0; batch < 3; batch++) write(bench, 500);
  });
  expect(refusalOf(() => checkNotCopied(copy, me)).suggestions).toContainEqual(rescue);
  const { code, reason, suggestions } = refusalOf(() => open(copy));
  expect(code).toBe("log-damaged");
  expect(reason).toContain("while the node was running");
  expect(suggestions[0]).toContain("--repair");
  expect(suggestions.at(-1)).toEqual(rescue);
  expect(readCandidate(copy, me, restoreStore)).toMatchObject({ last: { index: 1 } });
});

test("a hole that starts inside a record is recognized, but a flipped bit is not mistaken for a hole", () => {
  const bench = journalWithOneEntry();
  for (let batch = 0; batch < 3; batch++) write(bench, 1000);
  const [hole, flipped] = [bench.disk.copy(), bench.disk.copy()];
  hole.overwrite(file, 900, new Uint8Array(124));
  flipped.flipBit(file, 8 * 900);
  expect(refusalOf(() => open(hole)).suggestions).toContainEqual(rescue);
  expect(refusalOf(() => open(flipped)).suggestions).not.toContainEqual(rescue);
});

test("a copy that missed the active segment during a rotation can be recovered from the closed segments", () => {
  const bench = journalWithOneEntry();
  for (const bytes of [5000, 10]) write(bench, bytes);
  bench.disk.remove(file);
  expect(refusalOf(() => open(bench.disk)).suggestions).toContainEqual(rescue);
  const candidate = readCandidate(bench.disk, me, restoreStore);
  expect(candidate).toMatchObject({ last: { index: 2 }, hasLostEnd: true });
});

test("a copy taken during rotations and snapshots either opens as an earlier state or suggests cluster recover", () => {
  const outcomes = new Set<string>();
  for (let seed = 1; seed <= 150; seed++) {
    const random = seededRandom(seed);
    const bench = new Workbench(newDisk(), 4096);
    const work = (steps: number): void => {
      for (let step = 0; step < steps; step++) performRandomStep(bench, random);
    };
    work(20 + random.below(60));
    const copy = copyWhile(bench.disk, () => work(random.below(4) === 0 ? 15 : 0));
    const refusal = refusalOf(() => open(copy.copy()));
    outcomes.add(refusal?.code ?? "opened");
    if (refusal === null) expect(bench.states).toContain(contents(open(copy).recovered));
    else expect(refusal.suggestions, `seed ${seed}: ${refusal.reason}`).toContainEqual(rescue);
  }
  expect([...outcomes].sort()).toEqual(["log-damaged", "opened", "snapshot-damaged"]);
});
