/** The writes of one log entry before they are applied, as the checks of the quotas see them. */
import type { LeaseId } from "../../operations/command.ts";

/**
 * The new state of a key, or null if the key is deleted. If the lease does not exist yet, the write
 * creates it.
 */
export type KeyWrite = {
  readonly value: Uint8Array;
  readonly lease: LeaseId;
  readonly expiresAt?: number | undefined;
} | null;

export type KeyWrites = Iterable<readonly [key: string, write: KeyWrite]>;
