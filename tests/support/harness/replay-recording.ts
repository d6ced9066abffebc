import { readFileSync } from "node:fs";
import { join } from "node:path";
import { nodeId } from "../../../src/base/ids.ts";
import type { Steps } from "../../../src/base/steps.ts";
import { latestLevel } from "../../../src/machine/feature-level.ts";
import { FileDisk } from "../../../src/platform/disk.ts";
import { replayOptions } from "../../../src/replica/applier.ts";
import type { MachineDefinition } from "../../../src/replica/machine-definition.ts";
import { openJournalInSteps, type RecoveredJournal } from "../../../src/storage/open-journal.ts";
import type { StoreMachine } from "../../../src/store/machine.ts";
import type { Recording } from "./application-data.ts";
import { unpackFolder } from "./compressed-folder.ts";
import { temporaryFolder } from "./real-cluster.ts";

/** Loads the snapshot of a recorded cluster's first node, and replays its log. */
export function* replayRecording(
  recording: Recording,
  { create, restore }: MachineDefinition<StoreMachine>,
): Steps<RecoveredJournal<StoreMachine>> {
  const folder = temporaryFolder();
  unpackFolder({ from: join(recording.folder, "cluster"), to: folder });
  const { cluster } = JSON.parse(readFileSync(join(folder, "cluster.json"), "utf8"));
  const [node, disk] = [nodeId(1), new FileDisk(folder, () => {})];
  try {
    const { recovered } = yield* openJournalInSteps({
      disk,
      node,
      cluster: Number.parseInt(cluster, 16),
      create: { incarnation: 1, configuration: { voters: [node], outgoing: [], learners: [] } },
      restore,
      // The limit is so small that the entries are applied both during and after the scan.
      replay: replayOptions(create, { logBytesMax: 1000, supportedLevel: latestLevel }),
    });
    return recovered;
  } finally {
    disk.close();
  }
}
