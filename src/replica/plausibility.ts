/**
 * Rejects messages with values that no healthy server could send, such as a term near 2^48 caused
 * by a bit flip. Terms never decrease, so accepting a corrupt term could not be undone. If the
 * cluster reached the maximum term, it could never hold another election.
 *
 * The term, the log index and the cluster time each have a baseline, which is the first value that
 * this server saw. A value may exceed its baseline only by a limited amount. The baselines never
 * change, so a faulty server cannot get around the limits by increasing its values gradually.
 */
import type { NodeId } from "../base/ids.ts";
import type { Message } from "../raft/message.ts";
import type { RaftState } from "../raft/state.ts";

export const plausibleIncrease = {
  /** Back-to-back elections of 50 ms each would take over six years to raise the term this much. */
  term: 2 ** 32,
  /** At 50,000 entries per second, the log would take eleven years to grow this much. */
  index: 2 ** 44,
  /** About 34 years, in milliseconds. */
  clusterTime: 2 ** 40,
} as const;

type Quantity = keyof typeof plausibleIncrease;

export class PlausibilityCheck {
  /**
   * The baselines for the term, the log index and the cluster time. Each is 0 until this server has
   * seen a value for it.
   */
  readonly #firstKnown: Record<Quantity, number> = { term: 0, index: 0, clusterTime: 0 };
  /** Peers from which this server has rejected at least one message. */
  readonly #refused = new Set<NodeId>();
  readonly #onFirstRefusal: (text: string) => void;

  /**
   * `onFirstRefusal` is called with a warning when a peer's message is rejected, at most once per
   * peer.
   */
  constructor(onFirstRefusal: (text: string) => void) {
    this.#onFirstRefusal = onFirstRefusal;
  }

  /** Returns true if the message's values are plausible, so that it can be passed to Raft. */
  accepts(state: RaftState, message: Message): boolean {
    const { log, settings } = state;
    const known = this.#firstKnown;
    // Use the log's last term as the baseline. The current term would be unreliable, because a new
    // server can start an election and raise its own term before it has heard from the cluster.
    known.term ||= log.lastTerm;
    known.index ||= log.lastIndex;
    known.clusterTime ||= log.lastTime;
    const problem = this.#findProblem(state, message);
    if (problem === null) return true;
    const { from, kind } = message;
    if (!this.#refused.has(from))
      this.#onFirstRefusal(`n${settings.me} rejected a message from n${from}, ${kind}: ${problem}`);
    this.#refused.add(from);
    return false;
  }

  #findProblem(state: RaftState, message: Message): string | null {
    const { role, term, log } = state;
    const tooHigh = this.#tooHigh("term", message.term);
    if (tooHigh !== null) return tooHigh;
    switch (message.kind) {
      case "append-request": {
        let latest = 0;
        for (const { time } of message.entries) if (time > latest) latest = time;
        return this.#tooHigh("clusterTime", latest);
      }
      case "heartbeat":
        return this.#tooHigh("clusterTime", message.clusterTime);
      case "snapshot-request":
        return this.#tooHigh("index", message.snapshot.last.index);
      case "append-response": {
        const { answer } = message;
        const isOwn = role.kind === "leader" && message.term === term;
        if (!isOwn || answer.kind === "rejected" || answer.index <= log.lastIndex) return null;
        return `it acknowledges entry ${answer.index}, but the log ends with entry ${log.lastIndex}`;
      }
      case "heartbeat-response":
        if (role.kind !== "leader" || message.term !== term || message.round <= role.round)
          return null;
        return `it answers heartbeat round ${message.round}, but the last one was ${role.round}`;
      default:
        return null;
    }
  }

  #tooHigh(quantity: Quantity, value: number): string | null {
    const known = this.#firstKnown[quantity];
    if (known === 0 || value <= known + plausibleIncrease[quantity]) return null;
    return `${quantityNames[quantity]} ${value} is too far above the known ${known}`;
  }
}

const quantityNames = { term: "term", index: "log index", clusterTime: "cluster time" } as const;
