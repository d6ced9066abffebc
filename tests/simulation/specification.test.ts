/**
 * The specification docs/spec/raft.tla: a small model has no violation, and simulated runs are behaviours of it. Skipped without
 * Java, or if TLC cannot be downloaded.
 */
import { expect, test } from "bun:test";
import { runOfModel, smallestModel } from "../../scripts/spec/models.ts";
import { RaftRecorder, type RaftTrace } from "../../scripts/spec/raft-recorder.ts";
import { prepareTlc, runTlc } from "../../scripts/spec/tlc.ts";
import { checkTraces } from "../../scripts/spec/traces.ts";
import { must } from "../../src/base/assert.ts";
import { runSeed } from "../../src/simulator/run.ts";

const tlc = await prepareTlc();
const skipReason = tlc.kind === "unavailable" ? ` (skipped: ${tlc.reason})` : "";
const specTest = test.skipIf(skipReason !== "");

function recordRun(seed: number): RaftTrace {
  let recorder: RaftRecorder | null = null;
  const observe = (world: ConstructorParameters<typeof RaftRecorder>[0]) => {
    recorder = new RaftRecorder(world);
  };
  expect(runSeed(seed, { steps: 400, observe }).failure).toBeNull();
  return must<RaftRecorder>(recorder, "the run was observed").trace;
}

specTest(`a small model violates no invariant${skipReason}`, async () => {
  const { output } = await runTlc(runOfModel(smallestModel));
  expect(output).toContain("No error has been found");
});

specTest(`ten runs are behaviours of the specification${skipReason}`, async () => {
  const traces = Array.from({ length: 10 }, (_, at) => recordRun(at + 1));
  expect(await checkTraces(traces)).toEqual(traces.map(() => null));
});

specTest(`a step with another result is rejected${skipReason}`, async () => {
  const trace = recordRun(3);
  const at = trace.lines.findIndex(({ action }) => action === "Propose");
  const lines = trace.lines.map((line, index) =>
    index === at ? { ...line, arguments: String(Number(line.arguments) + 1) } : line,
  );
  const [description] = await checkTraces([{ ...trace, lines }]);
  expect(description).toContain(`line ${at + 1} of ${lines.length}: Propose`);
  expect(description).toContain("log in the specification, then in the run");
});
