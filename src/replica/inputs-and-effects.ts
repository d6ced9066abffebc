/** The inputs that a replica receives in a turn, and the I/O that it returns. */
import type { Address } from "../base/address.ts";
import type { OperatorError } from "../base/error.ts";
import { type LogIndex, type Millis, type NodeId, noDeadline } from "../base/ids.ts";
import type { NodeEvent } from "../base/node-event.ts";
import type { DatagramToSend, ReceivedDatagram } from "../protocol/datagram.ts";
import type { DiskEffect, DiskError, ReadCompleted, SyncCompleted } from "../storage/disk.ts";
import type { DiskSpaceChanged } from "../storage/disk-queue.ts";

/**
 * An input to `Replica.handle`. Inputs and effects are plain data, so the simulator and the real
 * platform can share these types.
 */
export type ReplicaInput =
  | { readonly kind: "datagram"; readonly datagram: ReceivedDatagram }
  /** An fsync has completed. */
  | SyncCompleted
  | ReadCompleted
  | DiskSpaceChanged
  | { readonly kind: "disk-failed"; readonly error: DiskError }
  /** Wakes the replica because a deadline has passed, or just to report the current time. */
  | { readonly kind: "tick" }
  /**
   * The driver runs this turn while it is still reading a flood of datagrams. It cannot report
   * completed fsyncs until it has read them all, so the turn should be short.
   */
  | { readonly kind: "flooded" }
  /**
   * Transfers leadership to `target`, or to the responsive voter with the longest log if `target`
   * is null.
   */
  | { readonly kind: "transfer-leadership"; readonly target: NodeId | null }
  /**
   * A probe sent with `probePort` was refused, which means that no process is listening at the
   * address.
   */
  | { readonly kind: "port-refused"; readonly address: Address }
  /**
   * Asks the server to take a snapshot before shutting down, which speeds up the next start. This
   * input is sent only if `snapshots.hasWorkBeforeStop` is true. The server keeps serving requests
   * until `snapshots.isReadyToStop` becomes true.
   */
  | { readonly kind: "snapshot-before-stop" }
  /**
   * Asks for a snapshot that covers `index`, to replace a lost file. It has to be repeated until that
   * entry has been applied.
   */
  | { readonly kind: "snapshot-needed"; readonly index: LogIndex }
  /**
   * Starts a graceful shutdown. A leader keeps trying to transfer its leadership until
   * `hasHandedOver` becomes true.
   */
  | { readonly kind: "hand-over" }
  /**
   * Raises the feature level to the highest level that this server supports. This input has no
   * effect unless the server is the only member, is the leader, and has applied the entries from
   * earlier terms.
   */
  | { readonly kind: "raise-level" }
  /**
   * The last step before the process stops. The replica notifies its clients, ignores further
   * datagrams, completes its disk writes and writes the journal's trailer.
   */
  | { readonly kind: "prepare-stop" };

/**
 * The I/O that the caller must perform after a replica turn: first send the datagrams, then run the
 * disk operations in order. The datagrams never depend on the disk operations of the same turn.
 * Messages that must wait for an fsync are returned by a later turn.
 */
export type ReplicaEffects = {
  readonly datagrams: readonly DatagramToSend[];
  readonly disk: readonly DiskEffect[];
  /** Events to report to the operator. */
  readonly events: readonly NodeEvent[];
  /** The time at which to call `handle` again, unless an input arrives first. */
  readonly wakeAt: Millis;
  /** True if the turn has left work for the next one, which should not wait for a timer. */
  readonly hasWork?: boolean;
  /**
   * The fatal error if the server has failed, and null otherwise. A failed server accepts no more
   * input.
   */
  readonly stop: OperatorError | null;
};

/**
 * Returns the effects for a failed server. They consist only of the error and the server's final
 * events.
 */
export const stopEffects = (
  failure: OperatorError,
  events: readonly NodeEvent[],
): ReplicaEffects => ({
  datagrams: [],
  disk: [],
  events,
  wakeAt: noDeadline,
  stop: failure,
});
