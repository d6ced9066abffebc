/**
 * The HTTP server, or that for etcd clients, as a child process of a node or of `cluster up`. If it crashes, it is started again. It ends when its parent does.
 */
import { errorMessage } from "../base/error.ts";
import { spawnProgram } from "../platform/child-process.ts";

const timing = {
  /** Pause before a restart. Doubles with every crash, up to the maximum. */
  restartMsMin: 200,
  restartMsMax: 30_000,
  /** After this time without a crash, the pause is the shortest again. */
  stableMs: 60_000,
} as const;

type GatewayProcessOptions = {
  readonly command: "gateway" | "etcd";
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

  constructor(options: GatewayProcessOptions) {
    this.#options = options;
    this.#start();
  }

  #start(): void {
    const { command, flags, logPath, onListening } = this.#options;
    const startedAt = performance.now();
    try {
      this.#child = spawnProgram(["cluster", command, ...flags], logPath, {
        serialization: "json",
        ipc: (message) => onListening((message as GatewayMessage).port),
      });
    } catch (error) {
      return this.#restartLater(errorMessage(error));
    }
    void this.#child.exited.then((exitCode) => {
      this.#child = null;
      if (performance.now() - startedAt > timing.stableMs) this.#pauseMs = timing.restartMsMin;
      this.#restartLater(`it has ended with exit code ${exitCode}`);
    });
  }

  #restartLater(reason: string): void {
    if (this.#isStopped) return;
    this.#options.onFailed?.(reason, this.#pauseMs);
    this.#restart = setTimeout(() => this.#start(), this.#pauseMs);
    this.#pauseMs = Math.min(2 * this.#pauseMs, timing.restartMsMax);
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    clearTimeout(this.#restart);
    this.#child?.kill("SIGTERM");
    await this.#child?.exited;
  }
}

/** Sent to the parent once the server accepts connections. */
export type GatewayMessage = { readonly port: number };
