/**
 * Fairness between processes. A slow transaction that has lost to quicker ones reserves what it reads, and their commits require that
 * what they write is not reserved. Like latches, reservations only decide who goes first: a lost one costs a conflict, no more.
 *
 * A reservation is the only entry of a lock, so rights, backups and the lists of locks treat it as one:
 *
 *    lock/KEY/:transact/000000000000       one key
 *    lock/FOLDER:transacts/000000000000    all keys whose last "/" ends FOLDER
 */

import type { CallOptions } from "../calls.ts";
import { BoatError } from "../errors.ts";
import { markAbsolute } from "../namespace.ts";
import type { TxnCondition } from "../transaction.ts";
import { type Host, sleep } from "./host.ts";

/** Of a transaction with more keys, only the folders count. */
const keysMax = 32;
const foldersMax = 64;
/** The key of its reservation has at most 1,024 bytes. */
const nameLengthMax = 300;
/** A process that dies with a reservation stops the others for at most this time. A longer run reserves nothing. */
const ttlMsMax = 60_000;

/** @internal The key of a reservation, and the key or folder that it is for. */
export type Reservable = { readonly key: string; readonly name: string };

const folderOf = (key: string): string => key.slice(0, key.lastIndexOf("/") + 1);

const reservable = (name: string, kind: "/:transact" | ":transacts"): Reservable => ({
  key: `lock/${name}${kind}/000000000000`,
  name,
});

/** All calls share the request for the prefixes, so it has the client's timeout and not the caller's. */
async function writablePrefixesWithin(
  host: Host,
  { signal, timeoutMs }: CallOptions,
): Promise<readonly string[]> {
  const until = host.writablePrefixes();
  if (timeoutMs === undefined) return until;
  return (await sleep(host, timeoutMs, { signal, until })) ? until : [];
}

/** The keys come last. What the key of the client may not write is left out. */
async function reservablesOf(
  host: Host,
  { keys, inFolders }: Readonly<Record<"keys" | "inFolders", readonly string[]>>,
  limits: CallOptions,
): Promise<Reservable[]> {
  const prefixes = await writablePrefixesWithin(host, limits);
  const isUsable = (name: string): boolean =>
    name.length <= nameLengthMax && prefixes.some((prefix) => name.startsWith(prefix));
  const folders = [...new Set(inFolders.map(folderOf))].filter(isUsable).slice(0, foldersMax);
  return [
    ...folders.map((folder) => reservable(folder, ":transacts")),
    ...(keys.length > keysMax ? [] : keys.filter(isUsable)).map((key) =>
      reservable(key, "/:transact"),
    ),
  ];
}

/** @internal The reservations that keep these keys of the whole store from being written. */
export const reservablesOfWrites = (
  host: Host,
  keys: readonly string[],
  limits: CallOptions = {},
): Promise<Reservable[]> => reservablesOf(host, { keys, inFolders: keys }, limits);

/** @internal What a transaction reserves that has read these keys, and has listed ranges with the keys `listed`. */
export const reservablesOfReads = (
  host: Host,
  { keys, listed }: Readonly<Record<"keys" | "listed", readonly string[]>>,
  limits: CallOptions = {},
): Promise<Reservable[]> =>
  reservablesOf(
    host,
    { keys, inFolders: keys.length > keysMax ? [...listed, ...keys] : listed },
    limits,
  );

/** @internal */
export const notReserved = ({ key }: Reservable): TxnCondition =>
  markAbsolute({ key, revision: 0 });

/** @internal The limits of the next request, which throws if the call has ended; and `onWait`, for the time until that happens. */
export type Patience = {
  readonly options: () => CallOptions;
  readonly onWait: (name: string) => void;
};

/** @internal Waits until the reservations that exist now have ended. Returns whether there was one. */
export async function awaitReservations(
  host: Host,
  reservables: readonly Reservable[],
  { options, onWait }: Patience,
): Promise<boolean> {
  const { root } = host;
  const entries = await Promise.all(reservables.map(({ key }) => root.get(key, options())));
  for (const [at, entry] of entries.entries()) {
    if (entry === null) continue;
    onWait(reservables[at]!.name);
    const { key, revision } = entry;
    const watch = root.watch({ key, after: revision });
    // Also an error of the watch ends the wait: the commit finds out whether the reservation has ended.
    const ended = watch.next().catch(() => undefined);
    try {
      for (;;) {
        const { signal, timeoutMs = host.timeoutMs } = options();
        if (await host.wait(sleep(host, timeoutMs, { signal, until: ended }))) break;
        // A watch waits in silence for a cluster that does not answer.
        if ((await root.get(key, options()))?.revision !== revision) break;
      }
    } finally {
      void watch.return();
    }
  }
  return entries.some((entry) => entry !== null);
}

/** @internal Waits for the reservations of others. Returns the function that ends the new ones; null if the cluster has no room for them. */
export async function reserve(
  host: Host,
  { reservables, runMs }: { readonly reservables: readonly Reservable[]; readonly runMs: number },
  patience: Patience,
): Promise<(() => Promise<void>) | null> {
  if (reservables.length === 0 || runMs >= ttlMsMax) return null;
  const ttlMs = Math.min(Math.ceil(2 * runMs) + 1000, ttlMsMax);
  const all = {
    if: reservables.map(notReserved),
    do: reservables.map(({ key }) => ({ put: key, value: host.holder, ttlMs })),
  };
  for (;;) {
    const options = patience.options();
    const result = await host.root.txn(all, options).catch((error: unknown) => {
      // A full store, or feature level 1. If the cluster does not answer, the next read says so.
      if (error instanceof BoatError) return null;
      throw error;
    });
    if (result === null) return null;
    if (result.succeeded) {
      const release = {
        if: reservables.map(({ key }) => ({ key, revision: result.revision })),
        do: reservables.map(({ key }) => ({ delete: key })),
      };
      // What is not released ends with its TTL.
      return () => host.root.txn(release, { timeoutMs: releaseMs }).then(ignore, ignore);
    }
    await awaitReservations(host, reservables, patience);
  }
}

const releaseMs = 500;

const ignore = (): void => undefined;
