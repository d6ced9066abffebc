/**
 * Opens a node's journal. If the journal is damaged, first fetches the lost entries from other
 * nodes (docs/internals/file-format.md, "Repair").
 */

import type { OperatorError } from "../base/error.ts";
import type { StateMachine } from "../machine/state-machine.ts";
import { interruptibleBy } from "../platform/interruptible.ts";
import { systemClock } from "../platform/system.ts";
import type { StreamTo } from "../protocol/stream/status.ts";
import { formatDamage, formatMissingEntries } from "../replica/describe.ts";
import type { MachineDefinition } from "../replica/machine-definition.ts";
import { RepairingReplica } from "../replica/repair/repairing-replica.ts";
import { withOpenErrors } from "../storage/errors.ts";
import { installRepairedJournal, type RepairedJournal } from "../storage/install-repaired.ts";
import {
  type JournalOpenOptions,
  type OpenedJournal,
  openJournalInSteps,
} from "../storage/open-journal.ts";
import { openOrSalvageInSteps, type SalvagedJournal } from "../storage/salvage.ts";
import { StartCanceled } from "./life-cycle.ts";
import type { Logger } from "./logger.ts";
import { runReplay, type StandInOptions, serveStandIn } from "./replay-runner.ts";

export type RepairOptions<Machine extends StateMachine = StateMachine> = StandInOptions & {
  readonly definition: MachineDefinition<Machine>;
  readonly journal: JournalOpenOptions<Machine>;
  /**
   * Called when a repair begins. `describe` returns the repair's current state, which the node
   * prints on SIGUSR1.
   */
  readonly onRepairStarted: (describe: () => string) => void;
};

/**
 * Opens the journal, repairing it first if necessary. Throws `StartCanceled` if the node is stopped
 * before the journal is open. A repair that is stopped before it completes leaves the journal
 * unchanged.
 */
export async function openOrRepair<Machine extends StateMachine>(
  options: RepairOptions<Machine>,
): Promise<OpenedJournal<Machine>> {
  const opened = await runReplay(openOrSalvageInSteps(options.journal), options);
  if (opened.kind === "opened") return opened;
  const { salvage, error } = opened;
  options.journal.checkMembership?.({ current: salvage.state.configuration, isInitial: false });
  logDamage(salvage, options.log);
  const outcome = await runRepair(options, { salvage, openError: error });
  const { disk } = options;
  const damagedFiles = withOpenErrors(disk, () =>
    installRepairedJournal(disk, outcome.replacement),
  );
  options.log.warn(
    `${outcome.summary}; the damaged files were renamed to ${damagedFiles.join(", ")}`,
  );
  return runReplay(openJournalInSteps(options.journal), options);
}

type RepairOutcome = { readonly replacement: RepairedJournal; readonly summary: string };

async function runRepair(
  options: RepairOptions,
  damaged: { readonly salvage: SalvagedJournal; readonly openError: OperatorError },
): Promise<RepairOutcome> {
  const { transport, stopRequested } = options;
  const { cluster, incarnation } = damaged.salvage.identity;
  const finished = Promise.withResolvers<RepairOutcome>();
  const streamTo: StreamTo = (to, receiver) => socket.streamTo(to, receiver);
  const repairing = new RepairingReplica({
    ...damaged,
    definition: options.definition,
    settings: { ...transport, cluster, incarnation, streamTo },
    now: systemClock.now(),
  });
  options.onRepairStarted(() => repairing.describe());
  const replica: Pick<RepairingReplica, "handle"> = {
    handle: (now, inputs) => {
      const effects = repairing.handle(now, inputs);
      const { repairedJournal } = repairing;
      if (repairedJournal !== null)
        finished.resolve({ replacement: repairedJournal, summary: repairing.summary() });
      return effects;
    },
  };
  const { socket, close } = await serveStandIn(options, damaged.salvage.identity, {
    replica,
    onDropped: (reason) => repairing.counters.add(`dropped-${reason}`),
    onStopped: (error) => finished.reject(error),
  });
  try {
    const outcome = await interruptibleBy(stopRequested)(finished.promise);
    if (typeof outcome === "string") throw new StartCanceled();
    return outcome;
  } finally {
    close();
  }
}

function logDamage(salvage: SalvagedJournal, log: Logger): void {
  const { node } = salvage.identity;
  const { missingCount } = salvage.log;
  const loss =
    missingCount === 0
      ? "no log entry is lost"
      : `cannot read ${formatMissingEntries(salvage.log)}`;
  log.warn(
    `n${node} has a damaged journal (${formatDamage(salvage)}): ${loss}; ` +
      "it is fetching the data from the other nodes and will not vote until the journal is repaired",
  );
}
