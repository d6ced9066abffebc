/**
 * Timers and a clock that keep running when a test runner fakes the global ones. The nodes keep real time, so a client with a frozen
 * clock would never repeat a request, nor renew its locks.
 *
 * Most runners replace the global functions, so it is enough to keep the originals. That fails if they are replaced before this
 * module is loaded, and on Bun, which fakes them in place. Then `Atomics.waitAsync`, which no runner fakes, is the timer, and the clock counts its waits.
 */

const clockStepMs = 10;

/** The marks of Jest, Vitest, Sinon and Bun, and the name that `node:test` gives its function. */
const isFake = (timer: object & { readonly name: string }): boolean =>
  "clock" in timer || "_isMockFunction" in timer || timer.name.startsWith("bound #");

const globalTimers = () => ({
  setTimeout,
  clearTimeout,
  // Jest with jsdom has none.
  setImmediate: typeof setImmediate === "function" && !isFake(setImmediate) ? setImmediate : null,
  now: performance.now.bind(performance),
  wereFake: isFake(setTimeout),
});

export class RealTime {
  #timers = globalTimers();
  #now = 0;
  #isCounting = false;
  #deferred: (() => void)[] = [];

  /** Milliseconds since the process started. It lags after fake timers, until they are removed. */
  readonly now = (): number => {
    if (!this.#isFaked()) this.#now = this.#timers.now();
    else if (!this.#isCounting) this.#countTime();
    return this.#now;
  };

  /** Returns a function that cancels the call. */
  after(ms: number, callback: () => void): () => void {
    if (this.#isFaked()) return afterWait(ms, callback);
    const { setTimeout, clearTimeout } = this.#timers;
    const timer = setTimeout(callback, ms);
    return () => clearTimeout(timer);
  }

  /**
   * All callbacks of a turn run together, before any promise that they resolve continues. Bun's `expect().rejects` waits in a nested
   * event loop, which lacks the remaining immediates of the outer one: another client whose turn was among them would stop for good.
   */
  readonly defer = (callback: () => void): void => {
    if (this.#deferred.push(callback) > 1) return;
    const { setImmediate } = this.#timers;
    if (setImmediate === null) afterWait(0, this.#runDeferred);
    else setImmediate(this.#runDeferred);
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
    return this.#timers.wereFake || "clock" in this.#timers.setTimeout;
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
  // With 0, the call would return at once.
  const { value } = Atomics.waitAsync(cell, 0, 0, Math.max(1, ms));
  void Promise.resolve(value).then(() => cell[0] === 0 && callback());
  if (ms === 0) Atomics.notify(cell, 0);
  return () => {
    cell[0] = 1;
    Atomics.notify(cell, 0);
  };
}
