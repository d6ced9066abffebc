/**
 * Defines the keys of locks, elections and semaphores (client/locks/lock-queue.ts). Each holder or
 * waiter has one *entry*, `KIND/NAME/NONCE`, where NONCE has twelve hexadecimal digits. All releases
 * use this format, and the store's frozen rules depend on it.
 */

const lockKinds = ["lock", "elect", "semaphore"] as const;
export type LockKind = (typeof lockKinds)[number];

/**
 * Identifies a lock, election or semaphore. All three work the same way, under different key
 * prefixes.
 */
export type LockName = {
  readonly kind: LockKind;
  readonly name: string;
};

export const prefixOfKind = (kind: LockKind): string => `${kind}/`;

export const lockPrefixes: readonly string[] = lockKinds.map(prefixOfKind);

/** Returns the prefix that all of a lock's entries share. */
export const lockPrefixOf = ({ kind, name }: LockName): string => `${prefixOfKind(kind)}${name}/`;

const nonceDigits = 12;

const noncePattern = new RegExp(`^[0-9a-f]{${nonceDigits}}$`);

export const nonceMax = 16 ** nonceDigits;

/** Returns the key of a queue entry. `nonce` must be a new random number for each entry. */
export const waiterKey = (prefix: string, nonce: number): string =>
  prefix + nonce.toString(16).padStart(nonceDigits, "0");

/**
 * Returns whether `key` is an entry in the queue at `prefix`. Checking the prefix is not enough,
 * because lock names can be nested: the entries under `lock/a/b/` also start with `lock/a/`.
 */
export const isWaiterKey = (prefix: string, key: string): boolean =>
  key.startsWith(prefix) && noncePattern.test(key.slice(prefix.length));

export const isLockKey = (key: string): boolean =>
  lockPrefixes.some((prefix) => key.startsWith(prefix));

/** Returns true if the key belongs to a lock holder or waiter. */
export const isLockEntry = (key: string): boolean =>
  isLockKey(key) && key.at(-nonceDigits - 1) === "/" && noncePattern.test(key.slice(-nonceDigits));

/** Returns the lock that an entry belongs to, or null for any other key. */
export function parseLockEntry(key: string): LockName | null {
  if (!isLockEntry(key)) return null;
  const kind = key.slice(0, key.indexOf("/")) as LockKind;
  const name = key.slice(prefixOfKind(kind).length, -nonceDigits - 1);
  return name === "" ? null : { kind, name };
}
