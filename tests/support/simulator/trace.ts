/**
 * The trace of a run. It keeps the most recent events as s-expressions for failure reports, and a
 * hash of all events for comparing two runs of the same seed. Events are formatted only when they
 * are printed.
 */
import type { Millis, NodeId } from "../../../src/base/ids.ts";
import { formatSexp, list, type SexpList, symbol, tagged } from "../../../src/base/sexpr.ts";
import type { DatagramToSend, ReceivedDatagram } from "../../../src/protocol/datagram.ts";
import { decodeMessage } from "../../../src/protocol/peer-messages.ts";
import { describeMessage } from "./describe-message.ts";

type TraceEvent = { readonly at: Millis; readonly render: () => SexpList };

const keptEventsMax = 60;

export class Trace {
  /** Called for every event as it happens. */
  onLine: ((line: string) => void) | null = null;
  readonly #events: TraceEvent[] = [];
  #hashState = 0x811c9dc5;

  /** A hash of all events so far. Identical runs have the same hash. */
  get hash(): number {
    return this.#hashState >>> 0;
  }

  addToHash(value: number): void {
    this.#hashState =
      Math.imul(this.#hashState ^ (value | 0), 0x01000193) ^ (this.#hashState >>> 15);
  }

  add(at: Millis, render: () => SexpList): void {
    const event = { at, render };
    this.addToHash(at * 1024);
    this.#events.push(event);
    if (this.#events.length > keptEventsMax) this.#events.shift();
    this.onLine?.(formatEvent(event));
  }

  /** Returns the most recent events as text, oldest first. */
  lines(): readonly string[] {
    return this.#events.map(formatEvent);
  }
}

const formatEvent = ({ at, render }: TraceEvent): string =>
  formatSexp(tagged("at", Math.floor(at), render()));

export const receivedToSexp = (me: NodeId, { sender, ...datagram }: ReceivedDatagram): SexpList =>
  tagged("receives", symbol(`n${me}`), datagramToSexp(datagram, sender.node, me));

export const sentToSexp = (me: NodeId, datagram: DatagramToSend): SexpList => {
  const { to, receiver } = datagram;
  return tagged(
    "sends",
    symbol(`n${me}`),
    tagged("to", to.port),
    datagramToSexp(datagram, me, receiver),
  );
};

function datagramToSexp(
  { kind, body }: Pick<DatagramToSend, "kind" | "body">,
  from: NodeId | 0,
  to: NodeId | 0,
): SexpList {
  const message = from !== 0 && to !== 0 ? decodeMessage(kind, body, { from, to }) : null;
  return message === null ? list(symbol(kind), body.length) : describeMessage(message);
}
