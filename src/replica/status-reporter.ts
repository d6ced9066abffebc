/** Collects a replica's status and activity report from its components. See also describe.ts. */
import { distantPast, featureLevel, type NodeId } from "../base/ids.ts";
import type { Sexp } from "../base/sexpr.ts";
import type { StateMachine } from "../machine/state-machine.ts";
import type { ActivityRequest, NodeActivity } from "../protocol/activity.ts";
import { lostCommitsToSexp } from "../protocol/lost-commits.ts";
import type { ShortStatus } from "../protocol/short-status.ts";
import { streamBudgets } from "../protocol/stream/streams.ts";
import { recentEntries } from "./activity-recorder.ts";
import type { ReplicaComponents } from "./components.ts";
import {
  describeElectionTimer,
  describeForClients,
  describeReplica,
  describeSlowFollowers,
  softwareOf,
} from "./describe.ts";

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
  describe({ showsUsers }: { showsUsers: boolean }, extra: readonly Sexp[] = []): string {
    const { now, state, applier, counters, clientService, persister, journal } = this.#components;
    const { snapshots, settings, definition, facts, backupServer, limitMonitor } = this.#components;
    const { legacyPeers, lostCommitCheck, pace, lifeCycle, catchUp, removal } = this.#components;
    const { identityHandshake } = this.#components;
    const { admission, pendingReadCount } = clientService;
    const waiting = {
      writes: admission.writeCount,
      reads: pendingReadCount,
      messages: persister.durabilityGate.waitingCount,
    };
    return describeReplica({
      short: this.#shortStatus(),
      state,
      applier,
      journal,
      counters,
      waiting,
      logWindow: state.role.kind === "leader" ? admission.describeWindow() : [],
      snapshots,
      machine: this.#describeMachine(),
      cluster: settings.cluster,
      advertised: settings.addresses.get(settings.me) ?? null,
      service: [
        ...(applier.isLoading ? [] : (definition.describeInFull?.(applier.machine) ?? [])),
        ...(this.#components.service?.describe() ?? []),
        ...facts.flatMap((fact) => fact.describe()),
        ...backupServer.describe(now),
        ...limitMonitor.describe(now, { showsUsers }),
        ...(showsUsers ? legacyPeers.describe(now) : []),
        ...(showsUsers ? admission.heldBack.describe(now) : []),
        ...lostCommitsToSexp(lostCommitCheck.reports),
        ...describeSlowFollowers(pace.slowFollowers),
        ...extra,
      ],
      disk: lifeCycle.has("disk-full") ? "full" : persister.isStalled(now) ? "stalled" : null,
      isCatchingUp: catchUp.isCatchingUp,
      isRemoved: removal.isRemoved,
      unconfirmed: identityHandshake.unconfirmed,
      rejecting: this.#rejectingPeers(),
      startFlags: settings.startFlags,
      secrets: settings.secretIds?.() ?? [],
      gatewayProblems: settings.gatewayProblems?.() ?? [],
    });
  }

  /**
   * Returns the status of a replica that has always been alone, or null for any other replica. Until
   * the replica has applied its log, its status does not show how its store began.
   */
  describeIfAlone(): string | null {
    const { state, applier, isFounderAlone } = this.#components;
    const hasApplied =
      state.role.kind === "leader" && applier.applied >= state.role.firstIndexOfTerm;
    return isFounderAlone && hasApplied ? this.describe({ showsUsers: true }) : null;
  }

  /** Returns the short status from which a client learns the members. */
  describeForClients(): string {
    const status = this.#shortStatus();
    const nextLevel = featureLevel(status.level + 1);
    const isLevelSettled =
      nextLevel <= status.supportedLevel &&
      this.#components.levels.admitsCommand(nextLevel) === "no";
    return describeForClients({ ...status, isLevelSettled }, this.#describeMachine());
  }

  #rejectingPeers(): readonly NodeId[] {
    const { rejection, identityHandshake } = this.#components;
    const { rejectedBy } = rejection;
    const peers = identityHandshake.rejectingPeers;
    return rejectedBy === null || peers.includes(rejectedBy) ? peers : [...peers, rejectedBy];
  }

  #describeMachine(): readonly Sexp[] {
    const { applier, definition } = this.#components;
    const { isLoading, machine } = applier;
    return isLoading ? [] : (definition.describe?.(machine) ?? []);
  }

  #shortStatus(): ShortStatus {
    const { now, settings, transport, applier, snapshots } = this.#components;
    return {
      id: settings.me,
      addresses: transport.peers.memberAddresses(),
      unheard: this.#components.otherMembers().filter((id) => {
        const heardAt = transport.peers.addresses.lastHeardAt(id) ?? distantPast;
        return now - heardAt > unheardMs;
      }),
      ...softwareOf(settings),
      level: applier.level,
      slowdown: snapshots.backlog.slowdown,
      // A node gives its clients' streams the same budget as their pending writes (node/budgets.ts).
      replyBytesMax: settings.pendingBytesMax ?? streamBudgets.clientBytesMax,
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
