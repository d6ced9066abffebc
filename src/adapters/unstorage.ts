/** Driver for unstorage, which Nitro and Nuxt load with `driver: "rusty-boat/unstorage"`. */
import { type ConnectOptions, connect } from "../index.ts";
import type { Boat } from "../library/boat.ts";
import { BoatError } from "../library/errors.ts";

/** Options of `boatDriver`. */
export type DriverOptions = ConnectOptions & {
  /** An open client. Default: the driver opens one with the other options, and closes it with the storage. */
  readonly boat?: Boat;
  /** Prefix of all keys in the cluster. Default: `unstorage/`. */
  readonly prefix?: string;
};

type WatchCallback = (event: "update" | "remove", key: string) => unknown;

/** The interface `Driver` of unstorage. */
export type BoatDriver = {
  readonly name: string;
  readonly options: DriverOptions;
  readonly getInstance: () => Promise<Boat>;
  readonly hasItem: (key: string) => Promise<boolean>;
  readonly getItem: (key: string) => Promise<string | null>;
  /** `ttl` is in seconds, as in other drivers. */
  readonly setItem: (key: string, value: string, options?: { ttl?: number }) => Promise<void>;
  readonly removeItem: (key: string) => Promise<void>;
  readonly getKeys: (base?: string) => Promise<string[]>;
  readonly clear: (base?: string) => Promise<void>;
  readonly watch: (callback: WatchCallback) => Promise<() => void>;
  readonly dispose: () => Promise<void>;
};

/** The driver for `createStorage({ driver })`. */
export function boatDriver(options: DriverOptions = {}): BoatDriver {
  const { prefix = "unstorage/" } = options;
  let opened: Promise<Boat> | null = null;
  const watches = new Set<AbortController>();
  const getInstance = async (): Promise<Boat> => {
    if (options.boat !== undefined) return options.boat;
    // Frameworks add options of their own, which `connect` would refuse.
    const { nodes, secretFile, secret, timeoutMs } = options;
    const known: Record<keyof ConnectOptions, unknown> = { nodes, secretFile, secret, timeoutMs };
    opened ??= connect(known as ConnectOptions);
    try {
      return await opened;
    } catch (error) {
      // The next call tries again, for example after a failure of the name server.
      opened = null;
      throw error;
    }
  };
  const getItem = async (key: string): Promise<string | null> =>
    (await (await getInstance()).get(prefix + key))?.text() ?? null;
  return {
    name: "rusty-boat",
    options,
    getInstance,
    getItem,
    hasItem: async (key) => (await getItem(key)) !== null,
    async setItem(key, value, { ttl = 0 } = {}) {
      const boat = await getInstance();
      await boat.put(prefix + key, value, ttl > 0 ? { ttlMs: Math.ceil(ttl * 1000) } : {});
    },
    async removeItem(key) {
      await (await getInstance()).delete(prefix + key);
    },
    async getKeys(base = "") {
      const entries = await (await getInstance()).list(
        { prefix: prefix + base },
        { keysOnly: true },
      );
      return entries.map(({ key }) => keyIn(prefix, key));
    },
    async clear(base = "") {
      await (await getInstance()).delete({ prefix: prefix + base }, { inParts: true });
    },
    async watch(callback) {
      const stop = new AbortController();
      const boat = await getInstance();
      const after = await currentRevision(boat);
      watches.add(stop);
      // In a microtask, so that an error of the callback is an uncaught error, but does not end the watch.
      const report: WatchCallback = (event, key) => queueMicrotask(() => callback(event, key));
      void follow(boat, { prefix, after, signal: stop.signal }, report);
      return () => {
        stop.abort();
        watches.delete(stop);
      };
    },
    async dispose() {
      for (const stop of watches) stop.abort();
      watches.clear();
      if (opened !== null) (await opened).close();
      opened = null;
    },
  };
}

/** Nitro uses the default export. */
export { boatDriver as default };

/** The range is empty, so a named key needs no right to it. */
const currentRevision = async (boat: Boat): Promise<number> =>
  (await boat.list({ from: "\0", to: "\0" }, { limit: 1, keysOnly: true })).revision;

/**
 * Reports the changes after a revision. If the client was disconnected for so long that the cluster has compacted some of
 * them, every existing key is reported as updated.
 */
async function follow(
  boat: Boat,
  range: { readonly prefix: string; readonly after: number; readonly signal: AbortSignal },
  callback: WatchCallback,
): Promise<void> {
  const { prefix, signal } = range;
  let after: number | null = range.after;
  while (!signal.aborted) {
    try {
      if (after === null) {
        const keys = await boat.list({ prefix }, { keysOnly: true });
        after = keys.revision;
        for (const { key } of keys) callback("update", keyIn(prefix, key));
      }
      for await (const { type, key } of boat.watch({ prefix, after, signal })) {
        callback(type === "put" ? "update" : "remove", keyIn(prefix, key));
      }
      return;
    } catch (error) {
      if (!(error instanceof BoatError)) throw error;
      if (error.code === "closed") return;
      after = null;
    }
  }
}

const keyIn = (prefix: string, key: string): string => key.slice(prefix.length);
