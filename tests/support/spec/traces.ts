/**
 * Uses TLC to check that recorded simulator runs are valid behaviors of the specification
 * (docs/spec/trace.tla).
 */
import { formatTrace, type RaftTrace } from "./raft-recorder.ts";
import { runTlc, shortRunFlags } from "./tlc.ts";

const configuration = `SPECIFICATION TraceSpec
CHECK_DEADLOCK FALSE
VIEW Position
INVARIANTS ElectionSafety LinearizableReads
CONSTANTS
  None = None
  Servers = {1, 2, 3, 4, 5, 6, 7, 8, 9}
  InitialVoters = {}
  IsRelevant <- IsRecorded
  Sent <- ReceivedLater
  AfterReceipt <- StillReceivedLater
`;

/** The number of preceding steps to show as context when the specification rejects a step. */
const earlierSteps = 5;

/**
 * Checks all traces in a single Java process. For each trace, returns null if the specification
 * allows it, or else a description of the first step that the specification rejects.
 */
export async function checkTraces(
  traces: readonly RaftTrace[],
): Promise<readonly (string | null)[]> {
  const texts = traces.map(formatTrace).join(",\n");
  const recorded = `---- MODULE recorded ----\nEXTENDS raft\nTraces == <<\n${texts}>>\n====\n`;
  const { output } = await runTlc({
    ...{ module: "trace", configuration, modules: { recorded } },
    javaFlags: shortRunFlags,
  });
  const flat = output.replaceAll(/\s+/g, " ");
  return traces.map(({ lines }, at) => {
    const trace = at + 1;
    if (flat.includes(`<<"accepted", ${trace}>>`)) return null;
    const number = Number(new RegExp(`<<"rejected", ${trace}, (\\d+)>>`).exec(flat)?.[1]);
    const rejected = lines[number - 1];
    if (rejected === undefined) throw new Error(`TLC has failed:\n${output}`);
    const difference = new RegExp(
      `<< ?"difference", ${trace}, ${number}, "([^"]+)", (.*?) ?>> (?=<<|[A-Z])`,
    ).exec(flat);
    return [
      ...lines
        .slice(Math.max(0, number - 1 - earlierSteps), number - 1)
        .map(({ text }) => `  ${text}`),
      `  ${rejected.text}   <- line ${number} of ${lines.length}: ${rejected.action} ${rejected.arguments}`,
      difference === null
        ? "  the specification does not allow this action in this state"
        : `  ${difference[1]} in the specification, then in the run: ${difference[2]}`,
    ].join("\n");
  });
}
