/**
 * Collects the recent activity of the nodes of a cluster (protocol/activity.ts). The clocks of nodes have different origins, so
 * the times in each response are converted to the clock of the observer. Deterministic and without I/O: the gateway asks
 * real nodes, simulator.html simulated ones.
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
import type { ActivityEvent, ActivityRequest, NodeActivity } from "../../protocol/activity.ts";
import { type NodeStatus, parseNodeStatus } from "./node-status.ts";

/** A node's response, or its failure to respond. All times are by the observer's clock. */
export type FeedMessage = {
  readonly at: Millis;
  /** null: the node has never answered. */
  readonly node: number | null;
  readonly address: string;
  readonly activity: NodeActivity | null;
  /** Why there is no activity; null on success. */
  readonly error: string | null;
};

/** Returns null if the node has not answered. */
export const statusOf = ({ activity }: FeedMessage): NodeStatus | null =>
  activity === null ? null : parseNodeStatus(activity.status);

/** Clocks differ in speed by less than this. */
const driftPerMs = 0.0002;

/** The offset of a node's clock from the observer's clock, with its error bound. */
type ClockOffset = { readonly offsetMs: number; readonly errorMs: number; readonly at: Millis };

/** Polls the activity of one node. */
export class NodeActivityReader {
  /** null before the first response. */
  #startedAt: Millis | null = null;
  #after = 0;
  #entriesAfter: LogIndex = noIndex;
  #clock: ClockOffset | null = null;
  #lastEventAt: Millis = distantPast;

  get request(): Omit<ActivityRequest, "id"> {
    return { after: this.#after, entriesAfter: this.#entriesAfter };
  }

  /**
   * Returns the activity with the times of the observer; null if the node has restarted. The next request then returns
   * everything since the start.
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

  /** Only compares the clocks. Call it before the first `read`. */
  readClock(
    { startedAt, now }: NodeActivity,
    { sentAt, receivedAt }: { readonly sentAt: Millis; readonly receivedAt: Millis },
  ): void {
    if (this.#startedAt !== startedAt) this.#clock = null;
    this.#startedAt = startedAt;
    this.#compareClocks(now, sentAt, receivedAt);
  }

  /** After a truncation, the replaced entries are requested again. */
  #lastKnownEntry({ events, entries }: NodeActivity): LogIndex {
    let last = entries.at(-1)?.index ?? this.#entriesAfter;
    for (const event of events) {
      const truncated = event.kind === "report" ? event.entries : null;
      if (truncated !== null) last = minIndex(last, indexBefore(truncated.from));
    }
    return last;
  }

  /** The node read its clock between `sentAt` and `receivedAt`. The most exact comparison counts. */
  #compareClocks(nodeTime: Millis, sentAt: Millis, receivedAt: Millis): ClockOffset {
    const errorMs = (receivedAt - sentAt) / 2;
    const known = this.#clock;
    if (known !== null && known.errorMs + (receivedAt - known.at) * driftPerMs < errorMs)
      return known;
    this.#clock = { offsetMs: sentAt + errorMs - nodeTime, errorMs, at: receivedAt };
    return this.#clock;
  }

  /** A more exact comparison must not change the order of the events. */
  #shift(event: ActivityEvent, offsetMs: number): ActivityEvent {
    const at = addMs(event.at, offsetMs);
    if (at > this.#lastEventAt) this.#lastEventAt = at;
    return { ...event, at: this.#lastEventAt };
  }
}
