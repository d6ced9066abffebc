/** A simulated client: the real ClientCore on the simulated network. */

import type { Address } from "../base/address.ts";
import {
  addMs,
  distantPast,
  type Millis,
  type NodeId,
  noDeadline,
  type Revision,
} from "../base/ids.ts";
import { datagramBytesDefault } from "../base/network.ts";
import { type Random, seededRandom } from "../base/random.ts";
import { ClientCore } from "../client/client-core.ts";
import type {
  CompletedRequest,
  ReadConsistency,
  RequestHandle,
  RequestId,
  RequestResult,
} from "../client/request.ts";
import {
  type Watch,
  type WatchEnded,
  type WatchOptions,
  watchWindowBytes,
} from "../client/watches/watch.ts";
import type { Watches } from "../client/watches/watches.ts";
import type { DatagramToSend, ReceivedDatagram } from "../protocol/datagram.ts";
import type { RoleKeys } from "../protocol/encryption.ts";
import { SecureChannels } from "../protocol/secure-channels.ts";
import type { StreamTo } from "../protocol/stream/status.ts";
import type { KeyVersion, Operation, StoreLimits } from "../store/operations/command.ts";
import type { SimClock } from "./clock.ts";
import { type SimNetwork, simStreams } from "./network.ts";

export type SimClientOptions = {
  readonly clock: SimClock;
  readonly network: SimNetwork;
  readonly random: Random;
  readonly address: Address;
  readonly nodes: readonly { readonly id: NodeId; readonly address: Address }[];
  readonly cluster: number;
  readonly keys: RoleKeys;
  readonly datagramBytesMax: number;
  readonly storeLimits: StoreLimits;
  /** Like a client of a release without streams. */
  readonly isOld?: boolean;
};

type SimSocket = {
  readonly send: (datagrams: readonly DatagramToSend[]) => void;
  readonly streamTo: StreamTo;
  readonly probePort: (to: Address) => void;
  readonly close: () => void;
};

export function openSocket(
  options: Pick<SimClientOptions, "clock" | "network" | "keys" | "isOld"> & {
    readonly datagramBytesMax?: number;
  },
  address: Address,
  onDatagram: (datagram: ReceivedDatagram) => void,
  hints?: Record<"onRefused" | "onChannelLost", (address: Address) => void>,
): SimSocket {
  const { clock, network, keys, datagramBytesMax = datagramBytesDefault.network } = options;
  const channels = new SecureChannels({
    me: { cluster: 0, node: 0, incarnation: address.port },
    keys,
    random: seededRandom(address.port * 2 ** 32 + Math.floor(clock.now())),
    transmit: (datagrams) => socket.send(datagrams),
    onChannelLost: (to) => hints?.onChannelLost(to),
    ...(options.isOld === true ? {} : simStreams(datagramBytesMax)),
  });
  let alarmAt = noDeadline;
  let cancelAlarm = (): void => {};
  const setAlarm = (): void => {
    if (channels.nextDeadline >= alarmAt) return;
    cancelAlarm();
    alarmAt = channels.nextDeadline;
    cancelAlarm = clock.scheduleAt(alarmAt, () => {
      alarmAt = noDeadline;
      send([]);
    });
  };
  const send: SimSocket["send"] = (datagrams) => {
    channels.send(clock.now(), datagrams);
    setAlarm();
  };
  const receive = (from: Address, bytes: Uint8Array): void => {
    const datagrams = channels.receive(clock.now(), from, bytes);
    setAlarm();
    for (const datagram of datagrams) onDatagram(datagram);
  };
  const socket = network.open(address, receive, hints?.onRefused);
  const close = (): void => {
    cancelAlarm();
    alarmAt = distantPast;
    socket.close();
  };
  return { send, streamTo: channels.streamTo, probePort: (to) => socket.probePort?.(to), close };
}

/** A request with its operation, times and result, for checkers. */
export type SimRequest = {
  readonly operation: Operation;
  readonly startedAt: Millis;
  readonly onResult: (result: RequestResult) => void;
  completedAt: Millis | null;
  result: RequestResult | null;
};

export type SimRequestOptions = {
  readonly consistency?: ReadConsistency;
  readonly ageMsMax?: number | undefined;
  readonly timeoutMs?: number;
  /** Id of an earlier attempt whose outcome is unknown. */
  readonly retryOf?: RequestId | null;
  readonly onBehalfOf?: string | undefined;
  /** For an invalid operation, it is called before `submit` returns. */
  readonly onResult?: SimRequest["onResult"];
};

export type SimWatchConsumer = {
  /** Delay until the application reads events that have arrived. Default: it reads them at once. */
  readonly readDelayMs?: number;
  /** Called with all events since the last call, up to the revision before `next`. */
  readonly onEvents: (events: readonly KeyVersion[], next: Revision) => void;
  readonly onEnded: (ended: WatchEnded) => void;
};

export type SimWatch = { readonly close: () => void };

export class SimClient {
  readonly address: Address;
  readonly #clock: SimClock;
  readonly #core: ClientCore;
  readonly #socket: SimSocket;
  readonly #pending = new Map<RequestHandle, SimRequest>();
  readonly #consumers = new Map<Watch, SimWatchConsumer & { isReadScheduled: boolean }>();
  #cancelAlarm: () => void = () => {};
  #isClosed = false;

  constructor(options: SimClientOptions) {
    const { clock, address, storeLimits } = options;
    this.#clock = clock;
    this.address = address;
    const { sessionWindow, sessionIdleMs } = storeLimits;
    // The clocks of servers may run at twice the rate.
    const session = { sessionWindow, sessionIdleMsMax: sessionIdleMs / 4 };
    const streamTo: StreamTo = (to, receiver) => this.#socket.streamTo(to, receiver);
    const isOld = options.isOld === true;
    const probePort = isOld ? undefined : (to: Address) => this.#socket.probePort(to);
    this.#core = new ClientCore({ ...options, ...session, streamTo, probePort }, clock.now());
    const onDatagram = (datagram: ReceivedDatagram): void => {
      if (this.#isClosed || (isOld && datagram.kind === "stop-notice")) return;
      this.#core.receive(datagram, clock.now());
      this.#flush();
    };
    this.#socket = openSocket(options, address, onDatagram, {
      onRefused: (to) => {
        this.#core.onConnectionRefused(to, clock.now());
        this.#flushSoon();
      },
      onChannelLost: (to) => {
        if (isOld) return;
        this.#core.onChannelLost(to);
        this.#flushSoon();
      },
    });
  }

  /** Submits a request. `result` is set when the outcome is known, at the latest at the deadline. */
  submit(operation: Operation, options: SimRequestOptions = {}): SimRequest {
    const { consistency = "linearizable", timeoutMs = 10_000, retryOf = null, ageMsMax } = options;
    const { onResult = () => {}, onBehalfOf } = options;
    const startedAt = this.#clock.now();
    const request = { operation, startedAt, onResult, completedAt: null, result: null };
    const deadline = addMs(startedAt, timeoutMs);
    const handle = this.#core.submit(
      { operation, consistency, deadline, retryOf, ageMsMax, onBehalfOf },
      startedAt,
    );
    this.#pending.set(handle, request);
    this.#flush();
    return request;
  }

  /** The callbacks are never called before this returns, or after `close`. */
  watch(options: WatchOptions, consumer: SimWatchConsumer): SimWatch {
    const { watches } = this.#core;
    const watch = watches.add(options, this.#clock.now());
    this.#consumers.set(watch, { ...consumer, isReadScheduled: false });
    this.#flushSoon();
    const close = (): void => {
      this.#consumers.delete(watch);
      watches.remove(watch);
      this.#flushSoon();
    };
    return { close };
  }

  get levelMax(): number {
    return this.#core.levelMax;
  }

  get watchCounters(): Watches["counters"] {
    return this.#core.watches.counters;
  }

  nodes(): readonly Address[] {
    return this.#core.report(this.#clock.now()).map(({ address }) => address);
  }

  /**
   * Ends the process: pending requests are completed with the outcome known so far. The client
   * cannot be used afterwards.
   */
  close(): void {
    this.#isClosed = true;
    this.#consumers.clear();
    this.#core.timeOutAll(this.#clock.now());
    this.#complete(this.#core.drainOutput().completed);
    this.#cancelAlarm();
    this.#socket.close();
  }

  /** So the watches that begin in one event share a subscription, as those of a real client do. */
  #flushSoon(): void {
    if (!this.#isClosed) this.#wakeAt(this.#clock.now());
  }

  #wakeAt(time: Millis): void {
    this.#cancelAlarm();
    this.#cancelAlarm = this.#clock.scheduleAt(time, () => {
      this.#core.tick(this.#clock.now());
      this.#flush();
    });
  }

  #flush(): void {
    const { datagrams, completed, wakeAt } = this.#core.drainOutput();
    this.#socket.send(datagrams);
    this.#wakeAt(wakeAt);
    // Must come last: a callback may submit the next request.
    this.#complete(completed);
    for (const watch of this.#core.watches.drainUpdated()) this.#onWatchUpdate(watch);
  }

  #onWatchUpdate(watch: Watch): void {
    const consumer = this.#consumers.get(watch);
    if (consumer === undefined) return;
    const { readDelayMs = 0 } = consumer;
    if (readDelayMs === 0 || watch.ended !== null) return this.#read(watch);
    if (consumer.isReadScheduled) return;
    consumer.isReadScheduled = true;
    this.#clock.after(readDelayMs, () => {
      consumer.isReadScheduled = false;
      this.#read(watch);
    });
  }

  #read(watch: Watch): void {
    const hadLittleRoom = watch.room < watchWindowBytes / 2;
    const events = this.#core.watches.drainEvents(watch, this.#clock.now());
    if (hadLittleRoom) this.#flushSoon();
    this.#consumers.get(watch)?.onEvents(events, watch.next);
    const consumer = this.#consumers.get(watch);
    if (watch.ended === null || consumer === undefined) return;
    this.#consumers.delete(watch);
    consumer.onEnded(watch.ended);
  }

  #complete(completed: readonly CompletedRequest[]): void {
    for (const { handle, result } of completed) {
      const request = this.#pending.get(handle);
      if (request === undefined) continue;
      request.result = result;
      request.completedAt = this.#clock.now();
      this.#pending.delete(handle);
      request.onResult(result);
    }
  }
}
