/**
 * The HTTP server, or that for etcd clients, as a child process of a node or of `cluster up`. If it crashes, it is started again. It ends when its parent does.
 */
import { errorMessage } from "../base/error.ts";
import { describeExit, exitOf, spawnProgram } from "../platform/child-process.ts";
import { stopTiming } from "./stop-timing.ts";

const timing = {
  /** Pause before a restart. Doubles with every crash, up to the maximum. */
  restartMsMin: 200,
  restartMsMax: 30_000,
  /** After this time without a crash, the pause is the shortest again. */
  stableMs: 60_000,
  /** After this time without a message, the process counts as down. */
  silentMs: 5000,
} as const;

/** A problem is part of the status of a node. */
const problemCharactersMax = 300;

export const gatewayNames = { gateway: "HTTP", etcd: "etcd's API" } as const;

type GatewayProcessOptions = {
  readonly command: keyof typeof gatewayNames;
  /** Flags of `cluster gateway` or `cluster etcd`. */
  readonly flags: readonly string[];
  /** null: the output goes to stderr. */
  readonly logPath: string | null;
  /** The server accepts connections. */
  readonly onListening: (port: number) => void;
  /** The process cannot be started, or has ended although it was not stopped. It is started again after `restartMs`. */
  readonly onFailed?: (reason: string, restartMs: number) => void;
};

export class GatewayProcess {
  readonly #options: GatewayProcessOptions;
  #child: Bun.Subprocess | null = null;
  #restart: ReturnType<typeof setTimeout> | undefined;
  #pauseMs: number = timing.restartMsMin;
  #isStopped = false;
  /** When the running process has last said that it listens; null: never. */
  #heardAt: number | null = null;
  /** Its own report, or why the previous process has ended. */
  #problem: string | null = null;

  constructor(options: GatewayProcessOptions) {
    this.#options = options;
    this.#start();
  }

  /** Whether the first process has neither listened nor failed. */
  get isStarting(): boolean {
    return this.#heardAt === null && this.#problem === null;
  }

  /** Why clients cannot use the server; null if they can. */
  get problem(): string | null {
    const isSilent = this.#heardAt !== null && performance.now() - this.#heardAt > timing.silentMs;
    const own = isSilent ? "its process does not respond" : this.#problem;
    const reason = this.isStarting ? "its process is starting" : own;
    if (reason === null) return null;
    const name = gatewayNames[this.#options.command];
    return `${name} is not served: ${reason}`.slice(0, problemCharactersMax).toWellFormed();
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
      this.#restartLater(failure ?? `its process has ended with ${describeExit(exitOf(child))}`);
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

  /** Resolves when the server has finished its open calls and ended, at the latest after `stopTiming.killMs`. */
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

/** Sent to the parent twice a second while the server accepts connections, or once without a port if it cannot start. */
export type GatewayMessage = { readonly port: number | null; readonly problem: string | null };

/** From `cluster up` to its nodes, which report the problems of the shared gateways as their own. */
export type GatewayProblems = { readonly kind: "gateways"; readonly problems: readonly string[] };

export const isGatewayProblems = (message: unknown): message is GatewayProblems =>
  (message as Partial<GatewayProblems> | null)?.kind === "gateways";
