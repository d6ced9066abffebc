/** Tests coalescing jobs under faults. `bun run verify recipes --only coalescing` runs more seeds. */
import { expect, test } from "bun:test";
import { runCoalescing } from "../support/model/coalescing.ts";
import { Testbed } from "../support/model/programs/testbed.ts";

const queueOf = (testbed) => testbed.connect(testbed.addMachine(), null).queue("q");

test("coalescing jobs keep their guarantee under faults [slow]", () => {
  expect(runCoalescing(1)).toBeNull();
});

test.each([
  [7, [expect.stringContaining("coalescing key can run out of order")]],
  [8, []],
])("a restore of a successor at level %d warns if the level is too low", (level, warnings) => {
  const setup = { seed: 1, nodes: 1, syncMs: 1 };
  const [source, copy] = [new Testbed(setup), new Testbed({ ...setup, seed: 2 }, level)];
  source.await(queueOf(source).add(0, { coalesce: "page" }));
  expect(copy.restore(source.backUp(), false).warnings).toEqual(warnings);
});

test("after a restore, a successor still gets new data and waits for the earlier job [slow]", () => {
  const [source, copy] = [1, 2].map((seed) => new Testbed({ seed, nodes: 1, syncMs: 1 }));
  const options = { coalesce: "page", priority: -1 };
  const original = queueOf(source);
  source.await(original.add("running", { coalesce: "page" }));
  source.await(original.work(() => new Promise(() => {}), { ttlMs: 2000 }));
  source.advance(100);
  const { id } = source.await(original.add("new", options));
  copy.restore(source.backUp(), false);

  const [restored, seen] = [queueOf(copy), []];
  expect(copy.await(restored.add("newest", options))).toEqual({ id, added: false });
  copy.await(restored.work(({ data }) => void seen.push(data), { concurrency: 2 }));
  copy.advance(15_000);
  expect(seen).toEqual(["running", "newest"]);
});
