/**
 * Connects two ReliableTransfer endpoints with a simulated link that drops, duplicates and reorders
 * datagrams.
 */
import { addMs, type Millis, millis } from "../../../src/base/ids.ts";
import { type Random, seededRandom } from "../../../src/base/random.ts";
import {
  ReliableTransfer,
  type TransferDatagram,
  type TransferMessage,
} from "../../../src/protocol/reliable-transfer.ts";

export type LinkConditions = {
  readonly seed: number;
  /** The probability that a datagram is dropped. This and `duplicate` are percentages. */
  readonly loss: number;
  readonly duplicate: number;
  readonly delayMsMax: number;
};

type Side = "left" | "right";
type InFlight = TransferDatagram<Side> & { readonly from: Side; readonly at: Millis };

export const reliableLink: LinkConditions = { seed: 1, loss: 0, duplicate: 0, delayMsMax: 1 };

const otherSide = (side: Side): Side => (side === "left" ? "right" : "left");

export class Link {
  now: Millis = millis(0);
  readonly endpoints: Record<Side, ReliableTransfer<Side>>;
  readonly delivered: Record<Side, TransferMessage[]> = { left: [], right: [] };
  sent = 0;
  /** Called for every datagram that is sent. */
  onSend: (datagram: TransferDatagram<Side>) => void = () => {};
  readonly #random: Random;
  #inFlight: InFlight[] = [];
  readonly #conditions: LinkConditions;
  readonly #chunkBodyBytes: number;

  constructor(conditions: LinkConditions, chunkBodyBytes = 1158) {
    this.#conditions = conditions;
    this.#chunkBodyBytes = chunkBodyBytes;
    this.#random = seededRandom(conditions.seed);
    this.endpoints = { left: this.#createEndpoint(), right: this.#createEndpoint() };
  }

  /** Simulates a process restart by replacing one side's endpoint with a new one. */
  restart(side: Side): void {
    this.endpoints[side] = this.#createEndpoint();
  }

  /**
   * Runs until no datagram is in flight and no transfer is pending, or until the clock reaches
   * `untilMs`.
   */
  run(untilMs: number): void {
    while (this.now < untilMs) {
      this.#exchange("left");
      this.#exchange("right");
      if (!this.#step()) return;
    }
  }

  /** Advances the clock to the next arrival or deadline. Returns false if nothing is pending. */
  #step(): boolean {
    const { left, right } = this.endpoints;
    const pending = left.pendingTo("right") + right.pendingTo("left");
    if (pending === 0 && this.#inFlight.length === 0) return false;
    let next = Math.min(left.nextDeadline(), right.nextDeadline());
    for (const { at } of this.#inFlight) next = Math.min(next, at);
    this.now = millis(Math.max(this.now, next));
    const arrived = this.#inFlight.filter(({ at }) => at <= this.now);
    this.#inFlight = this.#inFlight.filter(({ at }) => at > this.now);
    for (const datagram of arrived) this.#arrive(datagram);
    return true;
  }

  #exchange(from: Side): void {
    for (const datagram of this.endpoints[from].drainDatagrams(this.now)) {
      this.sent++;
      this.onSend(datagram);
      const copies = this.#occurs(this.#conditions.duplicate) ? 2 : 1;
      for (let copy = 0; copy < copies; copy++) {
        if (this.#occurs(this.#conditions.loss)) continue;
        const at = addMs(this.now, 1 + this.#random.below(this.#conditions.delayMsMax));
        this.#inFlight.push({ ...datagram, from, at });
      }
    }
  }

  #arrive({ from, kind, body }: InFlight): void {
    const endpoint = this.endpoints[otherSide(from)];
    // Overwrite the buffer after delivery, because a real socket reuses its receive buffer.
    const buffer = Buffer.from(body);
    const received = endpoint.receive(from, { kind, body: buffer }, this.now);
    buffer.fill(0xee);
    if (received.kind === "message") this.delivered[otherSide(from)].push(received.message);
  }

  #occurs(percent: number): boolean {
    return this.#random.below(100) < percent;
  }

  #createEndpoint(): ReliableTransfer<Side> {
    return new ReliableTransfer<Side>({
      group: "peer",
      chunkBodyBytes: this.#chunkBodyBytes,
      random: this.#random,
    });
  }
}
