/**
 * Updates the location file of a running node's journal (storage/copy-detection.ts) at intervals and
 * when the node stops. If an older copy of the journal is restored later, the node detects it at its next
 * start, even if the node was killed.
 */
import { OperatorError } from "../base/error.ts";
import type { NodeId } from "../base/ids.ts";
import { recordLocation } from "../storage/copy-detection.ts";
import type { Disk } from "../storage/disk.ts";
import type { Journal } from "../storage/journal.ts";

const updateMs = 10 * 60_000;

/**
 * Call it after the journal was opened and its location recorded. `record` writes the end of the journal into the
 * location file, if it has changed.
 */
export function startLocationRecorder({
  disk,
  node,
  journal,
  warn,
  everyMs = updateMs,
}: {
  readonly disk: Disk;
  readonly node: NodeId;
  readonly journal: Pick<Journal, "end">;
  readonly warn: (message: string) => void;
  readonly everyMs?: number;
}): Readonly<Record<"record" | "onSleep" | "onWake" | "stop", () => void>> {
  let recorded = journal.end;
  const record = (): void => {
    const { end } = journal;
    if (end.segment === recorded.segment && end.bytes === recorded.bytes) return;
    try {
      recordLocation(disk, node, end);
      recorded = end;
    } catch (error) {
      if (!(error instanceof OperatorError)) throw error;
      // The journal itself is not affected.
      warn(`n${node} cannot update the location file of its journal: ${error.details.reason}`);
    }
  };
  let isAsleep = false;
  let timer: ReturnType<typeof setInterval> | null = null;
  const stop = (): void => {
    clearInterval(timer ?? undefined);
    timer = null;
  };
  const onWake = (): void => {
    isAsleep = false;
    timer ??= setInterval(() => {
      record();
      // A node that sleeps writes nothing.
      if (isAsleep) stop();
    }, everyMs);
  };
  onWake();
  const onSleep = (): void => {
    isAsleep = true;
  };
  return { record, onSleep, onWake, stop };
}
