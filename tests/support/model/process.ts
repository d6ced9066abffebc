/**
 * A simulated client process, from start to exit, on a machine with its own clock rate. Any request
 * can trigger a process pause, or a delay of the request or its result. Microtasks are drained
 * after each event, so a run is synchronous and depends only on its seed.
 */

import { drainMicrotasks } from "bun:jsc";
import { formatAddress } from "../../../src/base/address.ts";
import { addMs } from "../../../src/base/ids.ts";
import type { Random } from "../../../src/base/random.ts";
import type { Call } from "../../../src/client/call.ts";
import type { Request, RequestResult } from "../../../src/client/request.ts";
import { Client, type ClientMachine, type ClientTarget } from "../../../src/connection/client.ts";
import type { Operation } from "../../../src/operations/command.ts";
import { SecureChannels } from "../../../src/protocol/secure-channels.ts";
import { LocalClock, simulatedEpochMs } from "../../../src/simulator/clock.ts";
import { pick } from "../../../src/simulator/distributions.ts";
import { bernoulli } from "../simulator/chance.ts";
import type { Site } from "./site.ts";

/** The subset of `Run` (run.ts) that a process uses. */
type Run = {
  readonly site: Site;
  readonly processes: Process[];
  readonly bugs: unknown[];
  readonly isFinishing: boolean;
  readonly stallMsMax: number;
  newId(): string;
  count(name: "pauses" | "delays" | "parts" | "lostParts"): void;
};

type OnResult = (result: RequestResult) => void;

/**
 * Stall probabilities. Each kind of request picks one for the whole run, so about a third of the
 * kinds stall often. This ensures that rare kinds also stall.
 */
const stallChances = [0.08, 0.002, 0.002];
/**
 * The probability of dropping a `watch-part` message. This simulates the loss of in-flight messages
 * when a channel breaks.
 */
const partLossChance = 0.03;

export class Process {
  readonly addresses: string[] = [];
  readonly random: Random;
  readonly clockRate: number;
  readonly target: ClientTarget;
  readonly machine: Omit<
    Required<ClientMachine>,
    "onTimeSkipped" | "onOpened" | "openDirectRoute" | "heapBytesMax" | "containerMemoryBytes"
  >;
  isDead = false;
  hasPaused = false;
  readonly #run: Run;
  /**
   * The kinds of request whose latest request stalled. Some bugs only show after two stalls in a
   * row.
   */
  readonly #stalledKinds = new Set<string>();
  /**
   * Callbacks for the datagrams and timers held back by a pause. Null if the process is not paused.
   */
  #delayed: (() => void)[] | null = null;
  /**
   * Callbacks to run once the process has caught up after a pause. Null if it has already caught
   * up.
   */
  #onAwake: (() => void)[] | null = null;

  constructor(run: Run) {
    const { site } = run;
    const { cluster, servers, keys, plan } = site.world;
    const random = site.world.randomStream(`recipes ${run.newId()}`);
    const clock = new LocalClock(site);
    this.clockRate = pick(random, [0.5, 0.7, 1, 1, 1, 2]);
    clock.jump(random.below(2 ** 30));
    clock.setRate(this.clockRate);
    this.#run = run;
    this.random = random;
    this.machine = {
      clock: {
        now: clock.now,
        scheduleAt: (time, callback) => {
          let isCancelled = false;
          const cancel = clock.scheduleAt(time, () => this.step(() => isCancelled || callback()));
          return () => {
            isCancelled = true;
            cancel();
          };
        },
        defer: (callback) => clock.defer(() => this.step(callback)),
      },
      holder: "10.0.0.2/1",
      unixMs: () => simulatedEpochMs + Math.floor(site.now()),
      random: () => random,
      wait: (promise) => promise,
      openChannels: (options) => this.#withLostParts(new SecureChannels(options)),
      openSocket: async (_, { onDatagram }) => {
        const address = { host: "10.0.0.2", port: 20_000 + Number(run.newId()) };
        this.addresses.push(formatAddress(address));
        return site.open(address, (from, bytes) => this.step(() => onDatagram(from, bytes)));
      },
    };
    this.target = {
      nodes: servers.map(({ id }) => ({ id, address: cluster.addressOf(id) })),
      cluster: cluster.clusterId,
      keys,
      datagramBytesMax: plan.datagramBytesMax,
      machine: this.machine,
    };
    run.processes.push(this);
  }

  /** Runs `callback` as one event loop iteration, or queues it if the process is paused. */
  step(callback: () => void): void {
    if (this.#delayed !== null) return void this.#delayed.push(callback);
    callback();
    drainMicrotasks();
  }

  /** Starts an async task. The run fails if the task throws. */
  spawn(work: () => Promise<unknown>): void {
    this.step(() => this.guard(work()));
  }

  guard(running: Promise<unknown>): void {
    running.catch((error) => this.#run.bugs.push(error));
  }

  sleep(ms: number): Promise<void> {
    const { clock } = this.machine;
    return new Promise((resolve) => clock.scheduleAt(addMs(clock.now(), ms), resolve));
  }

  /** Pauses the process for `ms`, starting after the current event loop iteration. */
  pauseFor(ms: number): void {
    if (this.#delayed !== null) return;
    const delayed: (() => void)[] = [];
    this.#delayed = delayed;
    this.#onAwake ??= [];
    this.hasPaused = true;
    this.#run.count("pauses");
    this.#run.site.after(ms, () => this.#delayed === delayed && this.resume());
  }

  resume(): void {
    const delayed = this.#delayed ?? [];
    this.#delayed = null;
    for (const callback of delayed) this.step(callback);
    this.#run.site.defer(() => {
      if (this.#delayed !== null) return;
      const callbacks = this.#onAwake ?? [];
      this.#onAwake = null;
      for (const callback of callbacks) callback();
    });
  }

  get isAwake(): boolean {
    return this.#onAwake === null;
  }

  /**
   * Calls `callback` immediately or, if the process is paused, after it resumes and its overdue
   * timers have fired.
   */
  whenAwake(callback: () => void): void {
    if (this.#onAwake === null) callback();
    else this.#onAwake.push(callback);
  }

  /** Kills the process. `close` must close the process's clients. */
  kill(close: () => void): void {
    this.isDead = true;
    close();
    this.resume();
    drainMicrotasks();
  }

  /**
   * Sends a request, sometimes with a random stall. A request or result is never delayed past the
   * request's deadline, because the client would time the request out at that point.
   */
  submit(request: Call, onResult: OnResult, send: (onResult: OnResult) => void): void {
    const { random } = this;
    const { site, isFinishing, stallMsMax } = this.#run;
    const kind = `stalls of ${kindOf(request.operation)}`;
    const isRepeated = this.#stalledKinds.delete(kind);
    const chance = isRepeated ? 0.5 : pick(site.world.randomStream(kind), stallChances);
    if (isFinishing || !bernoulli(random, chance)) return send(onResult);
    this.#stalledKinds.add(kind);
    const ms = 1 + random.below(stallMsMax >> random.below(4));
    const later = (callback: () => void): void => {
      const { clock } = this.machine;
      const time = Math.min(addMs(clock.now(), ms), request.deadline);
      this.#run.count("delays");
      clock.scheduleAt(time as Request["deadline"], () => this.isDead || callback());
    };
    const stalls = [
      () => later(() => send(onResult)),
      () => send((result) => later(() => onResult(result))),
      () => {
        send(onResult);
        this.pauseFor(ms);
      },
      () =>
        send((result) => {
          this.pauseFor(ms);
          this.step(() => onResult(result));
        }),
    ];
    pick(random, stalls)();
  }

  #withLostParts(channels: SecureChannels): SecureChannels {
    const receive = channels.receive.bind(channels);
    channels.receive = (...datagram) =>
      receive(...datagram).filter(({ kind }) => {
        if (kind !== "watch-part" || this.#run.isFinishing) return true;
        const isLost = bernoulli(this.random, partLossChance);
        this.#run.count(isLost ? "lostParts" : "parts");
        return !isLost;
      });
    return channels;
  }
}

/**
 * Classifies an operation by its kind and the constant part of its key. A transaction is classified
 * by its first two steps.
 */
function kindOf(operation: Operation): string {
  if (operation.kind === "txn") return operation.success.slice(0, 2).map(kindOf).join();
  const keys = "key" in operation ? operation.key : "prefix" in operation ? operation.prefix : "";
  // The key of a running job ends with the worker's name, which contains a slash, so that suffix is
  // removed first.
  return `${operation.kind} ${keys.replace(/~.*$/, "").replace(/[^/]*$/, "")}`;
}

/** Runs `work` with all requests from these processes routed through `Process.submit`. */
export function withStalls<T>(processes: readonly Process[], work: () => T): T {
  const { send: original } = Client.prototype;
  Client.prototype.send = function (this: Client, request, onCompleted) {
    const onResult: OnResult = (result) => onCompleted(result, request);
    const send = (callback: OnResult): void => original.call(this, request, callback);
    const process = processes.findLast(({ machine }) => machine.clock === this.clock);
    if (process === undefined) send(onResult);
    else process.submit(request, onResult, send);
  };
  try {
    return work();
  } finally {
    Client.prototype.send = original;
  }
}
