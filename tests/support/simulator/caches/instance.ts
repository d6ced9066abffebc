/**
 * One process of an application that uses caches through the library. Its clocks drift, and it can be
 * paused or suspended. Microtasks are drained after each event, so a run depends only on its seed.
 */
import { drainMicrotasks } from "bun:jsc";
import { must } from "../../../../src/base/assert.ts";
import { addMs, millis } from "../../../../src/base/ids.ts";
import type { Random } from "../../../../src/base/random.ts";
import type { ClientMachine } from "../../../../src/connection/client.ts";
import { Boat } from "../../../../src/library/boat.ts";
import { wellKnownKeys } from "../../../../src/protocol/encryption.ts";
import { SecureChannels } from "../../../../src/protocol/secure-channels.ts";
import { LocalClock } from "../../../../src/simulator/clock.ts";
import type { SimCluster } from "../../../../src/simulator/cluster.ts";

export type InstanceOptions = {
  readonly host: string;
  readonly random: Random;
  readonly clockRate: number;
  readonly cacheMemoryBytes: number;
};

export class Instance {
  readonly name: string;
  readonly boat: Boat;
  readonly #cluster: SimCluster;
  readonly #clock: LocalClock;
  /** The time that the monotonic clock has missed while the machine was suspended. */
  #suspendedMs = 0;
  /** The events that wait for the end of a pause. Null if the process is running. */
  #delayed: (() => void)[] | null = null;

  constructor(cluster: SimCluster, { host, random, clockRate, cacheMemoryBytes }: InstanceOptions) {
    const clock = new LocalClock(cluster.clock);
    clock.setRate(clockRate);
    this.name = host;
    this.#cluster = cluster;
    this.#clock = clock;
    const unixOffsetMs = cluster.clock.epochMs + random.below(100_000) / 7;
    const now = () => millis(clock.now() - this.#suspendedMs);
    const scheduleAt: ClientMachine["clock"]["scheduleAt"] = (time, callback) => {
      let isCanceled = false;
      const onTime = (): void => {
        if (isCanceled) return;
        if (now() >= time - 1e-6) callback();
        else cancel = schedule();
      };
      const schedule = () =>
        clock.scheduleAt(addMs(time, this.#suspendedMs), () => this.step(onTime));
      let cancel = schedule();
      return () => {
        isCanceled = true;
        cancel();
      };
    };
    const machine: ClientMachine = {
      clock: { now, scheduleAt, defer: (callback) => clock.defer(() => this.step(callback)) },
      holder: host,
      unixMs: () => Math.floor(unixOffsetMs + clock.now()),
      random: () => random,
      wait: (promise) => promise,
      openChannels: (options) => new SecureChannels(options),
      openSocket: async (_, { onDatagram }) =>
        cluster.network.open({ host, port: 1 }, (from, bytes) =>
          this.step(() => onDatagram(from, bytes)),
        ),
    };
    const nodes = [...cluster.servers.keys()].map((id) => ({ id, address: cluster.addressOf(id) }));
    const target = {
      nodes,
      cluster: cluster.clusterId,
      keys: wellKnownKeys,
      datagramBytesMax: 1200,
    };
    let opened: Boat | undefined;
    void Boat.open({ ...target, machine, cacheMemoryBytes }).then((boat) => {
      opened = boat;
    });
    drainMicrotasks();
    this.boat = must(opened, "a client opens without I/O");
  }

  /** Runs `callback` as one iteration of the event loop, as soon as the process is running. */
  step(callback: () => void): void {
    if (this.#delayed !== null) return void this.#delayed.push(callback);
    callback();
    drainMicrotasks();
  }

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.#cluster.clock.after(ms, () => this.step(resolve)));
  }

  /** While the machine is suspended, its monotonic clock stops too. */
  stop(how: "pause" | "suspend", ms: number): void {
    if (this.#delayed !== null) return;
    const delayed: (() => void)[] = [];
    const stoppedAt = this.#clock.now();
    this.#delayed = delayed;
    this.#cluster.clock.after(ms, () => {
      if (how === "suspend") this.#suspendedMs += this.#clock.now() - stoppedAt - 1e-6;
      this.#delayed = null;
      for (const callback of delayed) this.step(callback);
    });
  }
}
