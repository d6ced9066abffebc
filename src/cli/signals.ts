/**
 * Receives SIGINT, SIGTERM and SIGHUP as values to await. While an instance exists, these signals do
 * not end the process.
 */

/**
 * One Ctrl-C can arrive twice (from the terminal, and forwarded by a parent process such as npm),
 * or after it has already ended the command. A second Ctrl-C of the user comes later than this.
 */
export const duplicateSignalMs = 300;

import { interruptibleBy } from "../platform/interruptible.ts";

const signalNames = ["SIGINT", "SIGTERM", "SIGHUP"] as const;
export type SignalName = (typeof signalNames)[number];

export class Signals {
  readonly #pending: SignalName[] = [];
  readonly #now: () => number;
  #lastSignalAt = Number.NEGATIVE_INFINITY;
  #resolveNext: ((name: SignalName) => void) | null = null;

  constructor(now: () => number = () => performance.now()) {
    this.#now = now;
    for (const name of signalNames) process.on(name, this.raise);
  }

  /**
   * Delivers a signal. Callers in raw terminal mode call it for Ctrl-C. A signal that arrives twice
   * at once, from the terminal and from a parent process, counts once.
   */
  readonly raise = (name: SignalName): void => {
    const now = this.#now();
    if (now - this.#lastSignalAt < duplicateSignalMs) return;
    this.#lastSignalAt = now;
    const resolve = this.#resolveNext;
    this.#resolveNext = null;
    if (resolve === null) this.#pending.push(name);
    else resolve(name);
  };

  /** Resolves with the next signal. Only the promise of the latest call is resolved. */
  next(): Promise<SignalName> {
    const pending = this.#pending.shift();
    if (pending !== undefined) return Promise.resolve(pending);
    return new Promise((resolve) => {
      this.#resolveNext = resolve;
    });
  }

  /** If the last signal may arrive a second time, that must not end the process either. */
  close(): void {
    const removeListeners = (): void => {
      for (const name of signalNames) process.off(name, this.raise);
    };
    const remainingMs = this.#lastSignalAt + duplicateSignalMs - this.#now();
    if (remainingMs > 0) setTimeout(removeListeners, remainingMs).unref();
    else removeListeners();
  }
}

/** The signal that interrupts a command, both to await and to check. */
export function createInterruption() {
  const { promise, resolve } = Promise.withResolvers<SignalName>();
  let received: SignalName | null = null;
  const interrupt = (signal: SignalName): void => {
    received = signal;
    resolve(signal);
  };
  return { interrupt, interrupted: promise, interruptedBy: () => received };
}

/** Thrown by a command that a signal has ended. */
export class Interrupted extends Error {
  readonly signal: SignalName;

  constructor(signal: SignalName) {
    super(`interrupted by ${signal}`);
    this.signal = signal;
  }
}

/**
 * Calls `poll` repeatedly, with a pause of `everyMs`, until a signal arrives. Returns the signal. A long `poll` should end
 * early when `isInterrupted` returns true.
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
