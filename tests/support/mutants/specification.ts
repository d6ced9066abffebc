/**
 * Uses the TLA+ specification as a detector. `bun tests/support/mutants/specification.ts A B`
 * records a trace for each seed from A to B, even if a simulator check fails, and reports the first
 * trace that docs/spec/raft.tla does not allow. If Java is not installed, it detects nothing.
 */

import { runSeed } from "../simulator/run.ts";
import { RaftRecorder } from "../spec/raft-recorder.ts";
import { prepareTlc } from "../spec/tlc.ts";
import { checkTraces } from "../spec/traces.ts";

const tlc = await prepareTlc();
if (tlc.kind === "unavailable") {
  process.stdout.write(`skipped: ${tlc.reason}\n`);
  process.exit(0);
}
const [from = 1, to = 1] = process.argv.slice(2).map(Number);
const recorders: RaftRecorder[] = [];
for (let seed = from; seed <= to; seed++)
  runSeed(seed, {
    ...{ steps: 500, skipsLiveness: true },
    observe: (world) => recorders.push(new RaftRecorder(world)),
  });
const rejections = await checkTraces(recorders.map(({ trace }) => trace));
const first = rejections.findIndex((rejection) => rejection !== null);
if (first >= 0) {
  process.stdout.write(`seed ${from + first}\n${rejections[first]}\n`);
  process.stdout.write(`(fail) ${rejections[first]?.split("\n").at(-1)?.trim()}\n`);
  process.exit(1);
}
