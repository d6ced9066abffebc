/** The settings of a replica, and the recovered state from which it is created. */
import type { Address } from "../base/address.ts";
import type { Millis, NodeId } from "../base/ids.ts";
import type { Random } from "../base/random.ts";
import type { StateMachine } from "../machine/state-machine.ts";
import type { PackingOptions } from "../raft/log.ts";
import type { step } from "../raft/raft.ts";
import type { RaftTiming } from "../raft/state.ts";
import type { Journal } from "../storage/journal.ts";
import type { RecoveredJournal } from "../storage/open-journal.ts";
import type { AccessSettings } from "./access-gate.ts";
import type { StartFlags } from "./describe.ts";
import type { MachineDefinition } from "./machine-definition.ts";
import type { SnapshotSettings } from "./snapshots/snapshot-file.ts";
import type { ReplicaTransportSettings } from "./transport.ts";

export type ReplicaSettings = ReplicaTransportSettings &
  AccessSettings & {
    readonly timing: RaftTiming;
    readonly preVote: boolean;
    /** Overrides for `defaultSnapshotSettings`. */
    readonly snapshots?: Partial<SnapshotSettings>;
    /**
     * Maximum total size of the writes waiting to be committed. Defaults to
     * `requestLimits.writeBytesMax`.
     */
    readonly pendingBytesMax?: number;
    /**
     * Returns the free disk space that is available for a snapshot and for the log of lagging
     * followers. If omitted, space is assumed to be unlimited.
     */
    readonly spareDiskBytes?: () => number;
    /** If true, bursts of writes wait for this server's watchers (admission/write-pacer.ts). */
    readonly pacesWrites?: boolean | undefined;
    /** If true, the server wakes up less often while it is idle (see idle/idle-policy.ts). */
    readonly idles?: boolean | undefined;
    /**
     * If true, a follower tracks whether it has caught up since it started (see
     * failover/catch-up-monitor.ts).
     */
    readonly checksCatchUp?: boolean | undefined;
    /**
     * Probes whether a process is listening at an address (see `Network`). If omitted, a dead
     * leader is detected only by the election timeout.
     */
    readonly probePort?: ((address: Address) => void) | undefined;
    /** Options for packing old log entries compactly in memory. Only tests override them. */
    readonly packing?: PackingOptions;
    /** The leader that rejected this server before its restart (storage/rejection-mark.ts). */
    readonly rejectedBy?: NodeId | undefined;
    /** Reported in the server's status. */
    readonly startFlags?: StartFlags;
  };

export type ReplicaOptions<Machine extends StateMachine> = {
  readonly settings: ReplicaSettings;
  readonly journal: Journal;
  readonly definition: MachineDefinition<Machine>;
  readonly recovered: RecoveredJournal<Machine>;
  readonly random: Random;
  readonly now: Millis;
  /** Overrides the Raft step function. The simulator passes a wrapper that also records each step. */
  readonly step?: typeof step;
};
