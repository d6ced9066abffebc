/**
 * Reservations keep slow transactions from being starved by other processes. A transaction that
 * keeps conflicting with faster transactions reserves the keys that it reads. Other transactions
 * then cannot commit writes to those keys. Reservations only affect which transaction goes first,
 * so losing a reservation can cause a conflict but never a wrong result.
 *
 * A reservation is stored as the only entry of a lock. Access rights, backups and lock listings
 * therefore treat a reservation as a lock. A "folder" here is a key prefix that ends in "/".
 *
 *     lock/KEY/:transact/000000000000       reserves one key
 *     lock/FOLDER:transacts/000000000000    reserves all keys directly in FOLDER
 */

import { lockPrefixOf, waiterKey } from "../../operations/lock-keys.ts";
import type { CallOptions } from "../calls.ts";
import { BoatError } from "../errors.ts";
import { type Host, sleep } from "../host/host.ts";
import { markAbsolute } from "../namespace.ts";
import type { TxnCondition } from "../transaction.ts";

/**
 * The maximum number of keys that a transaction reserves, or checks for reservations, individually.
 * With more keys, the transaction reserves or checks the enclosing folders (key prefixes that end
 * in "/") instead.
 */
const keysMax = 32;
const foldersMax = 64;
/**
 * The longest key or folder name that can be reserved. This keeps the reservation's key within
 * 1,024 bytes.
 */
const nameLengthMax = 300;
/**
 * The maximum TTL of a reservation, and thus the longest time that a dead process can block other
 * processes. A transaction whose attempts take longer than this TTL does not reserve anything.
 */
const ttlMsMax = 60_000;

/**
 * @internal Something that can be reserved. `name` is the key or folder, and `key` is where its
 * reservation is stored.
 */
export type Reservable = { readonly key: string; readonly name: string };

const folderOf = (key: string): string => key.slice(0, key.lastIndexOf("/") + 1);

const reservable = (name: string, kind: "/:transact" | ":transacts"): Reservable => ({
  key: waiterKey(lockPrefixOf({ kind: "lock", name: name + kind }), 0),
  name,
});

/**
 * Returns the client's writable prefixes, or an empty list if the caller's timeout expires first.
 * The timeout has to be applied here, because the underlying request is shared by all calls and
 * uses the client's default timeout.
 */
async function writablePrefixesWithin(
  host: Host,
  { signal, timeoutMs }: CallOptions,
): Promise<readonly string[]> {
  const until = host.writablePrefixes();
  if (timeoutMs === undefined) return until;
  return (await sleep(host, timeoutMs, { signal, until })) ? until : [];
}

/**
 * Returns a reservation for each folder that contains one of the keys in `inFolders`, followed by a
 * reservation for each key in `keys`. Folders and keys that the client may not write are omitted.
 */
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

/** @internal Returns the reservations that would block a write to these absolute keys. */
export const reservablesOfWrites = (
  host: Host,
  keys: readonly string[],
  limits: CallOptions = {},
): Promise<Reservable[]> => reservablesOf(host, { keys, inFolders: keys }, limits);

/**
 * @internal Returns the keys and folders to reserve, given a transaction's reads. `keys` contains
 * the keys that the transaction read individually. `listed` contains keys from the ranges that the
 * transaction read.
 */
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

/**
 * @internal Controls how long a caller waits for reservations. `options` returns the options for
 * the next request, and throws once the call has timed out or been aborted. `onWait` receives the
 * name being waited for, so that a timeout error can mention it.
 */
export type Patience = {
  readonly options: () => CallOptions;
  readonly onWait: (name: string) => void;
};

/**
 * @internal Waits until all existing reservations on the given keys and folders are released or
 * expire. Returns true if at least one reservation existed.
 */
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
    // A watch error also ends the wait. That is safe because the commit checks the reservation
    // again.
    const ended = watch.next().catch(() => undefined);
    try {
      for (;;) {
        const { signal, timeoutMs = host.timeoutMs } = options();
        if (await host.wait(sleep(host, timeoutMs, { signal, until: ended }))) break;
        // Also poll the key directly. If the cluster is unreachable, this read fails with an error,
        // whereas the watch alone would wait forever.
        if ((await root.get(key, options()))?.revision !== revision) break;
      }
    } finally {
      void watch.return();
    }
  }
  return entries.some((entry) => entry !== null);
}

/**
 * @internal Reserves the given keys and folders, waiting for other processes' reservations if
 * necessary. Returns a function that releases the new reservations. Returns null if reserving
 * failed, for example because the store is full.
 */
export async function reserve(
  host: Host,
  { reservables, runMs }: { readonly reservables: readonly Reservable[]; readonly runMs: number },
  patience: Patience,
): Promise<(() => Promise<void>) | null> {
  if (reservables.length === 0 || runMs >= ttlMsMax) return null;
  const ttlMs = Math.min(Math.ceil(2 * runMs) + 1000, ttlMsMax);
  const root = host.root.within({ isAuxiliary: true });
  const all = {
    if: reservables.map(notReserved),
    do: reservables.map(({ key }) => ({ put: key, value: host.holder, ttlMs })),
  };
  for (;;) {
    const options = patience.options();
    const result = await root.txn(all, options).catch((error: unknown) => {
      // Reserving can fail, for example if the store is full. The caller then
      // continues without a reservation. If the failure was due to an unreachable cluster, the
      // caller's next read reports the problem.
      if (error instanceof BoatError) return null;
      throw error;
    });
    if (result === null) return null;
    if (result.succeeded) {
      const release = {
        if: reservables.map(({ key }) => ({ key, revision: result.revision })),
        do: reservables.map(({ key }) => ({ delete: key })),
      };
      // Errors are ignored, because a reservation that is not released expires after its TTL.
      return () => root.txn(release, { timeoutMs: releaseMs }).then(ignore, ignore);
    }
    await awaitReservations(host, reservables, patience);
  }
}

const releaseMs = 500;

const ignore = (): void => undefined;
