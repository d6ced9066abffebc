/**
 * Tells a distant node from a silent one. The first request to a node takes three round trips,
 * because it begins with a handshake, and connecting to a gateway takes up to four more. A timeout
 * that is short enough to report a dead node quickly must therefore apply to each round trip.
 */
import { addMs, distantPast, type Millis, millis } from "../base/ids.ts";
import type { Network } from "../base/network.ts";
import { WebSocketNetwork } from "../platform/websocket-network.ts";
import type { ClientMachine } from "./client.ts";

/** The round trips for connecting to a gateway (TCP, TLS, WebSocket), and for a whole request. */
export const roundTrips = { gateway: 4, request: 8 } as const;

/**
 * The most time that an additional round trip adds to a timeout. A caller that passes a long
 * timeout has already allowed for a slow link.
 */
const roundTripMsMax = 500;

/** Returns the total time for `count` round trips, if one reply may take `timeoutMs`. */
export const timeoutFor = (count: number, timeoutMs: number): number =>
  timeoutMs + (count - 1) * Math.min(timeoutMs, roundTripMsMax);

/** Observes the socket of a client that talks to only one node. */
export class LinkActivity {
  /** The machine on which to open the client. */
  readonly machine: ClientMachine;
  #socket: Network | null = null;
  #heardAt: Millis = distantPast;

  constructor(machine: ClientMachine) {
    const openSocket: ClientMachine["openSocket"] = async (listen, events) => {
      const onDatagram: typeof events.onDatagram = (from, bytes) => {
        this.#heardAt = machine.clock.now();
        events.onDatagram(from, bytes);
      };
      this.#socket = await machine.openSocket(listen, { ...events, onDatagram });
      return this.#socket;
    };
    this.machine = { ...machine, openSocket };
  }

  /**
   * Calls `onSilence` once nothing has arrived for `ms`. Datagrams count only while `isProgress`
   * returns true. They are not authenticated, so the caller also needs a fixed deadline. Returns a
   * function that cancels the call.
   */
  afterSilence(
    ms: number,
    {
      onSilence,
      isProgress,
    }: { readonly onSilence: () => void; readonly isProgress: () => boolean },
  ): () => void {
    const { clock } = this.machine;
    let isCanceled = false;
    const check = (): void => {
      if (isCanceled) return;
      const silentAt = addMs(this.#activeAt(clock.now()), ms);
      if (silentAt <= clock.now() || !isProgress()) onSilence();
      else cancelTimer = checkAt(silentAt);
    };
    // The check is deferred so that a process that was frozen reads its socket first.
    const checkAt = (time: Millis) => clock.scheduleAt(time, () => clock.defer(check));
    let cancelTimer = checkAt(addMs(clock.now(), ms));
    return () => {
      isCanceled = true;
      cancelTimer();
    };
  }

  /** A node behind a gateway cannot respond before the connection to the gateway has opened. */
  #activeAt(now: Millis): Millis {
    if (!(this.#socket instanceof WebSocketNetwork)) return this.#heardAt;
    return millis(Math.max(this.#heardAt, this.#socket.firstOpenedAt ?? now));
  }
}
