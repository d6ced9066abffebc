/** Collects a replica's status and activity report from its components. See also describe.ts. */
import { formatAddress, isWildcard } from "../base/address.ts";
import { distantPast, featureLevel, type NodeId } from "../base/ids.ts";
import type { StateMachine } from "../machine/state-machine.ts";
import type { ActivityRequest, NodeActivity } from "../protocol/activity.ts";
import {
  fullStatus,
  type MachineStatus,
  type StatusFields,
  type StatusValues,
  shortStatus,
} from "../protocol/status.ts";
import { streamBudgets } from "../protocol/stream/streams.ts";
import { recentEntries } from "./activity-recorder.ts";
import type { ReplicaComponents } from "./components.ts";
import {
  describeAddresses,
  describeCounters,
  describeSnapshots,
  describeStartFlags,
  softwareOf,
} from "./describe.ts";
import { describeElectionTimer, describeState } from "./raft-status.ts";

/** The rows that only the short status or the status of a repair has. */
type OtherRow = "isLevelSettled" | "replyBytesMax" | "missing";

/** The rows that both the short and the full status get from the replica. */
type SharedRow =
  "id" | "addresses" | "unheard" | "release" | "supportedLevel" | "level" | "slowdown";

/** Requires a value for every other row, so that the compiler reports a new row here. */
type FullValues = StatusValues<Exclude<keyof StatusFields, keyof MachineStatus | OtherRow>>;

/** A member counts as unheard once two of its link probes are overdue. */
const unheardMs = 2500;

export class StatusReporter<Machine extends StateMachine> {
  readonly #components: ReplicaComponents<Machine>;

  constructor(components: ReplicaComponents<Machine>) {
    this.#components = components;
  }

  /**
   * Returns the node's status as an s-expression, for status requests and SIGUSR1. The same state
   * always produces the same text.
   */
  describe(
    { showsUsers }: { showsUsers: boolean },
    electionTimer?: StatusFields["electionTimer"],
  ): string {
    const { now, state, applier, counters, clientService, persister, journal } = this.#components;
    const { snapshots, settings, definition, facts, backupServer, limitMonitor } = this.#components;
    const { lostCommitCheck, pace, lifeCycle, catchUp, removal } = this.#components;
    const { identityHandshake } = this.#components;
    const { admission, pendingReadCount } = clientService;
    const own = settings.addresses.get(settings.me);
    const isAdvertised = own !== undefined && !isWildcard(own.host) && own.port !== 0;
    const machine: MachineStatus = Object.assign(
      {},
      applier.isLoading ? {} : definition.describeInFull?.(applier.machine),
      this.#components.service?.describe(),
      ...facts.map((fact) => fact.describe()),
    );
    const values: FullValues = {
      ...this.#sharedValues(),
      ...describeState(state),
      secrets: settings.secretIds?.() ?? [],
      cluster: settings.cluster,
      advertised: isAdvertised ? formatAddress(own) : undefined,
      ...describeStartFlags(settings.startFlags),
      applied: applier.applied,
      journal: { position: journal.position, durable: journal.durable },
      ...describeSnapshots(snapshots),
      waiting: {
        writes: admission.writeCount,
        reads: pendingReadCount,
        messages: persister.durabilityGate.waitingCount,
        logWindow: state.role.kind === "leader" ? admission.describeWindow() : undefined,
      },
      ...machine,
      backup: backupServer.describe(now),
      limits: limitMonitor.describe(now, { showsUsers }),
      heldBackClients: showsUsers ? admission.heldBack.describe(now) : [],
      lostCommits: lostCommitCheck.reports,
      slowFollowers: pace.slowFollowers,
      electionTimer,
      counters: describeCounters(counters),
      disk: lifeCycle.has("disk-full") ? "full" : persister.isStalled(now) ? "stalled" : null,
      isCatchingUp: catchUp.isCatchingUp,
      isRemoved: removal.isRemoved,
      unconfirmedBy: identityHandshake.unconfirmed,
      rejectedBy: this.#rejectingPeers(),
      gatewayProblems: settings.gatewayProblems?.() ?? [],
    };
    return fullStatus.format(values);
  }

  /** Returns the short status from which a client learns the members. */
  describeForClients(): string {
    const { applier, settings, levels } = this.#components;
    const nextLevel = featureLevel(applier.level + 1);
    return shortStatus.format({
      ...this.#sharedValues(),
      isLevelSettled:
        nextLevel <= softwareOf(settings).supportedLevel &&
        levels.admitsCommand(nextLevel) === "no",
      // A node gives its clients' streams the same budget as their pending writes (node/budgets.ts).
      replyBytesMax: settings.pendingBytesMax ?? streamBudgets.clientBytesMax,
    });
  }

  #rejectingPeers(): readonly NodeId[] {
    const { rejection, identityHandshake } = this.#components;
    const { rejectedBy } = rejection;
    const peers = identityHandshake.rejectingPeers;
    return rejectedBy === null || peers.includes(rejectedBy) ? peers : [...peers, rejectedBy];
  }

  #sharedValues(): StatusValues<SharedRow> & MachineStatus {
    const { now, settings, transport, applier, snapshots, definition } = this.#components;
    return {
      id: settings.me,
      addresses: describeAddresses(transport.peers.memberAddresses()),
      unheard: this.#components.otherMembers().filter((id) => {
        const heardAt = transport.peers.addresses.lastHeardAt(id) ?? distantPast;
        return now - heardAt > unheardMs;
      }),
      ...softwareOf(settings),
      level: applier.level,
      slowdown: snapshots.backlog.slowdown,
      ...(applier.isLoading ? {} : definition.describe?.(applier.machine)),
    };
  }

  /**
   * Builds the activity report for the web UI. The report contains the events and log entries that
   * are new since the UI's previous request.
   */
  activity({ id, after, entriesAfter }: ActivityRequest, showsUsers: boolean): NodeActivity {
    const { now, state, recorder, clientService, applier, transport } = this.#components;
    const { linkMonitor, definition } = this.#components;
    const { startedAt, sync, commit } = recorder;
    const { queueWait } = clientService.admission;
    recorder.recordCurrentProgress(now, state, applier.applied);
    return {
      id,
      startedAt,
      now,
      status: this.describe({ showsUsers }, describeElectionTimer(state, startedAt)),
      ...recorder.eventsAfter(after),
      links: this.#components.otherMembers().map((from) => {
        const heardAt = transport.peers.addresses.lastHeardAt(from);
        const silentMs = heardAt === null ? null : now - heardAt;
        return { from, silentMs, ...linkMonitor.measurementOf(from) };
      }),
      entries: recentEntries(state, definition, entriesAfter),
      durations: { sync: sync.total, commit: commit.total, queue: queueWait.total },
    };
  }
}
