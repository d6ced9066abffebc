/** Runs the server of one system, fills it, and times its writes and restarts. */
import { must } from "../../../src/base/assert.ts";
import type { Child, Host } from "../../shared/hosts.ts";
import { fail, say } from "../../shared/programs.ts";
import { number } from "../table.ts";
import type { Client, System } from "./systems.ts";

export const writesPerSecond = 200;
/** By default, etcd accepts at most 128 operations in a transaction. */
const batchItems = 125;
const batchesInFlight = 8;
const progressMs = 10_000;

export class Server {
  readonly #system: System;
  readonly #host: Host;
  #child: Child | null = null;
  #client: Client | null = null;
  /** The number of items that have been sent, which is also the number of the next item. */
  #items = 0;

  constructor(system: System, host: Host) {
    this.#system = system;
    this.#host = host;
  }

  get name(): string {
    return this.#system.name;
  }

  get #calls(): Client {
    return must(this.#client, "the server has been started");
  }

  /** Starts the server. If it exits before `stop` is called, the measurement fails. */
  async start(): Promise<void> {
    const child = this.#host.start(this.#system.words);
    this.#child = child;
    const ended = Promise.all([child.stdout.text(), child.stderr.text(), child.exited]);
    void ended.then(([stdout, stderr, code]) => {
      if (this.#child === child)
        fail(`${this.name} has exited with ${code}: ${(stdout + stderr).slice(-2000)}`);
    });
    this.#client = await this.#system.connect();
  }

  async stop(signal: NodeJS.Signals): Promise<void> {
    const child = this.#child;
    this.#client?.close();
    this.#client = null;
    this.#child = null;
    child?.kill(signal);
    await child?.exited;
  }

  async growTo(size: number): Promise<void> {
    const write = async (): Promise<void> => {
      while (this.#items < size) {
        const length = Math.min(batchItems, size - this.#items);
        await this.#calls.addMany(Array.from({ length }, () => this.#items++));
      }
    };
    const progress = setInterval(() => say(`    ${number(this.#items)} added`), progressMs);
    try {
      await Promise.all(Array.from({ length: batchesInFlight }, write));
    } finally {
      clearInterval(progress);
    }
  }

  /**
   * Adds items at a fixed rate, and returns the duration of each call in milliseconds. A call does
   * not wait for the previous one, so a pause of the server counts for every call that it delays.
   */
  async timeWrites(seconds: number): Promise<readonly number[]> {
    const calls: Promise<number>[] = [];
    const startedAt = performance.now();
    while (calls.length < seconds * writesPerSecond) {
      const waitMs = startedAt + (1000 * calls.length) / writesPerSecond - performance.now();
      if (waitMs > 0) await Bun.sleep(waitMs);
      const sentAt = performance.now();
      calls.push(this.#calls.add(this.#items++).then(() => performance.now() - sentAt));
    }
    return Promise.all(calls);
  }

  /** Returns the seconds from the signal until a new client has added an item and counted all. */
  async timeRestart(signal: NodeJS.Signals): Promise<number> {
    const startedAt = performance.now();
    await this.stop(signal);
    await this.start();
    await this.#calls.add(this.#items++);
    const count = await this.#calls.count();
    if (count !== this.#items)
      throw new Error(`after ${signal}, ${this.name} has ${count} items instead of ${this.#items}`);
    return (performance.now() - startedAt) / 1000;
  }
}
