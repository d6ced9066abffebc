/** Simulated clients: the real ClientCore and the real WatchClient on the simulated network. */
import type { Address } from "../base/address.ts";
import { addMs, type Millis, type NodeId, type Revision } from "../base/ids.ts";
import { type Random, seededRandom } from "../base/random.ts";
import { ClientCore } from "../client/client-core.ts";
import type {
  CompletedRequest,
  ReadConsistency,
  RequestHandle,
  RequestId,
  RequestResult,
} from "../client/request.ts";
import { WatchClient, type WatchEnded } from "../client/watch-client.ts";
import type { DatagramToSend, ReceivedDatagram } from "../protocol/datagram.ts";
import type { RoleKeys } from "../protocol/encryption.ts";
import { SecureChannels } from "../protocol/secure-channels.ts";
import type { KeyVersion, Operation, StoreLimits } from "../store/command.ts";
import type { SimClock } from "./clock.ts";
import type { SimNetwork } from "./network.ts";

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
};

type SimSocket = {
  readonly send: (datagrams: readonly DatagramToSend[]) => void;
  readonly close: () => void;
};

export function openSocket(
  { clock, network, keys }: Pick<SimClientOptions, "clock" | "network" | "keys">,
  address: Address,
  onDatagram: (datagram: ReceivedDatagram) => void,
): SimSocket {
  const channels = new SecureChannels({
    me: { cluster: 0, node: 0, incarnation: address.port },
    keys,
    random: seededRandom(address.port * 2 ** 32 + Math.floor(clock.now())),
    transmit: (datagrams) => socket.send(datagrams),
  });
  const socket = network.open(address, (from, bytes) => {
    const datagram = channels.receive(clock.now(), from, bytes);
    if (datagram !== null) onDatagram(datagram);
  });
  return { send: (datagrams) => channels.send(clock.now(), datagrams), close: socket.close };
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
  /** For an invalid operation, it is called before `submit` returns. */
  readonly onResult?: SimRequest["onResult"];
};

export class SimClient {
  readonly address: Address;
  readonly #clock: SimClock;
  readonly #core: ClientCore;
  readonly #socket: SimSocket;
  readonly #pending = new Map<RequestHandle, SimRequest>();
  #cancelAlarm: () => void = () => {};

  constructor(options: SimClientOptions) {
    const { clock, address, storeLimits } = options;
    this.#clock = clock;
    this.address = address;
    const { sessionWindow, sessionIdleMs } = storeLimits;
    // The clocks of servers may run at twice the rate.
    const session = { sessionWindow, sessionIdleMsMax: sessionIdleMs / 4 };
    this.#core = new ClientCore({ ...options, ...session }, clock.now());
    this.#socket = openSocket(options, address, (datagram) => {
      this.#core.receive(datagram, clock.now());
      this.#flush();
    });
  }

  /** Submits a request. `result` is set when the outcome is known, at the latest at the deadline. */
  submit(operation: Operation, options: SimRequestOptions = {}): SimRequest {
    const { consistency = "linearizable", timeoutMs = 10_000, retryOf = null, ageMsMax } = options;
    const { onResult = () => {} } = options;
    const startedAt = this.#clock.now();
    const request = { operation, startedAt, onResult, completedAt: null, result: null };
    const deadline = addMs(startedAt, timeoutMs);
    const handle = this.#core.submit(
      { operation, consistency, deadline, retryOf, ageMsMax },
      startedAt,
    );
    this.#pending.set(handle, request);
    this.#flush();
    return request;
  }

  nodes(): readonly Address[] {
    return this.#core.report(this.#clock.now()).map(({ address }) => address);
  }

  /**
   * Ends the process: pending requests are completed with the outcome known so far. The client
   * cannot be used afterwards.
   */
  close(): void {
    this.#core.timeOutAll(this.#clock.now());
    this.#complete(this.#core.drainOutput().completed);
    this.#cancelAlarm();
    this.#socket.close();
  }

  #flush(): void {
    const { datagrams, completed, wakeAt } = this.#core.drainOutput();
    this.#socket.send(datagrams);
    this.#cancelAlarm();
    this.#cancelAlarm = this.#clock.scheduleAt(wakeAt, () => {
      this.#core.tick(this.#clock.now());
      this.#flush();
    });
    // Must come last: a callback may submit the next request.
    this.#complete(completed);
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

export type SimWatchOptions = {
  readonly prefix: string;
  readonly from: Revision;
  /** Delay until the application reads events that have arrived; 0: it reads them at once. */
  readonly readDelayMs: number;
};

export class SimWatcher {
  /** Called with all events since the last call, up to the entry before `next`. */
  onEvents: (events: readonly KeyVersion[], next: Revision) => void = () => {};
  onEnded: (ended: WatchEnded) => void = () => {};
  readonly address: Address;
  readonly core: WatchClient;
  readonly #clock: SimClock;
  readonly #socket: SimSocket;
  readonly #readDelayMs: number;
  #isReadScheduled = false;
  #cancelAlarm: () => void = () => {};
  #isClosed = false;

  constructor(options: SimClientOptions, { readDelayMs, ...watch }: SimWatchOptions) {
    const { clock, address } = options;
    this.#clock = clock;
    this.address = address;
    this.#readDelayMs = readDelayMs;
    this.core = new WatchClient({ ...options, ...watch }, clock.now());
    this.#socket = openSocket(options, address, (datagram) => {
      this.core.receive(datagram, clock.now());
      this.#scheduleRead();
      this.#flush();
    });
    this.#flush();
  }

  nodes(): readonly Address[] {
    return this.core.reports(this.#clock.now()).map(({ address }) => address);
  }

  /** Ends the process without notifying the server. */
  close(): void {
    this.#isClosed = true;
    this.#cancelAlarm();
    this.#socket.close();
  }

  #scheduleRead(): void {
    if (this.#readDelayMs === 0) return this.#readEvents();
    if (this.#isReadScheduled) return;
    this.#isReadScheduled = true;
    this.#clock.after(this.#readDelayMs, () => {
      this.#isReadScheduled = false;
      if (this.#isClosed) return;
      this.#readEvents();
      this.#flush();
    });
  }

  #readEvents(): void {
    this.onEvents(this.core.drainEvents(), this.core.next);
  }

  #flush(): void {
    const { datagrams, wakeAt } = this.core.drainOutput();
    this.#socket.send(datagrams);
    this.#cancelAlarm();
    const { ended } = this.core;
    if (ended !== null) {
      this.#readEvents();
      return this.onEnded(ended);
    }
    this.#cancelAlarm = this.#clock.scheduleAt(wakeAt, () => {
      this.core.tick(this.#clock.now());
      this.#flush();
    });
  }
}
