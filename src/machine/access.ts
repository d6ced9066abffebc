/**
 * Types for access control: who sent a request and why it was denied. replica/access-gate.ts
 * delegates these decisions to the state machine, which stores the permissions.
 */
import type { Millis } from "../base/ids.ts";

/**
 * The named key that a client authenticated with during the handshake (protocol/named-keys.ts). The
 * handshake does not check that the key exists in the store.
 */
export type KeyInfo = {
  /** The key's ID, as 32 hex digits. */
  readonly id: string;
  /**
   * The key's name, as written in the key file. The name is not authenticated. It is used only to
   * describe the key when the cluster does not recognize the key's ID.
   */
  readonly name: string;
  /**
   * A child key's permissions and expiry, in the state machine's encoding. Null if the client uses
   * the named key itself.
   */
  readonly child: Uint8Array | null;
};

export type Caller =
  | {
      readonly role: "operator" | "client" | "reader";
      /**
       * Set if an operator sends the request on behalf of a principal, and holds that principal's
       * name. The request then runs with the principal's permissions and is attributed to the
       * principal.
       */
      readonly onBehalfOf?: string;
    }
  | { readonly role: "named"; readonly keyInfo: KeyInfo };

/**
 * Returns whether the caller acts as a principal, and is therefore limited to that principal's
 * permissions.
 */
export const isRestricted = (caller: Caller): boolean =>
  caller.role === "named" || caller.onBehalfOf !== undefined;

/**
 * The reason why access was denied. Each state machine defines its own kinds of denial. The replica
 * understands only the kinds listed in `callerDenials` (protocol/requests.ts).
 */
export type AnyDenial = { readonly kind: string };

/**
 * The result of an access check. "wait" means that the server cannot decide yet, so the client
 * should retry or try another server.
 */
export type Verdict<Denial = AnyDenial> = "permitted" | "wait" | Denial;

/**
 * A named key derived from a client-supplied seed (protocol/named-keys.ts). `secret` is the ID of
 * the cluster secret that the key was derived from.
 */
export type IssuedKey = {
  readonly id: string;
  readonly bytes: Uint8Array;
  readonly secret: number;
};

export type QueryContext = {
  /** The current cluster time, or null on a follower (see `StateMachine.query`). */
  readonly leaderTime: Millis | null;
  readonly unixMs: number;
  readonly issueKey: (seed: Uint8Array) => IssuedKey;
};

/**
 * The access checks that a state machine implements. `unixMs` is always this server's wall-clock
 * time, which is used to check whether a key has expired.
 */
export type MachineAccess<Command = unknown, Query = unknown, Reply = unknown> = {
  /**
   * True while the state is empty and may yet be restored from a backup. A caller that is unknown
   * now may be known afterwards.
   */
  readonly awaitsRestore?: boolean;
  /**
   * Checks that the caller's credentials are valid. Returns null if they are, and the denial
   * otherwise.
   */
  check(caller: Caller, unixMs: number): AnyDenial | null;
  /** Returns whether `key` may be shown to the caller in the summary of a command. */
  mayShow(caller: Caller, unixMs: number, key: string): boolean;
  /**
   * Returns whether the caller has the full permissions of its role key. Even a caller that sets
   * `onBehalfOf` can have full permissions.
   */
  isUnrestricted(caller: Caller): boolean;
  /**
   * Authorizes a command on the leader and returns the bytes to append to the log. These bytes
   * identify the caller who sent the command, so that `apply` can check the caller's permissions
   * again. `decoded` is the value of `Proposal.decoded`.
   */
  admit(
    caller: Caller,
    unixMs: number,
    command: Uint8Array,
    decoded: Command | null,
  ): Uint8Array | AnyDenial | "wait";
  /**
   * Like `StateMachine.query`, but checks the caller's permissions and returns a denial as a normal
   * reply. If this method or `admit` returns "wait", the client is told that the server is busy.
   */
  query(caller: Caller, query: Query, context: QueryContext): Reply | "wait";
};
