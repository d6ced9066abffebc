/**
 * Connects `ClientCore`, the client's I/O-free logic, to a socket and a clock.
 *
 * Requests submitted in the same event loop iteration share datagrams. A lone request is sent
 * without waiting for the end of the iteration.
 */

import { containerMemoryBytes } from "#resources";
import type { Address } from "../base/address.ts";
import type { Clock } from "../base/clock.ts";
import { type Millis, noDeadline, type Revision } from "../base/ids.ts";
import { type Call, type CompletedCall, callOf, type OnCompleted } from "../client/call.ts";
import { ClientCore } from "../client/client-core.ts";
import type { NodeAddress } from "../client/nodes.ts";
import { ownDenial, ownFailure, ownReports } from "../client/own-key.ts";
import type {
  NodeReport,
  NodeRequest,
  OnResult,
  Rejection,
  Request,
  RequestResult,
} from "../client/request.ts";
import type { KnownStore } from "../client/stores/known-store.ts";
import type { Watch, WatchOptions } from "../client/watches/watch.ts";
import type { KeyInfo } from "../machine/access.ts";
import { localAddressFor, openClientSocket } from "../platform/client-socket.ts";
import { EventLoop } from "../platform/event-loop.ts";
import { HostResolver } from "../platform/resolve-host.ts";
import {
  type Machine,
  openSecureSocket,
  type SecureSocket,
  thisMachine,
} from "../platform/secure-socket.ts";
import { heapBytesMax, processName, randomId } from "../platform/system.ts";
import type { RoleKeys } from "../protocol/encryption.ts";
import type { StreamTo } from "../protocol/stream/status.ts";
import { WatchStream } from "./watch-stream.ts";

/** The services that a client needs from the machine it runs on, which can be real or simulated. */
export type ClientMachine = Machine & {
  /**
   * Wraps a promise that the caller is going to await. Outside a simulation, this function returns
   * `promise` unchanged. `testCluster` uses the wrapper to advance simulated time only while a
   * promise is pending.
   *
   * A watch also passes `nextChange`, which returns the revision that the watch is waiting for. A
   * watch's promise does not advance simulated time until the store has reached that revision.
   */
  readonly wait: <T>(promise: Promise<T>, nextChange?: () => Revision) => Promise<T>;
  /**
   * Returns the wall-clock time, which is used for the expiry of named keys. Defaults to
   * `Date.now`.
   */
  readonly unixMs?: () => number;
  /**
   * The name recorded as the holder of a lock or a job. Defaults to the host name and process ID.
   */
  readonly holder?: string;
  /** The heap that long-lived objects may fill. Omitted if the runtime reports no limit. */
  readonly heapBytesMax?: () => number | undefined;
  /** The memory limit of the process's container, or null if there is none. */
  readonly containerMemoryBytes?: () => number | null;
  /**
   * Registers a listener that is called when a test changes the wall-clock time. The timers of
   * `clock` do not notice such a change, so code that is waiting for a wall-clock deadline should
   * then query the store again. Returns a function that removes the listener.
   */
  readonly onTimeSkipped?: (listener: () => void) => () => void;
  /**
   * Notifies `testCluster` of a new client, so that the test cluster can wait until this client has
   * processed its events.
   */
  readonly onOpened?: (client: Client) => void;
};

export const holderOf = (machine: ClientMachine): string => machine.holder ?? processName();

export const realMachine: ClientMachine = {
  ...thisMachine,
  openSocket: openClientSocket,
  wait: (promise) => promise,
  heapBytesMax,
  containerMemoryBytes,
};

/** The cluster to connect to, and the settings for the connection. */
export type ClientTarget = {
  /** The addresses of one or more nodes. The hosts must be IP addresses. */
  readonly nodes: readonly NodeAddress[];
  /**
   * The addresses as originally configured, if any of them contain host names. The client keeps
   * resolving these names while it runs.
   */
  readonly namedNodes?: readonly Address[];
  /** The cluster ID, or 0 to adopt the ID of the first node that responds. */
  readonly cluster: number;
  /**
   * Decides whether the client may switch to a different cluster that has taken over the nodes'
   * addresses. By default it never switches.
   */
  readonly mayFollow?: ((cluster: number) => boolean) | undefined;
  /** The flags that a suggested CLI command needs to reach these nodes. */
  readonly clusterFlags?: readonly string[];
  readonly keys: RoleKeys;
  readonly datagramBytesMax: number;
  /** The machine to run on. Defaults to the real machine. */
  readonly machine?: ClientMachine | undefined;
};

export const machineOf = ({ machine = realMachine }: ClientTarget): ClientMachine => machine;

export class Client {
  readonly clock: Clock;
  /** These run after each batch of results. Their requests leave in the same turn. */
  readonly deliveryListeners = new Set<() => void>();
  /** See `Stalls.totalMs`. */
  readonly totalBlockedMs: (now: Millis) => number;
  /** See `ClientMachine.heapBytesMax`. */
  readonly heapBytesMax: ClientMachine["heapBytesMax"];
  /** See `ClientMachine.containerMemoryBytes`. */
  readonly containerMemoryBytes: ClientMachine["containerMemoryBytes"];
  readonly #core: ClientCore;
  readonly #socket: SecureSocket;
  readonly #loop: EventLoop;
  /** The number of requests whose results have not been delivered yet. */
  #pendingCount = 0;
  /** The number of those requests that are addressed to one specific node. */
  #nodeRequestCount = 0;
  readonly #streams = new Map<Watch, WatchStream>();
  /** The fixed value of `now` while results are being delivered, and null at other times. */
  #frozenNow: Millis | null = null;
  #isClosed = false;
  /**
   * The number of results in the last delivery to callers. If there were several, those callers are
   * probably all about to submit new requests. The client then holds back the first new request, so
   * that they can all be sent in one batch.
   */
  #lastResultCount = 0;
  readonly #storeListeners = new Set<() => void>();
  /**
   * The store that the client knew at the start of the last `#turn` call. The next call checks
   * whether this store has been replaced since.
   */
  #store: KnownStore | null = null;

  readonly #keys: RoleKeys;

  private constructor(core: ClientCore, socket: SecureSocket, target: ClientTarget) {
    const { clock, heapBytesMax, containerMemoryBytes } = machineOf(target);
    this.#keys = target.keys;
    this.heapBytesMax = heapBytesMax;
    this.containerMemoryBytes = containerMemoryBytes;
    this.clock = clock;
    this.#loop = new EventLoop(clock, (now) => this.#turn(now));
    this.#core = core;
    this.totalBlockedMs = core.stalls.totalMs;
    this.#socket = socket;
  }

  static async open(target: ClientTarget): Promise<Client> {
    const { clock } = machineOf(target);
    const streamTo: StreamTo = (to, receiver) => socket.streamTo(to, receiver);
    const probePort = (address: Address): void => socket.probePort?.(address);
    const isNodeReplaying = (): boolean => socket.isNodeReplaying?.() === true;
    const options = { ...coreOptions(target), streamTo, probePort, isNodeReplaying };
    const core = new ClientCore(options, clock.now());
    const socket = await openSocket(target, core, () => client.#loop.schedule());
    const client = new Client(core, socket, target);
    machineOf(target).onOpened?.(client);
    return client;
  }

  /**
   * The current time. It is frozen while results are being delivered, so that callbacks that submit
   * new requests do not each have to read the clock.
   */
  get now(): Millis {
    return this.#frozenNow ?? this.clock.now();
  }

  /**
   * Information about the client's named key, or undefined if the client uses no named key. The
   * information can change when the key file changes.
   */
  get #keyInfo(): KeyInfo | undefined {
    return this.#keys.of("named")[0]?.keyInfo;
  }

  get replyBytesMax(): number | null {
    return this.#core.replyBytesMax;
  }

  /** See `ClientCore.level`. */
  get level(): number {
    return this.#core.level;
  }

  /** When the leader last replied to a write or a linearizable read. */
  get confirmedAt(): Millis {
    return this.#core.confirmedAt;
  }

  /** The store that the client is talking to, or null until a node has identified its store. */
  get store(): KnownStore | null {
    return this.#core.store;
  }

  /**
   * Registers a listener that is called when the cluster's store is replaced. The listener runs
   * before any result from the new store is delivered. Returns a function that removes the
   * listener.
   */
  onStoreReplaced(listener: () => void): () => void {
    this.#storeListeners.add(listener);
    return () => void this.#storeListeners.delete(listener);
  }

  /** Sets the listener that is told when no node has served a watch for a long time. */
  onWatchUnserved(listener: (nodes: readonly NodeReport[]) => void): void {
    this.#core.watches.onUnserved = () => listener(ownReports(this.report(), this.#keyInfo));
  }

  /** Sets the listener for the warning that the client's addresses lead to more than one store. */
  onOtherStore(listener: (text: string) => void): void {
    this.#core.onOtherStore(listener);
  }

  /** Submits a request. `onResult` is called exactly once, no later than the request's deadline. */
  submit(request: Request, onResult: OnResult): void {
    this.send(callOf(request), onResult);
  }

  /** Like `submit`, for a call that already has its record. */
  send(call: Call, onCompleted: OnCompleted, now: Millis = this.now): void {
    call.onCompleted = onCompleted;
    this.#core.send(call, now);
    this.#pendingCount += 1;
    // If this request was submitted while `#turn` is delivering results, there is no need to
    // schedule a send. `#turn` will either send the request before it returns or schedule another
    // iteration.
    if (this.#frozenNow !== null) return;
    this.#core.stalls.expectTurnAt(now);
    const isLone = this.#pendingCount === 1 && this.#lastResultCount <= 1;
    if (isLone && this.clock.beforeInput !== undefined) this.clock.beforeInput(this.#sendLone);
    else this.#loop.schedule();
  }

  /**
   * Sends a single request immediately, without waiting for the next iteration of the client's
   * loop.
   *
   * Results are deliberately left for the loop to deliver. If they were delivered here, a caller
   * could keep retrying a request that fails instantly. That would starve the event loop, and the
   * process would never read any input.
   */
  readonly #sendLone = (): void => {
    if (this.#loop.isScheduled || this.#isClosed) return;
    const now = this.clock.now();
    try {
      this.#core.stalls.onTurn(now);
      this.#core.tick(now);
      const { datagrams, wakeAt } = this.#core.drainDatagrams();
      this.#socket.send(datagrams);
      this.#core.stalls.expectTurnAt(wakeAt);
      if (this.#core.hasResults) this.#loop.schedule();
      else this.#loop.wakeAt(wakeAt);
    } catch (error) {
      // No timer has been set yet, so without a turn the request would never time out.
      this.#loop.schedule();
      throw error;
    }
  };

  request(request: Request): Promise<RequestResult> {
    return new Promise((resolve) => this.submit(request, resolve));
  }

  submitToNode(request: NodeRequest): Promise<RequestResult> {
    return new Promise((resolve) => {
      this.#nodeRequestCount += 1;
      this.#pendingCount += 1;
      this.#core.submitToNode(request, this.now, (result) => {
        this.#nodeRequestCount -= 1;
        resolve(result);
      });
      this.#loop.schedule();
    });
  }

  /** Starts a watch. The caller must close the returned stream when it is no longer needed. */
  watch(options: WatchOptions): WatchStream {
    const { watches } = this.#core;
    const watch = watches.add(options, this.now);
    const stream = new WatchStream(watch, {
      clock: this.clock,
      report: () => ownReports(this.report(), this.#keyInfo),
      ownDenial: (denial) => ownDenial(denial, this.#keyInfo),
      drainEvents: () => {
        this.#loop.schedule();
        return watches.drainEvents(watch, this.now);
      },
      askForProgress: () => {
        watches.askForProgress(watch, this.now);
        this.#loop.schedule();
      },
      onClose: () => {
        this.#streams.delete(watch);
        watches.remove(watch);
        this.#loop.schedule();
      },
    });
    this.#streams.set(watch, stream);
    if (this.#isClosed) stream.close();
    this.#loop.schedule();
    return stream;
  }

  /**
   * Whether any request to the cluster is still waiting for its result. Requests to a specific node
   * do not count.
   */
  get hasPendingRequests(): boolean {
    return !this.#isClosed && this.#pendingCount > this.#nodeRequestCount;
  }

  /** Calls `WatchStream.askForProgress` on every open watch. */
  askForProgress(): void {
    for (const stream of this.#streams.values()) stream.askForProgress();
  }

  /** Completes all requests immediately, as if their deadlines had passed. */
  timeOutAll(): void {
    this.#core.timeOutAll(this.now);
    this.#loop.run();
  }

  /** See `ClientCore.cancelWrites`. */
  cancelWrites(): void {
    this.#core.cancelWrites(this.now);
    this.#loop.schedule();
  }

  /** See `ClientCore.addresses`. */
  get addresses(): ClientCore["addresses"] {
    return this.#core.addresses;
  }

  /** Returns a report for each known node that says whether it is responding. */
  report(): readonly NodeReport[] {
    return this.#core.report(this.now);
  }

  /** See `ClientCore.explainTimeout`. */
  explainTimeout(submittedAt: Millis): Rejection {
    return this.#core.explainTimeout(submittedAt, this.now);
  }

  /** See `Stalls.blockedMsSince`. */
  blockedMsSince(start: Millis): number {
    return this.#core.stalls.blockedMsSince(start, this.now);
  }

  counters(): ReturnType<ClientCore["counters"]> {
    return this.#core.counters();
  }

  close(): void {
    if (this.#isClosed) return;
    for (const stream of this.#streams.values()) stream.close();
    // Send the messages that cancel the subscriptions before closing the socket.
    if (this.#core.watches.subscriptionCount > 0)
      this.#socket.send(this.#core.drainOutput().datagrams);
    this.#isClosed = true;
    this.#loop.stop();
    this.#socket.close();
  }

  /**
   * Runs one iteration of the client's loop and returns the time of the next iteration. A result's
   * callback usually submits another request. Results are therefore delivered first, so that the
   * new requests can be sent in the same iteration.
   */
  #turn(now: Millis): Millis {
    this.#core.stalls.onTurn(now);
    const isReplaced = this.#store?.isReplaced === true;
    this.#store = this.#core.store;
    if (isReplaced) this.#notifyStoreListeners();
    this.#core.tick(now);
    const ready = this.#core.drainCompleted();
    if (ready.length > 0) this.#deliverResults(ready);
    if (this.#isClosed) return noDeadline;
    // Deliver watch events first to free buffer space. The acknowledgements sent below can then
    // advertise the freed space to the node.
    if (this.#core.watches.hasUpdates) this.#deliverUpdates();
    const { datagrams, completed, wakeAt } = this.#core.drainOutput();
    try {
      this.#socket.send(datagrams);
      if (this.#core.watches.hasUpdates) this.#deliverUpdates();
    } finally {
      // The core has handed these results over, so an exception must not discard them.
      if (completed.length > 0) {
        this.#deliverResults(completed);
        this.#loop.schedule();
      }
    }
    this.#core.stalls.expectTurnAt(wakeAt);
    return wakeAt;
  }

  #notifyStoreListeners(): void {
    for (const listener of [...this.#storeListeners]) listener();
  }

  #deliverUpdates(): void {
    for (const watch of this.#core.watches.drainUpdated()) this.#streams.get(watch)?.onUpdate();
  }

  #deliverResults(completed: readonly CompletedCall[]): void {
    this.#lastResultCount = completed.length;
    this.#frozenNow = this.clock.now();
    let started = 0;
    try {
      while (started < completed.length) {
        const call = completed[started++]!;
        const { result } = call;
        const hasFailed = result.kind === "rejected" || result.kind === "unknown";
        this.#pendingCount -= 1;
        call.onCompleted(hasFailed ? ownFailure(result, this.#keyInfo) : result, call);
      }
      for (const listener of this.deliveryListeners) listener();
    } finally {
      this.#frozenNow = null;
      // If a callback has thrown, the remaining callers still need their results.
      if (started < completed.length) this.#deliverResults(completed.slice(started));
    }
  }
}

const coreOptions = (target: ClientTarget) => {
  const { nodes, cluster, datagramBytesMax, namedNodes: addresses } = target;
  return {
    nodes,
    cluster,
    mayFollow: target.mayFollow,
    datagramBytesMax,
    ...(addresses === undefined
      ? {}
      : { namedNodes: { addresses, resolveHost: new HostResolver().addressesOf } }),
    random: machineOf(target).random(),
  };
};

/** Opens a socket that passes incoming datagrams to `core`, and calls `onInput` after each one. */
const openSocket = (
  target: ClientTarget,
  core: ClientCore,
  onInput: () => void,
): Promise<SecureSocket> => {
  const machine = machineOf(target);
  return openSecureSocket(machine, localAddressFor(target.nodes[0]!.address), {
    // Node ID 0 identifies a client (see `Endpoint` in protocol/datagram.ts).
    me: { cluster: 0, node: 0, incarnation: randomId(machine.random()) },
    keys: target.keys,
    datagramBytesMax: target.datagramBytesMax,
    onDatagram: (datagram, now = machine.clock.now()) => {
      core.receive(datagram, now);
      onInput();
    },
    onDropped: (reason, from) => {
      if (reason === "wrong-key") core.onOtherSecret(from);
    },
    onChannelLost: (address) => {
      core.onChannelLost(address);
      onInput();
    },
    onGatewayNodes: (addresses) => core.onGatewayNodes(addresses),
    onConnectionRefused: (address) => {
      core.onConnectionRefused(address ?? null, machine.clock.now());
      onInput();
    },
  });
};
