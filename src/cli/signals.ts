/**
 * Turns SIGINT, SIGTERM and SIGHUP into values that can be awaited. These signals do not terminate
 * the process while a `Signals` instance is open. Under `nohup`, SIGHUP stays ignored.
 */

/**
 * The window within which a second signal is treated as a duplicate. A single Ctrl-C can arrive
 * twice: once from the terminal, and once forwarded by a parent process such as npm. The duplicate
 * may even arrive after the command has stopped. A user takes longer than this window to press
 * Ctrl-C again on purpose.
 */
export const duplicateSignalMs = 300;

import { hasControllingTerminal, signalsToHandle } from "../platform/hangup.ts";
import { interruptibleBy } from "../platform/interruptible.ts";

const signalNames = ["SIGINT", "SIGTERM", "SIGHUP"] as const;
export type SignalName = (typeof signalNames)[number];

/**
 * How a Ctrl-C that is meant to end this process has arrived. A terminal in raw mode delivers it as a
 * keystroke, and signals no process.
 */
let interruptSource: "signal" | "keystroke" | null = null;

export function recordInterrupt(source: "signal" | "keystroke" = "signal"): void {
  interruptSource ??= source;
}

/** Call this if Ctrl-C had another meaning, for example because a child process has handled it. */
export function dismissInterrupt(): void {
  interruptSource = null;
}

/**
 * Ends the process. After Ctrl-C, the process dies of SIGINT, because a shell continues its script if
 * a command exits in any other way. Where that is impossible, as on Windows or for PID 1, the exit
 * code is 130.
 */
export function exitProcess(code: number): never {
  if (interruptSource === null) process.exit(code);
  // The signal is raised after the other exit handlers have run.
  if (process.platform !== "win32")
    process.once("exit", () => {
      process.removeAllListeners("SIGINT");
      // The shell must receive the signal too. If the terminal has not sent it to the foreground
      // process group, we do.
      const isForGroup = interruptSource === "keystroke" && hasControllingTerminal();
      process.kill(isForGroup ? 0 : process.pid, "SIGINT");
    });
  process.exit(signalExitCode("SIGINT"));
}

export class Signals {
  readonly #pending: SignalName[] = [];
  readonly #now: () => number;
  #lastSignalAt = Number.NEGATIVE_INFINITY;
  #resolveNext: ((name: SignalName) => void) | null = null;

  constructor(now: () => number = () => performance.now()) {
    this.#now = now;
    for (const name of signalsToHandle(signalNames)) process.on(name, this.raise);
  }

  /**
   * Delivers a signal. In raw mode the terminal does not send SIGINT for Ctrl-C, so the code that
   * reads the keystroke calls this instead. If a signal arrives twice in quick succession, for
   * example from both the terminal and a parent process, it is delivered only once.
   */
  readonly raise = (name: SignalName): void => {
    const now = this.#now();
    if (now - this.#lastSignalAt < duplicateSignalMs) return;
    this.#lastSignalAt = now;
    if (name === "SIGINT") recordInterrupt();
    const resolve = this.#resolveNext;
    this.#resolveNext = null;
    if (resolve === null) this.#pending.push(name);
    else resolve(name);
  };

  /**
   * Resolves with the next signal. Only one call can wait at a time: after a second call, the
   * promise from the first call never resolves.
   */
  next(): Promise<SignalName> {
    const pending = this.#pending.shift();
    if (pending !== undefined) return Promise.resolve(pending);
    return new Promise((resolve) => {
      this.#resolveNext = resolve;
    });
  }

  /**
   * Removes the signal handlers. If a duplicate of the last signal could still arrive, the removal
   * is delayed so that the duplicate does not kill the process.
   */
  close(): void {
    const removeListeners = (): void => {
      for (const name of signalNames) process.off(name, this.raise);
    };
    const remainingMs = this.#lastSignalAt + duplicateSignalMs - this.#now();
    if (remainingMs > 0) setTimeout(removeListeners, remainingMs).unref();
    else removeListeners();
  }
}

/**
 * Creates a holder for the signal that interrupts a command. The signal can be awaited with
 * `interrupted`, or checked synchronously with `interruptedBy`.
 */
export function createInterruption() {
  const { promise, resolve } = Promise.withResolvers<SignalName>();
  let received: SignalName | null = null;
  const interrupt = (signal: SignalName): void => {
    received = signal;
    resolve(signal);
  };
  return { interrupt, interrupted: promise, interruptedBy: () => received };
}

/** Thrown when a command is interrupted by a signal. */
export class Interrupted extends Error {
  readonly signal: SignalName;

  constructor(signal: SignalName) {
    super(`interrupted by ${signal}`);
    this.signal = signal;
  }
}

/**
 * Calls `poll` repeatedly, waiting `everyMs` between calls, until a signal arrives. Returns that
 * signal. A long-running `poll` should return early once `isInterrupted` returns true.
 */
export async function pollUntilSignal(
  everyMs: number,
  poll: (isInterrupted: () => boolean) => Promise<void>,
): Promise<SignalName> {
  const signals = new Signals();
  const { interrupt, interrupted, interruptedBy } = createInterruption();
  void signals.next().then(interrupt);
  const wait = interruptibleBy(interrupted);
  try {
    for (;;) {
      await poll(() => interruptedBy() !== null);
      const signal = await wait(Bun.sleep(everyMs));
      if (signal !== undefined) return signal;
    }
  } finally {
    signals.close();
  }
}

export const signalExitCode = (name: SignalName): 130 | 143 => (name === "SIGINT" ? 130 : 143);
