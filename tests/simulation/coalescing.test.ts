/** Tests coalescing jobs under faults. `bun run verify recipes --only coalescing` runs more seeds. */
import { expect, test } from "bun:test";
import { runCoalescing } from "../support/model/coalescing.ts";
import { Testbed } from "../support/model/programs/testbed.ts";

const queueOf = (testbed) => testbed.connect(testbed.addMachine(), null).queue("q");

test("coalescing jobs keep their guarantee under faults [slow]", () => {
  expect(runCoalescing(1)).toBeNull();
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
