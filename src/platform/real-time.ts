/**
 * Timers and a clock that keep running when a test runner fakes the global timers and clock. Fake
 * timers do not affect the nodes, so the client has to keep running too. If the client's clock were
 * frozen, the client would never retry a request or renew its locks.
 *
 * Most test runners replace the global functions, so it is usually enough to save the originals.
 * However, the functions may have been replaced before this module was loaded, and Bun freezes even
 * a saved `performance.now`. In these two cases the timers use `Atomics.waitAsync`, which no test
 * runner fakes. The clock then advances by counting the completed waits.
 */

const clockStepMs = 10;
const freezesSavedClock = "Bun" in globalThis;

/**
 * Detects a fake timer function by the properties that Jest, Vitest, Sinon and Bun add to it, or by
 * the name that `node:test` gives it.
 */
const isFake = (timer: object & { readonly name: string }): boolean =>
  "clock" in timer || "_isMockFunction" in timer || timer.name.startsWith("bound #");

type SetImmediate = (callback: () => void) => unknown;

const globalTimers = () => ({
  setTimeout,
  clearTimeout,
  // Jest's jsdom environment has no `setImmediate`.
  setImmediate:
    typeof setImmediate === "function" && !isFake(setImmediate)
      ? (setImmediate as SetImmediate)
      : null,
  now: performance.now.bind(performance),
  wereFake: isFake(setTimeout),
});

/** Returns a `setImmediate` that works whether fake timers are installed before or after this call. */
export const captureSetImmediate = (): SetImmediate =>
  globalTimers().setImmediate ?? ((callback) => afterWait(0, callback));

export class RealTime {
  #timers = globalTimers();
  #now = 0;
  #isCounting = false;
  #deferred: (() => void)[] = [];

  /**
   * Returns the milliseconds since the process started. The result can fall behind while timers are
   * faked, and catches up when the real timers are restored.
   */
  readonly now = (): number => {
    if (!this.#isFaked()) this.#now = this.#timers.now();
    else if (!this.#isCounting) this.#countTime();
    return this.#now;
  };

  readonly canLag = (): boolean => this.#isFaked();

  /** Calls `callback` after `ms` milliseconds. Returns a function that cancels the call. */
  after(ms: number, callback: () => void): () => void {
    if (this.#isFaked()) return afterWait(ms, callback);
    const { setTimeout, clearTimeout } = this.#timers;
    const timer = setTimeout(callback, ms);
    return () => clearTimeout(timer);
  }

  /**
   * Runs `callback` with `setImmediate`. All pending callbacks share a single `setImmediate` call.
   * If a callback resolves a promise, the code that awaits the promise therefore resumes only after
   * all the callbacks have run.
   *
   * The order matters on Bun, where the resumed code may call `expect().rejects`. That call waits
   * in a nested event loop, which does not run the outer loop's remaining immediates. If each
   * callback had its own immediate, a client whose callback had not run yet would stall forever.
   */
  readonly defer = (callback: () => void): void => {
    if (this.#deferred.push(callback) > 1) return;
    const { setImmediate } = this.#timers;
    if (setImmediate === null) return void afterWait(0, this.#runDeferred);
    try {
      setImmediate(this.#runDeferred);
    } catch {
      // The Edge runtime of Next.js defines `setImmediate` and `MessageChannel`, but both throw.
      const { setTimeout } = this.#timers;
      this.#timers = { ...this.#timers, setImmediate: (run) => setTimeout(run, 0) };
      setTimeout(this.#runDeferred, 0);
    }
  };

  readonly #runDeferred = (): void => {
    const callbacks = this.#deferred;
    this.#deferred = [];
    let started = 0;
    try {
      while (started < callbacks.length) callbacks[started++]!();
    } finally {
      while (started < callbacks.length) this.defer(callbacks[started++]!);
    }
  };

  #isFaked(): boolean {
    if (this.#timers.wereFake && !isFake(setTimeout)) this.#timers = globalTimers();
    return this.#timers.wereFake || (freezesSavedClock && "clock" in setTimeout);
  }

  #countTime(): void {
    this.#isCounting = true;
    afterWait(clockStepMs, () => {
      this.#isCounting = false;
      if (!this.#isFaked()) return;
      this.#now += clockStepMs;
      this.#countTime();
    });
  }
}

function afterWait(ms: number, callback: () => void): () => void {
  const cell = new Int32Array(new SharedArrayBuffer(4));
  // With a timeout of 0, `waitAsync` would return synchronously.
  const { value } = Atomics.waitAsync(cell, 0, 0, Math.max(1, ms));
  void Promise.resolve(value).then(() => cell[0] === 0 && callback());
  if (ms === 0) Atomics.notify(cell, 0);
  return () => {
    cell[0] = 1;
    Atomics.notify(cell, 0);
  };
}
