/**
 * One life of a client's process, on a machine whose clock has its own rate. At any request, the
 * process can be paused, or the request or its result can be late. Promises continue after each
 * event, so a run is synchronous and depends only on its seed.
 */
import { drainMicrotasks } from "bun:jsc";
import { formatAddress } from "../../src/base/address.ts";
import { addMs } from "../../src/base/ids.ts";
import type { Random } from "../../src/base/random.ts";
import type { Request, RequestResult } from "../../src/client/request.ts";
import { Client, type ClientMachine, type ClientTarget } from "../../src/connection/client.ts";
import { SecureChannels } from "../../src/protocol/secure-channels.ts";
import { LocalClock, simulatedEpochMs } from "../../src/simulator/clock.ts";
import { pick } from "../../src/simulator/distributions.ts";
import type { Operation } from "../../src/store/operations/command.ts";
import { bernoulli } from "../simulator/chance.ts";
import type { Site } from "./site.ts";

/** What a process uses of its run (run.ts). */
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
 * The probability of a stall: for a third of the kinds of request in a run, and for the others. So
 * rare kinds get stalls too.
 */
const stallChances = [0.08, 0.002, 0.002];
/** With their channel, the messages that are on their way get lost. */
const partLossChance = 0.03;

export class Process {
  readonly addresses: string[] = [];
  readonly random: Random;
  readonly clockRate: number;
  readonly target: ClientTarget;
  readonly machine: Omit<Required<ClientMachine>, "onTimeSkipped" | "onOpened" | "openDirectRoute">;
  isDead = false;
  hasPaused = false;
  readonly #run: Run;
  /** The last request of these kinds has stalled. Some faults need two stalls in a row. */
  readonly #stalledKinds = new Set<string>();
  /** What has arrived or become due during a pause. null: there is no pause. */
  #delayed: (() => void)[] | null = null;
  /** Called when the process has run what a pause has delayed. null: it has. */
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

  /** One turn of its event loop. */
  step(callback: () => void): void {
    if (this.#delayed !== null) return void this.#delayed.push(callback);
    callback();
    drainMicrotasks();
  }

  /** Starts work. If it throws, the run fails. */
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

  /** Begins after the current turn. */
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

  /** Calls the function now; during a pause, when the timers that are due at its end have run. */
  whenAwake(callback: () => void): void {
    if (this.#onAwake === null) callback();
    else this.#onAwake.push(callback);
  }

  /** `close` closes its clients. */
  kill(close: () => void): void {
    this.isDead = true;
    close();
    this.resume();
    drainMicrotasks();
  }

  /**
   * A request and its result are never late beyond the deadline, at which the client ends the
   * request itself.
   */
  submit(request: Request, onResult: OnResult, send: (onResult: OnResult) => void): void {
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
 * The operation and its keys without their variable parts; of a transaction, the first two steps.
 */
function kindOf(operation: Operation): string {
  if (operation.kind === "txn") return operation.success.slice(0, 2).map(kindOf).join();
  const keys = "key" in operation ? operation.key : "prefix" in operation ? operation.prefix : "";
  // The name of a worker, in the key of a running job, contains a slash.
  return `${operation.kind} ${keys.replace(/~.*$/, "").replace(/[^/]*$/, "")}`;
}

/** While `work` runs, the requests of these processes pass through `Process.submit`. */
export function withStalls<T>(processes: readonly Process[], work: () => T): T {
  const { submit } = Client.prototype;
  Client.prototype.submit = function (this: Client, request, onResult) {
    const send = (callback: OnResult): void => submit.call(this, request, callback);
    const process = processes.findLast(({ machine }) => machine.clock === this.clock);
    if (process === undefined) send(onResult);
    else process.submit(request, onResult, send);
  };
  try {
    return work();
  } finally {
    Client.prototype.submit = submit;
  }
}
