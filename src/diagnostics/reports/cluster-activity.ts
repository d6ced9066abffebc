/**
 * Collects the recent activity of a cluster's nodes (see protocol/activity.ts). Each node's clock
 * has a different origin, so this module converts the timestamps in each response to the local
 * clock.
 *
 * The module is deterministic and performs no I/O. It therefore works both with real nodes in the
 * gateway and with simulated nodes in simulator.html.
 */
import {
  addMs,
  distantPast,
  indexBefore,
  type LogIndex,
  type Millis,
  minIndex,
  noIndex,
} from "../../base/ids.ts";
import { type NodeStatus, parseNodeStatus } from "../../client/status/node-status.ts";
import type { ActivityEvent, ActivityRequest, NodeActivity } from "../../protocol/activity.ts";

/**
 * A node's response to an activity request, or its failure to respond. All timestamps use the
 * observer's clock.
 */
export type FeedMessage = {
  readonly at: Millis;
  /** The node's ID, or null if it has never responded. */
  readonly node: number | null;
  readonly address: string;
  readonly activity: NodeActivity | null;
  /** The reason that `activity` is missing, or null on success. */
  readonly error: string | null;
};

/** Returns the node status contained in a message, or null if the node did not respond. */
export const statusOf = ({ activity }: FeedMessage): NodeStatus | null =>
  activity === null ? null : parseNodeStatus(activity.status);

/** Upper bound on the drift between two clocks, in milliseconds per millisecond. */
const driftPerMs = 0.0002;

/** The offset of a node's clock from the observer's clock, with its error bound. */
type ClockOffset = { readonly offsetMs: number; readonly errorMs: number; readonly at: Millis };

/** Polls the activity of one node. */
export class NodeActivityReader {
  /**
   * The start time of the node's process, used to detect restarts. Null before the first response.
   */
  #startedAt: Millis | null = null;
  #after = 0;
  #entriesAfter: LogIndex = noIndex;
  #clock: ClockOffset | null = null;
  #lastEventAt: Millis = distantPast;

  get request(): Omit<ActivityRequest, "id"> {
    return { after: this.#after, entriesAfter: this.#entriesAfter };
  }

  /**
   * Processes a node's response and returns the activity with its timestamps converted to the local
   * clock. Returns null if the node has restarted. The next request then fetches everything since
   * the restart.
   */
  read(
    activity: NodeActivity,
    { sentAt, receivedAt }: { readonly sentAt: Millis; readonly receivedAt: Millis },
  ): NodeActivity | null {
    const isOtherProcess = this.#startedAt !== null && this.#startedAt !== activity.startedAt;
    if (isOtherProcess) {
      this.#after = 0;
      this.#entriesAfter = noIndex;
      this.#clock = null;
    }
    this.#startedAt = activity.startedAt;
    if (isOtherProcess) return null;
    this.#after = activity.next;
    this.#entriesAfter = this.#lastKnownEntry(activity);
    const { offsetMs } = this.#compareClocks(activity.now, sentAt, receivedAt);
    return {
      ...activity,
      startedAt: addMs(activity.startedAt, offsetMs),
      now: addMs(activity.now, offsetMs),
      events: activity.events.map((event) => this.#shift(event, offsetMs)),
    };
  }

  /**
   * Measures the offset of the node's clock from a response, without processing the response's
   * events. Call this method before the first call to `read`.
   */
  readClock(
    { startedAt, now }: NodeActivity,
    { sentAt, receivedAt }: { readonly sentAt: Millis; readonly receivedAt: Millis },
  ): void {
    if (this.#startedAt !== startedAt) this.#clock = null;
    this.#startedAt = startedAt;
    this.#compareClocks(now, sentAt, receivedAt);
  }

  /**
   * Returns the index of the last known log entry. The next request fetches the entries after that
   * index. If the node has truncated its log, the index moves back so that the next request
   * includes the replacement entries.
   */
  #lastKnownEntry({ events, entries }: NodeActivity): LogIndex {
    let last = entries.at(-1)?.index ?? this.#entriesAfter;
    for (const event of events) {
      const truncated = event.kind === "report" ? event.entries : null;
      if (truncated !== null) last = minIndex(last, indexBefore(truncated.from));
    }
    return last;
  }

  /**
   * Updates and returns the estimated clock offset, given that the node read its clock between
   * `sentAt` and `receivedAt`. The measurement with the smallest error is kept.
   */
  #compareClocks(nodeTime: Millis, sentAt: Millis, receivedAt: Millis): ClockOffset {
    const errorMs = (receivedAt - sentAt) / 2;
    const known = this.#clock;
    if (known !== null && known.errorMs + (receivedAt - known.at) * driftPerMs < errorMs)
      return known;
    this.#clock = { offsetMs: sentAt + errorMs - nodeTime, errorMs, at: receivedAt };
    return this.#clock;
  }

  /**
   * Converts an event's timestamp to the observer's clock. Timestamps never decrease, so a refined
   * clock offset cannot reorder events.
   */
  #shift(event: ActivityEvent, offsetMs: number): ActivityEvent {
    const at = addMs(event.at, offsetMs);
    if (at > this.#lastEventAt) this.#lastEventAt = at;
    return { ...event, at: this.#lastEventAt };
  }
}
