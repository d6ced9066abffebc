/** Stubs for functions that the client imports but browsers do not provide. */

const unavailable = (what: string) => (): Promise<never> =>
  Promise.reject(new Error(`${what} is not available in a browser`));

/** Stub for the `#udp-socket` import. Always rejects. */
export const openUdpSocket: typeof import("../udp-socket.ts").openUdpSocket = unavailable("UDP");

/** Stub for `lookup` in `node:dns/promises`. Always rejects. */
export const lookup = unavailable("DNS");

/**
 * Stub for `node:events`. It does nothing, because browsers do not limit the number of listeners.
 */
export const setMaxListeners = (): void => {};

/** Stub for `node:diagnostics_channel`. The returned channel never has subscribers. */
export function tracingChannel() {
  const channel = { hasSubscribers: false };
  const tracePromise = <T>(call: () => Promise<T>): Promise<T> => call();
  return { start: channel, asyncEnd: channel, error: channel, tracePromise };
}

/** Stub for `node:async_hooks`. The store is available only until the callback first awaits. */
export class AsyncLocalStorage<Store> {
  #store: Store | undefined;

  getStore(): Store | undefined {
    return this.#store;
  }

  run<T>(store: Store, callback: () => T): T {
    const outer = this.#store;
    this.#store = store;
    try {
      return callback();
    } finally {
      this.#store = outer;
    }
  }
}

/** Stub for `hostname` in `node:os`. */
export const hostname = (): string => "browser";
export const networkInterfaces = (): Record<string, never> => ({});

/** Stub for the `#resources` import. A browser has no container. */
export const containerMemoryBytes = (): null => null;
