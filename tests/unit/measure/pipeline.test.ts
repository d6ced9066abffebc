import { expect, test } from "bun:test";
import { runPipeline } from "../../../scripts/measure/pipeline-run.ts";

test("the pipeline completes all puts, even though a new cluster is busy at first", () => {
  const observed: number[] = [];
  runPipeline({ clients: 4, puts: 40, keys: 10, valueBytes: 8 }, (done) => observed.push(done));
  expect(observed.at(-1)).toBe(40);
});
