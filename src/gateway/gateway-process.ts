/**
 * Runs the HTTP or etcd gateway as a child process of a node or of `cluster up`. The parent
 * restarts the child after a crash. When the parent exits, the child exits too.
 */
import { errorMessage } from "../base/error.ts";
import { describeExit, exitOf, spawnProgram } from "../platform/child-process.ts";
import { stopTiming } from "./stop-timing.ts";

const timing = {
  /** Initial delay before a restart. It doubles with every crash, up to `restartMsMax`. */
  restartMsMin: 200,
  restartMsMax: 30_000,
  /** The restart delay is reset once the process has run for this long without crashing. */
  stableMs: 60_000,
  /** The process is considered down if it sends no message for this long. */
  silentMs: 5000,
} as const;

/** Maximum length of a problem description, which is included in the node's status. */
const problemCharactersMax = 300;

export const gatewayNames = { gateway: "HTTP", etcd: "the etcd API" } as const;

type GatewayProcessOptions = {
  readonly command: keyof typeof gatewayNames;
  /** The flags to pass to `cluster gateway` or `cluster etcd`. */
  readonly flags: readonly string[];
  /** The log file for the child's output, or null to use stderr. */
  readonly logPath: string | null;
  /** Called when the server starts accepting connections. */
  readonly onListening: (port: number) => void;
  /**
   * Called when the process fails to start or exits unexpectedly. The process will be restarted
   * after `restartMs`.
   */
  readonly onFailed?: (reason: string, restartMs: number) => void;
};

export class GatewayProcess {
  readonly #options: GatewayProcessOptions;
  #child: Bun.Subprocess | null = null;
  #restart: ReturnType<typeof setTimeout> | undefined;
  #pauseMs: number = timing.restartMsMin;
  #isStopped = false;
  /**
   * When the running gateway process last reported that it was listening, or null if it has not
   * done so yet.
   */
  #heardAt: number | null = null;
  /**
   * The problem that the current process reported, or the reason that the previous process exited.
   */
  #problem: string | null = null;

  constructor(options: GatewayProcessOptions) {
    this.#options = options;
    this.#start();
  }

  /** True until the first process has either started listening or failed. */
  get isStarting(): boolean {
    return this.#heardAt === null && this.#problem === null;
  }

  /** A message that explains why clients cannot use the server, or null if it is working. */
  get problem(): string | null {
    const isSilent = this.#heardAt !== null && performance.now() - this.#heardAt > timing.silentMs;
    const own = isSilent ? "its process is not responding" : this.#problem;
    const reason = this.isStarting ? "its process is starting" : own;
    if (reason === null) return null;
    const name = gatewayNames[this.#options.command];
    return `${name} is not being served: ${reason}`.slice(0, problemCharactersMax).toWellFormed();
  }

  #start(): void {
    const { command, flags, logPath, onListening } = this.#options;
    const startedAt = performance.now();
    let failure: string | null = null;
    const onMessage = (message: GatewayMessage): void => {
      if (message.port === null) failure = message.problem;
      if (this.#child !== child) return;
      this.#problem = message.problem ?? null;
      if (message.port === null) return;
      if (this.#heardAt === null) onListening(message.port);
      this.#heardAt = performance.now();
    };
    let child: Bun.Subprocess;
    try {
      child = spawnProgram(["cluster", command, ...flags], logPath, {
        serialization: "json",
        ipc: (message) => onMessage(message as GatewayMessage),
      });
    } catch (error) {
      return this.#restartLater(errorMessage(error));
    }
    this.#child = child;
    void child.exited.then(() => {
      this.#child = null;
      if (performance.now() - startedAt > timing.stableMs) this.#pauseMs = timing.restartMsMin;
      this.#restartLater(failure ?? `its process has stopped (${describeExit(exitOf(child))})`);
    });
  }

  #restartLater(reason: string): void {
    this.#heardAt = null;
    this.#problem = this.#isStopped ? "it has stopped" : reason;
    if (this.#isStopped) return;
    this.#options.onFailed?.(reason, this.#pauseMs);
    this.#restart = setTimeout(() => this.#start(), this.#pauseMs);
    this.#pauseMs = Math.min(2 * this.#pauseMs, timing.restartMsMax);
  }

  /**
   * Stops the gateway process gracefully, letting its open calls finish. Resolves when the process
   * has exited. A process that is still running after `stopTiming.killMs` is killed.
   */
  async stop(): Promise<void> {
    this.#end("SIGTERM");
    const timer = setTimeout(() => this.kill(), stopTiming.killMs).unref();
    await this.#child?.exited;
    clearTimeout(timer);
  }

  kill(): void {
    this.#end("SIGKILL");
  }

  #end(signal: "SIGTERM" | "SIGKILL"): void {
    this.#isStopped = true;
    clearTimeout(this.#restart);
    this.#child?.kill(signal);
  }
}

/**
 * The status message that a gateway sends to its parent process. A running gateway sends this
 * message twice a second. A gateway that cannot start sends the message once, with a null port.
 */
export type GatewayMessage = { readonly port: number | null; readonly problem: string | null };

/**
 * The message that `cluster up` sends to its nodes to report problems with the shared gateways. The
 * nodes include these problems in their own status.
 */
export type GatewayProblems = { readonly kind: "gateways"; readonly problems: readonly string[] };

export const isGatewayProblems = (message: unknown): message is GatewayProblems =>
  (message as Partial<GatewayProblems> | null)?.kind === "gateways";
