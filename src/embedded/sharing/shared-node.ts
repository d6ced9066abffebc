/**
 * Implements `open({ shared: true })`. If the folder is free, this process runs the node. Otherwise
 * this process connects as a guest to the process that runs the node, called the serving process.
 *
 * When the serving process exits, the guest that wins the takeover lock starts the node. Sessions
 * and leases are stored in the journal, so to clients the takeover looks like a node restart.
 */
import { formatAddress } from "../../base/address.ts";
import { exitCodes, OperatorError } from "../../base/error.ts";
import { addMs } from "../../base/ids.ts";
import { BoatError } from "../../index.ts";
import { folderLostError } from "../../node/folder-lost.ts";
import { lockTakeover } from "../../platform/locks/takeover-lock.ts";
import { systemClock } from "../../platform/system.ts";
import type { DirectClients } from "../direct-route.ts";
import { toBoatError } from "../errors.ts";
import { describeFailure } from "../failure.ts";
import type { Access, Held, Opener, Task, Welcome } from "../messages.ts";
import {
  type Listeners,
  NodeThread,
  printProblems,
  type RunningNode,
  throwIfAborted,
} from "../node-thread.ts";
import type { Settings } from "../options.ts";
import type { ClientNetwork } from "../thread-network.ts";
import { hasNetworkSettings, networkSettings, type Tuning, tuningOf } from "./folder-settings.ts";
import type { Frames } from "./frames.ts";
import { enter, findServingProcess, type Place, pause } from "./greeting.ts";

const timing = {
  /**
   * The initial retry delay, used when the folder is locked but the serving process does not accept
   * connections. The delay doubles with each retry, up to `retryMsMax`.
   */
  retryMsMin: 10,
  retryMsMax: 1000,
  /**
   * The polling interval while another process is taking over the node. That process could be
   * suspended, so the wait is limited to `takeoverMsMax`.
   */
  takeoverPollMs: 15,
  takeoverMsMax: 3000,
  /** A warning is logged if the wait for the serving process takes longer than this. */
  warningMs: 5000,
} as const;

/**
 * The two ways for clients to reach the node without a UDP socket. They use `direct` when this
 * caller runs the node, and `network` when another caller runs it and the node has no port.
 */
export type ClientWays = { readonly network: ClientNetwork; readonly direct: DirectClients };

type Role =
  | { readonly kind: "serving"; readonly thread: NodeThread; readonly access: Access }
  | ({ readonly kind: "guest"; readonly frames: Frames } & Welcome);

export class SharedNode implements RunningNode {
  readonly #network: ClientNetwork;
  readonly #direct: DirectClients;
  readonly #listeners: Listeners;
  readonly #backup: string | null;
  readonly #opener: Opener;
  #settings: Settings;
  #lastTuning: Tuning = {};
  #awaitsRestore: boolean;
  readonly #hasBackup: boolean;
  readonly #stopping = new AbortController();
  readonly #failed = Promise.withResolvers<BoatError>();
  /** Whether this process runs the node or is a guest. Null while a takeover is in progress. */
  #role: Role | null = null;
  /**
   * The node ID and access settings derived from this caller's own options. Null until a worker
   * thread has validated the options and found the folder locked.
   */
  #own: Held | null = null;
  /**
   * The connection details that were given to the clients. If another process takes over the node,
   * these details must stay the same.
   */
  #access: Access | null = null;
  #ended = Promise.resolve();
  /**
   * Whether this caller is waiting for a node to start, either in this process or in the serving
   * process.
   */
  #isNodeStarting = false;

  constructor(
    {
      settings,
      backup = null,
      awaitsRestore = false,
      hasBackup = false,
    }: Pick<Task, "settings" | "backup" | "awaitsRestore" | "hasBackup">,
    listeners: Listeners,
    { network, direct }: ClientWays,
  ) {
    this.#settings = settings;
    this.#backup = backup;
    this.#awaitsRestore = awaitsRestore;
    this.#hasBackup = hasBackup;
    this.#opener = { tuning: tuningOf(settings), network: networkSettings(settings), backup };
    this.#network = network;
    network.isNodeReplaying = () => this.#isNodeStarting;
    this.#direct = direct;
    this.#listeners = listeners;
  }

  /**
   * Resolves once the node is serving, in this process or another. Rejects with a BoatError on
   * failure.
   */
  async start(): Promise<Access> {
    const { signal } = this.#listeners;
    const abort = (): void => this.#stopping.abort(signal?.reason);
    throwIfAborted(signal);
    signal?.addEventListener("abort", abort);
    const role = await this.#attach().finally(() => signal?.removeEventListener("abort", abort));
    this.#ended = this.#follow(role);
    return role.access;
  }

  get failed(): Promise<BoatError> {
    return this.#failed.promise;
  }

  /**
   * Returns whether this process is responsible for writing to the location in its `backup` option.
   * The serving process always writes to its own backup location. If guests specify a different
   * location, one of those guests writes to that location.
   */
  readonly makesBackup = (): boolean =>
    this.#role?.kind === "serving" || (this.#role !== null && this.#role.backup !== this.#backup);

  admitOpeners(): void {
    this.#awaitsRestore = false;
    if (this.#role?.kind === "serving") this.#role.thread.admitOpeners();
  }

  async stop(lastWork?: Promise<void>): Promise<void> {
    // Stop the thread before any other `await`, so that a subsequent `open` call sees that the
    // thread is stopping and waits for it to exit.
    if (this.#role?.kind === "serving") await this.#role.thread.stop(lastWork);
    else await lastWork;
    this.#stopping.abort();
    await this.#leave();
    await this.#ended;
  }

  async #leave(): Promise<void> {
    if (this.#role?.kind === "guest") this.#role.frames.close();
    else await this.#role?.thread.stop();
  }

  /**
   * Whenever the connection to the serving process closes, either reconnects or takes over the
   * node. Returns once this process has taken over, or once this instance has stopped or failed.
   */
  async #follow(first: Role): Promise<void> {
    const { signal } = this.#stopping;
    try {
      let role = first;
      while (role.kind === "guest") {
        await role.frames.closed;
        this.#role = null;
        this.#network.link(null);
        role = await this.#attach();
        if (role.kind === "serving") this.#log("info", "this process has taken over the node");
      }
      void role.thread.failed.then(this.#failed.resolve);
    } catch (error) {
      if (!signal.aborted) this.#failed.resolve(error as BoatError);
    }
  }

  async #attach(): Promise<Role> {
    const { signal } = this.#stopping;
    try {
      for (let pauseMs = 0; ;) {
        throwIfAborted(signal);
        this.#role =
          this.#own === null ? await this.#hold() : await this.#visitOrTakeOver(this.#own);
        if (this.#role !== null) break;
        await pause(pauseMs);
        pauseMs = Math.min(timing.retryMsMax, Math.max(timing.retryMsMin, 2 * pauseMs));
      }
      throwIfAborted(signal);
      this.#adopt(this.#role);
      if (!this.#awaitsRestore) this.admitOpeners();
      return this.#role;
    } catch (error) {
      await this.#leave();
      throw error instanceof BoatError
        ? error
        : toBoatError(describeFailure(error), this.#settings.data);
    }
  }

  async #visitOrTakeOver({ node }: Held): Promise<Role | null> {
    const patientUntil = addMs(systemClock.now(), timing.takeoverMsMax);
    for (; ; await pause(timing.takeoverPollMs)) {
      const guest = await this.#visit(false);
      if (guest !== null) return guest;
      throwIfAborted(this.#stopping.signal);
      const lock = await lockTakeover(this.#settings.data, node);
      if (lock === null && systemClock.now() < patientUntil) continue;
      try {
        // Try to connect again, because another guest may have taken over the node since our last
        // attempt.
        return (await this.#visit(false)) ?? (await this.#hold());
      } finally {
        lock?.release();
      }
    }
  }

  /**
   * Tries to start the node in this process, and connects as a guest if the folder is locked.
   * Returns null if the folder was locked but the serving process exited before this process could
   * connect.
   */
  async #hold(): Promise<Role | null> {
    const task = {
      call: "open",
      isShared: true,
      settings: this.#settings,
      backup: this.#backup,
      cluster: this.#access?.cluster ?? null,
      lastTuning: this.#lastTuning,
      awaitsRestore: this.#awaitsRestore,
      hasBackup: this.#hasBackup,
    } as const;
    const listeners = { ...this.#listeners, signal: this.#stopping.signal };
    this.#isNodeStarting = true;
    const { thread, result } = await NodeThread.start(task, listeners, this.#direct).finally(() => {
      this.#isNodeStarting = false;
    });
    if (result.kind === "serving") return { kind: "serving", thread, access: result.access };
    await thread.stop();
    this.#own = result;
    return this.#visit(true);
  }

  /**
   * Tries to connect as a guest to the process that serves the folder. Returns null if there is no
   * such process. Pass true for `isHeld` if this process has just tried to start its own node and
   * found the folder locked.
   */
  async #visit(isHeld: boolean): Promise<Role | null> {
    if (this.#own === null) return null;
    const place: Place = { folder: this.#settings.data, node: this.#own.node };
    const { signal } = this.#stopping;
    const cancelWarning = systemClock.scheduleAt(addMs(systemClock.now(), timing.warningMs), () =>
      this.#log(
        "warn",
        `waiting for the process that owns ${place.folder}: ${this.#isNodeStarting ? "its node is replaying its log" : "it is suspended, or its node is still starting"}`,
      ),
    );
    try {
      const serving = await findServingProcess(place, signal);
      if (serving.kind === "unshared" && isHeld) throw unsharedError(place);
      if (serving.kind !== "serving") return null;
      this.#isNodeStarting = serving.hello.isStarting;
      const welcome = await enter(serving, place, signal, this.#opener);
      return welcome && { ...welcome, kind: "guest", frames: serving.frames };
    } finally {
      this.#isNodeStarting = false;
      cancelWarning();
    }
  }

  /**
   * Switches the clients over to the node that `role` describes. Throws if the node's settings
   * conflict with this caller's options, or if the node has a different cluster ID from the one the
   * clients used before.
   */
  #adopt(role: Role): void {
    const { data } = this.#settings;
    if (this.#access !== null && this.#access.cluster !== role.access.cluster)
      throw folderLostError(data);
    if (role.kind === "guest") {
      this.#lastTuning = role.tuning;
      const inherits = this.#access === null && !hasNetworkSettings(this.#settings);
      // Inherit the serving process's network options. For example, a script may open the folder of
      // a cluster member. If the script later takes over the node, the node must keep running as
      // that same member.
      if (inherits)
        this.#settings = { ...this.#settings, ...role.settings, id: this.#own?.node ?? 1 };
      const expected = inherits ? role.access : (this.#access ?? this.#own?.access ?? role.access);
      if (describeAccess(expected) !== describeAccess(role.access))
        throw otherOptionsError(data, { own: expected, serving: role.access });
      role.frames.onDatagrams = this.#network.receive;
      this.#network.link(role.frames.sendDatagrams);
    }
    this.#access ??= role.access;
  }

  #log(level: "info" | "warn", message: string): void {
    // Log from a microtask, so that an exception in the application's `log` function cannot abort
    // the takeover.
    queueMicrotask(() => (this.#listeners.log ?? printProblems)({ level, message }));
  }
}

type Way = Pick<Access, "nodes" | "hasPort" | "secretFile">;

/**
 * Describes the settings that a client depends on, for comparison and for error messages. The
 * description leaves out the path of the secret file, because that path can differ between two
 * releases of an application.
 */
const describeAccess = ({ nodes: [own], hasPort, secretFile }: Way): string =>
  `${hasPort && own !== undefined ? `the address ${formatAddress(own.address)}` : "no port"} and ${secretFile === null ? "no" : "a"} secret`;

const otherOptionsError = (folder: string, ways: Record<"own" | "serving", Way>): OperatorError =>
  new OperatorError({
    code: "folder-locked",
    message: `${folder} is already open with different options`,
    reason: `its node has ${describeAccess(ways.serving)}, but this caller expects ${describeAccess(ways.own)}`,
    suggestions: [
      "pass the address and the secret in every application that opens the folder",
      "to change the address or the secret, first stop all processes that use the folder",
    ],
    exitCode: exitCodes.environment,
  });

const unsharedError = ({ folder, node }: Place): OperatorError =>
  new OperatorError({
    code: "folder-locked",
    message: `node ${node} is already running on ${folder}`,
    reason: "its process cannot share it, because it is `rusty-boat node` or an earlier release",
    suggestions: ["stop that process", "use `connect` if the node listens on a port"],
    exitCode: exitCodes.environment,
  });
