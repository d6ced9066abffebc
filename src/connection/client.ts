/**
 * Connects `ClientCore`, the client's logic without I/O, to a socket and a clock. Requests that are submitted in the
 * same turn of the event loop share datagrams. A lone request does not wait for the end of that turn.
 */

import { type Address, isLoopback } from "../base/address.ts";
import type { Clock } from "../base/clock.ts";
import { type Millis, noDeadline, type Revision } from "../base/ids.ts";
import { SequentialMap } from "../base/sequential-map.ts";
import { ClientCore } from "../client/client-core.ts";
import type { KnownStore } from "../client/known-store.ts";
import type { NodeAddress } from "../client/nodes.ts";
import { ownDenial, ownFailure, ownReports } from "../client/own-key.ts";
import type {
  CompletedRequest,
  NodeReport,
  NodeRequest,
  Request,
  RequestResult,
} from "../client/request.ts";
import type { Watch, WatchOptions } from "../client/watches/watch.ts";
import type { KeyInfo } from "../machine/access.ts";
import { EventLoop } from "../platform/event-loop.ts";
import { HostResolver } from "../platform/resolve-host.ts";
import {
  type Machine,
  openSecureSocket,
  type SecureSocket,
  thisMachine,
} from "../platform/secure-socket.ts";
import { processName, randomId } from "../platform/system.ts";
import type { RoleKeys } from "../protocol/encryption.ts";
import type { StreamTo } from "../protocol/stream/status.ts";
import { WatchStream } from "./watch-stream.ts";

/** What a client uses of the machine that it runs on. */
export type ClientMachine = Machine & {
  /**
   * Wraps a promise that the caller awaits. The real machine returns `promise` unchanged. `testCluster` advances
   * simulated time only while a wrapped promise is pending. A watch passes `nextChange`, which returns the revision that
   * it waits for; its promise advances simulated time only after the store has reached that revision.
   */
  readonly wait: <T>(promise: Promise<T>, nextChange?: () => Revision) => Promise<T>;
  /** The time of day, by which named keys expire. Default: `Date.now`. */
  readonly unixMs?: () => number;
  /** Names the holder of a lock or a job. Default: the host and the id of this process. */
  readonly holder?: string;
  /**
   * Calls the listener when a test has changed the time of day, which the timers of `clock` do not notice. What waits for a
   * deadline in real time then asks the store again. Returns a function that removes the listener.
   */
  readonly onTimeSkipped?: (listener: () => void) => () => void;
  /** Tells `testCluster` of a new client, so that it can wait until the client has reacted. */
  readonly onOpened?: (client: Client) => void;
};

export const holderOf = (machine: ClientMachine): string => machine.holder ?? processName();

export const realMachine: ClientMachine = { ...thisMachine, wait: (promise) => promise };

/** The cluster to connect to, and how. */
export type ClientTarget = {
  /** At least one, each with a numeric host. */
  readonly nodes: readonly NodeAddress[];
  /**
   * The addresses as they were configured, if some contain host names. The client resolves the names again while it
   * runs.
   */
  readonly namedNodes?: readonly Address[];
  /** Id of the cluster. 0: the client adopts the id of the first node that responds. */
  readonly cluster: number;
  /** Whether the client may change to this cluster, when it has taken over the addresses. Default: never. */
  readonly mayFollow?: ((cluster: number) => boolean) | undefined;
  readonly keys: RoleKeys;
  readonly datagramBytesMax: number;
  /** Default: the real one. */
  readonly machine?: ClientMachine | undefined;
};

export const machineOf = ({ machine = realMachine }: ClientTarget): ClientMachine => machine;

type OnResult = (result: RequestResult) => void;

export class Client {
  readonly clock: Clock;
  readonly #core: ClientCore;
  readonly #socket: SecureSocket;
  readonly #loop: EventLoop;
  /** Callbacks by request handle. */
  readonly #waiting = new SequentialMap<OnResult>();
  /** The number of requests in `#waiting` that ask a single node. */
  #nodeRequestCount = 0;
  readonly #streams = new Map<Watch, WatchStream>();
  /** The value of `now` while results are delivered; otherwise null. */
  #frozenNow: Millis | null = null;
  #isClosed = false;
  /** After several results, their callers submit again, and should share a batch. */
  #lastResultCount = 0;
  readonly #storeListeners = new Set<() => void>();
  /** The store at the start of the last turn. */
  #store: KnownStore | null = null;

  readonly #keys: RoleKeys;

  private constructor(core: ClientCore, socket: SecureSocket, clock: Clock, keys: RoleKeys) {
    this.#keys = keys;
    this.clock = clock;
    this.#loop = new EventLoop(clock, (now) => this.#turn(now));
    this.#core = core;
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
    const client = new Client(core, socket, clock, target.keys);
    machineOf(target).onOpened?.(client);
    return client;
  }

  /**
   * The current time. It is constant while results are delivered, so that callbacks that submit new requests do not
   * each read the clock.
   */
  get now(): Millis {
    return this.#frozenNow ?? this.clock.now();
  }

  /** Only for a named key. It can change with the key file. */
  get #keyInfo(): KeyInfo | undefined {
    return this.#keys.of("named")[0]?.keyInfo;
  }

  get levelMax(): number {
    return this.#core.levelMax;
  }

  /** When the leader last replied to a write or a linearizable read. */
  get confirmedAt(): Millis {
    return this.#core.confirmedAt;
  }

  /** null until a node has said which store it has. */
  get store(): KnownStore | null {
    return this.#core.store;
  }

  /** Calls the listener when another store has taken over, before any result of the new store is delivered. Returns a function that removes the listener. */
  onStoreReplaced(listener: () => void): () => void {
    this.#storeListeners.add(listener);
    return () => void this.#storeListeners.delete(listener);
  }

  /** Calls `onResult` once, at the request's deadline at the latest. */
  submit(request: Request, onResult: OnResult): void {
    const { now } = this;
    this.#waiting.add(this.#core.submit(request, now), onResult);
    this.#core.stalls.expectTurnAt(now);
    // While results are delivered, the request is sent at the end of the same turn.
    if (this.#frozenNow !== null) return;
    const isLone = this.#waiting.size === 1 && this.#lastResultCount <= 1;
    if (isLone && this.clock.beforeInput !== undefined) this.clock.beforeInput(this.#sendLone);
    else this.#loop.schedule();
  }

  /** It delivers no result: a caller who repeats a call that fails at once would keep the process from reading its inputs. */
  readonly #sendLone = (): void => {
    if (this.#loop.isScheduled || this.#isClosed) return;
    const now = this.clock.now();
    this.#core.stalls.onTurn(now);
    this.#core.tick(now);
    const { datagrams, wakeAt } = this.#core.drainDatagrams();
    this.#socket.send(datagrams);
    this.#core.stalls.expectTurnAt(wakeAt);
    if (this.#core.hasResults) this.#loop.schedule();
    else this.#loop.wakeAt(wakeAt);
  };

  request(request: Request): Promise<RequestResult> {
    return new Promise((resolve) => this.submit(request, resolve));
  }

  submitToNode(request: NodeRequest): Promise<RequestResult> {
    return new Promise((resolve) => {
      this.#nodeRequestCount += 1;
      this.#waiting.add(this.#core.submitToNode(request, this.now), (result) => {
        this.#nodeRequestCount -= 1;
        resolve(result);
      });
      this.#loop.schedule();
    });
  }

  /** Begins a watch. Close the stream when it is no longer needed. */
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

  /** Whether a request to the cluster has no result yet. */
  get hasPendingRequests(): boolean {
    return !this.#isClosed && this.#waiting.size > this.#nodeRequestCount;
  }

  /** See `WatchStream.askForProgress`. */
  askForProgress(): void {
    for (const stream of this.#streams.values()) stream.askForProgress();
  }

  /** Completes all requests at once, as if their deadlines had passed. */
  timeOutAll(): void {
    this.#core.timeOutAll(this.now);
    this.#loop.run();
  }

  /** Returns for each known node whether it responds. */
  report(): readonly NodeReport[] {
    return this.#core.report(this.now);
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
    // Cancels the subscriptions.
    if (this.#core.watches.subscriptionCount > 0)
      this.#socket.send(this.#core.drainOutput().datagrams);
    this.#isClosed = true;
    this.#loop.stop();
    this.#socket.close();
  }

  /**
   * Delivers results first: callbacks usually submit the next request, which is then sent in this turn. Returns the
   * time of the next turn.
   */
  #turn(now: Millis): Millis {
    this.#core.stalls.onTurn(now);
    const isReplaced = this.#store?.isReplaced === true;
    this.#store = this.#core.store;
    if (isReplaced) this.#notifyStoreListeners();
    this.#core.tick(now);
    this.#deliverResults(this.#core.drainCompleted());
    if (this.#isClosed) return noDeadline;
    // Before the acknowledgements are sent, so that they tell the room that is left afterwards.
    this.#deliverUpdates();
    const { datagrams, completed, wakeAt } = this.#core.drainOutput();
    this.#socket.send(datagrams);
    this.#deliverUpdates();
    if (completed.length > 0) {
      this.#deliverResults(completed);
      this.#loop.schedule();
    }
    this.#core.stalls.expectTurnAt(wakeAt);
    return wakeAt;
  }

  #notifyStoreListeners(): void {
    for (const listener of [...this.#storeListeners]) listener();
  }

  #deliverUpdates(): void {
    if (!this.#core.watches.hasUpdates) return;
    for (const watch of this.#core.watches.drainUpdated()) this.#streams.get(watch)?.onUpdate();
  }

  #deliverResults(completed: readonly CompletedRequest[]): void {
    if (completed.length === 0) return;
    this.#lastResultCount = completed.length;
    this.#frozenNow = this.clock.now();
    try {
      for (let at = 0; at < completed.length; at++) {
        const { handle, result } = completed[at]!;
        const hasFailed = result.kind === "rejected" || result.kind === "unknown";
        this.#waiting.remove(handle)?.(hasFailed ? ownFailure(result, this.#keyInfo) : result);
      }
    } finally {
      this.#frozenNow = null;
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

/** Opens a socket whose datagrams go to `core`. `onInput` is called after each of them. */
const openSocket = (
  target: ClientTarget,
  core: Pick<ClientCore, "receive" | "onConnectionRefused" | "onChannelLost" | "onOtherSecret">,
  onInput: () => void,
): Promise<SecureSocket> => {
  const machine = machineOf(target);
  return openSecureSocket(machine, localAddressFor(target), {
    // Node id 0 identifies a client (`Endpoint` in protocol/datagram.ts).
    me: { cluster: 0, node: 0, incarnation: randomId(machine.random()) },
    keys: target.keys,
    datagramBytesMax: target.datagramBytesMax,
    onDatagram: (datagram, now = machine.clock.now()) => {
      core.receive(datagram, now);
      onInput();
    },
    onDropped: (reason, from) => {
      if (reason === "wrong-key") core.onOtherSecret(from);
      if (reason === "no-named-keys") core.onOtherSecret(from, true);
    },
    onChannelLost: (address) => {
      core.onChannelLost(address);
      onInput();
    },
    onConnectionRefused: (address) => {
      core.onConnectionRefused(address ?? null, machine.clock.now());
      onInput();
    },
  });
};

/**
 * Returns the address to bind to: loopback if all nodes are on loopback, otherwise the wildcard address. With both IPv4
 * and IPv6 nodes it is always `::`, because an IPv6 socket that is bound to `::1` cannot send to IPv4 addresses. So it is
 * with host names, which can get addresses of either family.
 */
export function localAddressFor({
  nodes,
  namedNodes = [],
}: Pick<ClientTarget, "nodes" | "namedNodes">): Address {
  const hosts = [
    ...nodes.map(({ address }) => address.host),
    ...namedNodes.map(({ host }) => host),
  ];
  const v6Count = hosts.filter((host) => host.includes(":")).length;
  const isLocal = hosts.every(isLoopback);
  const hasName = !isLocal && hosts.some((host) => /[a-z]/i.test(host) && !isLoopback(host));
  if (v6Count === 0 && !hasName) return { host: isLocal ? "127.0.0.1" : "0.0.0.0", port: 0 };
  return { host: isLocal && v6Count === hosts.length ? "::1" : "::", port: 0 };
}
