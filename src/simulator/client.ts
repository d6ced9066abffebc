/** A simulated client, which runs the real ClientCore on the simulated network. */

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
import type { CompletedCall } from "../client/call.ts";
import { ClientCore } from "../client/client-core.ts";
import type {
  NodeResponse,
  ReadConsistency,
  RequestHandle,
  RequestId,
  RequestResult,
} from "../client/request.ts";
import type { KnownStore } from "../client/stores/known-store.ts";
import {
  type Watch,
  type WatchEnded,
  type WatchOptions,
  watchWindowBytes,
} from "../client/watches/watch.ts";
import type { Watches } from "../client/watches/watches.ts";
import type { WindowHost } from "../client/window/call-window.ts";
import type { KeyVersion, Operation, StoreLimits } from "../operations/command.ts";
import type { DatagramToSend, ReceivedDatagram } from "../protocol/datagram.ts";
import type { RoleKeys } from "../protocol/encryption.ts";
import { SecureChannels } from "../protocol/secure-channels.ts";
import type { StreamTo } from "../protocol/stream/status.ts";
import type { SimClock } from "./clock.ts";
import { type SimNetwork, simStreams } from "./network.ts";

export type SimClientOptions = {
  readonly clock: SimClock;
  readonly network: SimNetwork;
  readonly random: Random;
  readonly address: Address;
  readonly nodes: readonly { readonly id: NodeId | null; readonly address: Address }[];
  readonly cluster: number;
  readonly keys: RoleKeys;
  readonly datagramBytesMax: number;
  readonly storeLimits: StoreLimits;
  readonly mayFollow?: (cluster: number) => boolean;
};

type SimSocket = {
  readonly send: (datagrams: readonly DatagramToSend[]) => void;
  readonly streamTo: StreamTo;
  readonly probePort: (to: Address) => void;
  readonly close: () => void;
};

export function openSocket(
  options: Pick<SimClientOptions, "clock" | "network" | "keys"> & {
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
    ...simStreams(network, datagramBytesMax),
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

/** A record of a request's operation, timing and result, for the simulator's checkers. */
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
  /** The request ID of an earlier attempt whose outcome is unknown. */
  readonly retryOf?: RequestId | null;
  readonly onBehalfOf?: string | undefined;
  readonly takesToken?: boolean;
  /**
   * Called with the request's result. If the operation is invalid, this happens before `submit`
   * returns.
   */
  readonly onResult?: SimRequest["onResult"];
};

export type SimWatchConsumer = {
  /** How long the simulated application waits before it reads new events. Default: 0. */
  readonly readDelayMs?: number;
  /** Called with all events since the previous call, up to but not including revision `next`. */
  readonly onEvents: (events: readonly KeyVersion[], next: Revision) => void;
  readonly onEnded: (ended: WatchEnded) => void;
};

export type SimWatch = { readonly close: () => void };

export class SimClient {
  readonly address: Address;
  readonly #clock: SimClock;
  readonly #core: ClientCore;
  readonly #socket: SimSocket;
  readonly #pending = new Map<RequestHandle, Omit<SimRequest, "operation" | "startedAt">>();
  readonly #consumers = new Map<Watch, SimWatchConsumer & { isReadScheduled: boolean }>();
  #cancelAlarm: () => void = () => {};
  readonly #deliveryListeners = new Set<() => void>();
  #hasWindow = false;
  #isClosed = false;

  constructor(options: SimClientOptions) {
    const { clock, address, storeLimits } = options;
    this.#clock = clock;
    this.address = address;
    const { sessionWindow, sessionIdleMs } = storeLimits;
    // The client assumes that sessions expire after a quarter of the real idle timeout. This safety
    // margin is needed because simulated server clocks may run twice as fast as the client's.
    const session = { sessionWindow, sessionIdleMsMax: sessionIdleMs / 4 };
    const streamTo: StreamTo = (to, receiver) => this.#socket.streamTo(to, receiver);
    const probePort = (to: Address) => this.#socket.probePort(to);
    this.#core = new ClientCore({ ...options, ...session, streamTo, probePort }, clock.now());
    const onDatagram = (datagram: ReceivedDatagram): void => {
      if (this.#isClosed) return;
      this.#core.receive(datagram, clock.now());
      this.#flush();
    };
    this.#socket = openSocket(options, address, onDatagram, {
      onRefused: (to) => {
        this.#core.onConnectionRefused(to, clock.now());
        this.#flushSoon();
      },
      onChannelLost: (to) => {
        this.#core.onChannelLost(to);
        this.#flushSoon();
      },
    });
  }

  /**
   * Submits a request. Its `result` is set once the outcome is known, or at the deadline at the
   * latest.
   */
  submit(operation: Operation, options: SimRequestOptions = {}): SimRequest {
    const { consistency = "linearizable", timeoutMs = 10_000, retryOf = null, ageMsMax } = options;
    const { onResult = () => {}, onBehalfOf, takesToken } = options;
    const startedAt = this.#clock.now();
    const request = { operation, startedAt, onResult, completedAt: null, result: null };
    const deadline = addMs(startedAt, timeoutMs);
    const handle = this.#core.submit(
      { operation, consistency, deadline, retryOf, ageMsMax, onBehalfOf, takesToken },
      startedAt,
    );
    this.#pending.set(handle, request);
    this.#flush();
    return request;
  }

  /** Returns what a `CallWindow` needs to run on this client. `submit` itself has no window. */
  windowHost(): WindowHost {
    this.#hasWindow = true;
    const core = this.#core;
    const clock = this.#clock;
    return {
      clock,
      get now() {
        return clock.now();
      },
      get store() {
        return core.store;
      },
      get replyBytesMax() {
        return core.replyBytesMax;
      },
      send: (call, onCompleted) => {
        core.send(call, clock.now());
        const onResult = (result: RequestResult): void => onCompleted(result, call);
        this.#pending.set(call.handle, { onResult, completedAt: null, result: null });
        this.#flushSoon();
      },
      deliveryListeners: this.#deliveryListeners,
      totalBlockedMs: () => 0,
      explainTimeout: (submittedAt) => core.explainTimeout(submittedAt, clock.now()),
      report: () => core.report(clock.now()),
    };
  }

  /**
   * Starts a watch. The consumer's callbacks are never called before this method returns or after
   * `close`.
   */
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

  /** Requests one node's status. `onResponse` gets null if the node does not respond in time. */
  requestStatus(
    address: Address,
    timeoutMs: number,
    onResponse: (response: Extract<NodeResponse, { kind: "status" }> | null) => void,
  ): void {
    const now = this.#clock.now();
    const request = {
      address,
      deadline: addMs(now, timeoutMs),
      query: { kind: "status" },
    } as const;
    const onResult = (result: RequestResult): void =>
      onResponse(
        result.kind === "node-response" && result.response.kind === "status"
          ? result.response
          : null,
      );
    const handle = this.#core.submitToNode(request, now);
    this.#pending.set(handle, { onResult, completedAt: null, result: null });
    this.#flush();
  }

  get store(): KnownStore | null {
    return this.#core.store;
  }

  onOtherStore(listener: (text: string) => void): void {
    this.#core.onOtherStore(listener);
  }

  get watchCounters(): Watches["counters"] {
    return this.#core.watches.counters;
  }

  nodes(): readonly Address[] {
    return this.#core.report(this.#clock.now()).map(({ address }) => address);
  }

  /**
   * Simulates the client process exiting. Pending requests complete with whatever outcome is known
   * so far. The client cannot be used afterwards.
   */
  close(): void {
    this.#isClosed = true;
    this.#consumers.clear();
    this.#core.timeOutAll(this.#clock.now());
    this.#complete(this.#core.drainOutput().completed);
    this.#cancelAlarm();
    this.#socket.close();
  }

  /**
   * Schedules a flush to run after the current simulation event. Thanks to the delay, watches that
   * start during the same simulation event can share one subscription, as they do in a real client.
   */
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
    // Callbacks must run last, because they may submit another request.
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
    const wasLowOnSpace = watch.room < watchWindowBytes / 2;
    const events = this.#core.watches.drainEvents(watch, this.#clock.now());
    if (wasLowOnSpace) this.#flushSoon();
    this.#consumers.get(watch)?.onEvents(events, watch.next);
    const consumer = this.#consumers.get(watch);
    if (watch.ended === null || consumer === undefined) return;
    this.#consumers.delete(watch);
    consumer.onEnded(watch.ended);
  }

  #complete(completed: readonly CompletedCall[]): void {
    for (const { handle, result } of completed) {
      const request = this.#pending.get(handle);
      if (request === undefined) continue;
      request.result = result;
      request.completedAt = this.#clock.now();
      this.#pending.delete(handle);
      request.onResult(result);
    }
    if (completed.length === 0 || !this.#hasWindow) return;
    for (const listener of this.#deliveryListeners) listener();
    // The window has closed the links of these requests, which can unblock their successors.
    this.#flushSoon();
  }
}
