/**
 * Runs the node for a data folder that this thread has locked. The node is restarted if another
 * client of the shared node supplies new options (see sharing/folder-settings.ts). The locks stay
 * held during a restart, so no other process can take over the folder.
 *
 *     starting ──▶ serving ◀──▶ restarting      any state ──▶ stopping
 */
import { isDeepStrictEqual } from "node:util";
import { assert, must } from "../base/assert.ts";
import { formatBytes } from "../base/byte-size.ts";
import { errorMessage } from "../base/error.ts";
import { quotaWarningShare } from "../machine/quota.ts";
import { budgetsFor } from "../node/budgets.ts";
import type { NodeConfig } from "../node/config.ts";
import type { Logger } from "../node/logger.ts";
import type { Admission, NodeHandle } from "../node/start-node.ts";
import { toNodeConfig } from "./config.ts";
import type { Task } from "./messages.ts";
import type { Settings } from "./options.ts";
import {
  hasNetworkSettings,
  inheritTuning,
  mergeTuning,
  type NetworkSettings,
  type Tuning,
  tuningOf,
} from "./sharing/folder-settings.ts";

/** A node that has started and been admitted to its cluster, along with its options. */
type Run = {
  readonly settings: Settings;
  readonly config: NodeConfig;
  readonly admission: Admission;
};

export class HeldNode {
  readonly #task: Task;
  readonly #startNode: (config: NodeConfig) => NodeHandle;
  readonly #log: Logger;
  readonly #ended = Promise.withResolvers<void>();
  #state: "starting" | "serving" | "restarting" | "stopping" = "starting";
  /** The merged tuning options of this process and the other clients of the shared node. */
  #tuning: Tuning;
  #node: NodeHandle | null = null;
  #run: Run | null = null;

  constructor(task: Task, startNode: (config: NodeConfig) => NodeHandle, log: Logger) {
    this.#task = task;
    this.#startNode = startNode;
    this.#log = log;
    this.#tuning = tuningOf(task.settings);
    // Avoid an unhandled rejection. A failure that happens before `start` returns is thrown from
    // `start`.
    this.#ended.promise.catch(() => undefined);
  }

  /** Resolves when the node has stopped for good, and rejects if it fails. */
  get ended(): Promise<void> {
    return this.#ended.promise;
  }

  get run(): Run {
    return must(this.#run, "the node has started");
  }

  /** Starts the node. Resolves to false if it was stopped before it finished starting. */
  start(): Promise<boolean> {
    assert(this.#run === null, "the node starts once");
    return this.#start(this.#withTuning(this.#task.settings));
  }

  stop(options?: Parameters<NodeHandle["stop"]>[0]): Promise<void> {
    this.#state = "stopping";
    return this.#node?.stop(options) ?? Promise.resolve();
  }

  /**
   * Applies the options of another client of the shared node. If the options change the node's
   * configuration, this method restarts the node. If the restart fails, the node starts again with
   * the previous options. Returns whether the node's options changed. Calls must not overlap.
   */
  async adopt(tuning: Tuning, network: NetworkSettings): Promise<boolean> {
    if (this.#state !== "serving") return false;
    const former = this.run.settings;
    const formerTuning = this.#tuning;
    this.#tuning = this.#withRoomForStore(mergeTuning(formerTuning, tuning));
    // Accept network options from another `open` call only if this application set the `shared`
    // option. Without that opt-in, the application would not expect its node to open a port at
    // another program's request.
    const mayAddNetwork = this.#task.isShared === true && !hasNetworkSettings(former);
    const settings = this.#withTuning({ ...former, ...(mayAddNetwork && network) });
    if (isDeepStrictEqual(settings, former)) return false;
    this.#log.info("restarting the node with the options of another `open` call on its folder");
    this.#state = "restarting";
    try {
      await this.#node?.stop();
      await this.#start(settings).catch((error: unknown) => {
        this.#log.warn(
          `the options of another \`open\` call cannot be used here: ${errorMessage(error)}`,
        );
        this.#tuning = formerTuning;
        return this.#start(former);
      });
    } catch (error) {
      this.#ended.reject(error);
    }
    return this.run.settings !== former;
  }

  /**
   * Drops `memoryBytes` from the options if the resulting quota would leave the store nearly full.
   * Otherwise, a script that opens the folder with a small `memoryBytes` could push a running
   * application's store over the quota.
   */
  #withRoomForStore(tuning: Tuning): Tuning {
    const { memoryBytes, ...others } = tuning;
    const { config, admission } = this.run;
    if (memoryBytes === undefined || !(memoryBytes < config.memoryBytesMax)) return tuning;
    const { storeBytes } = budgetsFor({ ...config, memoryBytes, diskBytes: Infinity });
    if (admission.storeBytes() < quotaWarningShare * storeBytes) return tuning;
    this.#log.warn(
      `another \`open\` call passed a \`memoryBytes\` of ${formatBytes(memoryBytes)}, which is too small for this store, so the node keeps its current limit`,
    );
    return others;
  }

  #withTuning(settings: Settings): Settings {
    const { memoryBytes: _, heartbeatMs: __, electionMs: ___, ...others } = settings;
    return { ...others, ...inheritTuning(this.#tuning, { last: this.#task.lastTuning ?? {} }) };
  }

  async #start(settings: Settings): Promise<boolean> {
    const admitted = this.#isStopping() ? null : await this.#admit(settings);
    if (admitted === null) {
      this.#ended.resolve();
      return false;
    }
    this.#run = admitted;
    if (!this.#isStopping()) this.#state = "serving";
    this.#node!.stopped.then(() => {
      if (this.#isStopping()) this.#ended.resolve();
    }, this.#ended.reject);
    return true;
  }

  async #admit(settings: Settings): Promise<Run | null> {
    const config = toNodeConfig(settings, this.#task.call);
    this.#node = this.#startNode(config);
    const admission = await Promise.race([this.#node.admitted, this.#node.stopped]);
    return admission === undefined ? null : { settings, config, admission };
  }

  #isStopping(): boolean {
    return this.#state === "stopping";
  }
}
