/** Replaces the functions that the client imports and that a browser does not have. */

const unavailable = (what: string) => (): Promise<never> =>
  Promise.reject(new Error(`${what} is not available in a browser`));

/** #udp-socket */
export const openUdpSocket: typeof import("../udp-socket.ts").openUdpSocket = unavailable("UDP");

/** node:dns/promises */
export const lookup = unavailable("DNS");

/** node:events. A browser does not limit the number of listeners. */
export const setMaxListeners = (): void => {};

/** node:diagnostics_channel */
export function tracingChannel() {
  const channel = { hasSubscribers: false };
  const tracePromise = <T>(call: () => Promise<T>): Promise<T> => call();
  return { start: channel, asyncEnd: channel, error: channel, tracePromise };
}

/** node:os */
export const hostname = (): string => "browser";
export const networkInterfaces = (): Record<string, never> => ({});
