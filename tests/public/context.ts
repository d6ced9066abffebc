/** What a test of the suite can use. Every test receives a `Context` as its argument `t`. */
import { expect } from "bun:test";
import type { Boat, DisposeOptions } from "../../src/index.ts";
import type { TestCluster } from "../../src/testing.ts";
import { poll } from "../support/harness/poll.ts";
import { type CommandResult, isOwnBuild, run } from "./build.ts";
import type { Mark } from "./results.ts";
import type { Setup } from "./setups.ts";
import type { Warnings } from "./warnings.ts";

const never = new Promise<never>(() => undefined);

export class Context {
  /**
   * Two clients of one store. Tests share a real store, so each test then gets its own namespace.
   * To close a client, use one from `connect`.
   */
  readonly boat: Boat;
  readonly other: Boat;
  /** The prefix of the test's namespace, which is empty in a simulated cluster. */
  readonly prefix: string;
  /**
   * True in a simulated cluster of the suite's own commit. Only then can a test check exact times,
   * revisions or the text of a message, none of which is promised to stay the same.
   */
  readonly isExact: boolean;
  /** A test fails if the process emits a warning that was not passed to `warnings.expect`. */
  readonly warnings: Pick<Warnings, "expect" | "count">;
  readonly marks: Mark[] = [];
  readonly #setup: Setup;
  readonly #clients: Boat[] = [];
  readonly #ended = new AbortController();
  #hasKilledLeader = false;

  constructor(setup: Setup, prefix: string, warnings: Warnings) {
    this.warnings = warnings;
    this.#setup = setup;
    this.prefix = prefix;
    this.boat = prefix === "" ? setup.boat : setup.boat.namespace(prefix);
    this.other = prefix === "" ? setup.other : setup.other.namespace(prefix);
    this.isExact = isOwnBuild && setup.cluster !== null;
  }

  /** The cluster of a `test.simulated`. */
  get cluster(): TestCluster {
    if (this.#setup.cluster === null) throw new Error("only a `test.simulated` has a cluster");
    return this.#setup.cluster;
  }

  /** A monotonic time in milliseconds. */
  get now(): number {
    return this.#setup.cluster?.now ?? performance.now();
  }

  /** The wall-clock time in Unix milliseconds. */
  get timeOfDay(): number {
    return this.#setup.cluster?.timeOfDay ?? Date.now();
  }

  /**
   * Connects a client, which is closed when the test ends. It sees the same keys as `boat`, or all
   * keys if `isRoot` is true.
   */
  async connect({
    isRoot = false,
    ...options
  }: {
    isRoot?: boolean;
    secret?: string;
  } = {}): Promise<Boat> {
    const root = await this.#setup.connect(options);
    this.#clients.push(root);
    if (isRoot || this.prefix === "") return root;
    return Object.assign(root.namespace(this.prefix), {
      close: () => root.close(),
      dispose: (options: DisposeOptions) => root.dispose(options),
      [Symbol.asyncDispose]: () => root[Symbol.asyncDispose](),
    });
  }

  /** Returns a name that no other test uses, for things that have no namespace, like named keys. */
  unique(name: string): string {
    return this.prefix.replace("/", "-") + name;
  }

  /** Lets time pass, as the work of a handler does. To wait for a result, use `within`. */
  async sleep(ms: number): Promise<void> {
    if (this.#ended.signal.aborted) await never;
    await (this.#setup.cluster?.advance(ms) ?? Bun.sleep(ms));
  }

  /**
   * Waits until the assertions in `check` hold. If `isExact` is true, they must hold after exactly
   * `ms`. Otherwise they are retried, because another build or a busy machine can take longer.
   */
  async within(ms: number, check: () => unknown): Promise<void> {
    if (this.#setup.cluster === null) return void (await poll(check, this.#ended.signal));
    for (let triesLeft = this.isExact ? 0 : 5; ; triesLeft--) {
      await this.sleep(ms);
      try {
        return void (await check());
      } catch (error) {
        if (triesLeft === 0) throw error;
      }
    }
  }

  /** Matches a message that contains `text`. Unless `isExact` is true, it matches any message. */
  wording(text: string): string {
    return expect.stringContaining(this.isExact ? text : "");
  }

  /**
   * Kills the leader, or the holder of a shared folder, in a `test.alone`. Afterwards, use only
   * clients from `connect`, because `boat` and `other` may have been running the node.
   */
  async killLeader(): Promise<void> {
    this.#hasKilledLeader = true;
    await this.#setup.killLeader();
  }

  /** Runs a command of the executable against the store, in a `test.long`. */
  command(words: readonly string[], stdin = ""): Promise<CommandResult> {
    const [group = "", name = "", ...rest] = words;
    return run([group, name, ...this.#setup.flags, "--timeout=60s", ...rest], {
      stdin,
      signal: this.#ended.signal,
    });
  }

  /** Declares that the test fails with the last release, which lacks the feature. */
  newFeature(reason: string): void {
    this.marks.push({ kind: "new feature", reason });
  }

  /** Declares that the test fails with the last release, whose result was wrong. */
  wrongResult(reason: string): void {
    this.marks.push({ kind: "wrong result", reason });
  }

  async end(): Promise<void> {
    this.#ended.abort();
    for (const client of this.#clients) client.close();
    await Promise.all(this.#clients.map((client) => client.dispose()));
    if (this.#hasKilledLeader) await this.#setup.reconnect();
  }
}
