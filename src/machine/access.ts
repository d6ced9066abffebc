/** Who has sent a request, and why it is refused. replica/access-gate.ts asks the state machine, which has the rights. */
import type { Millis } from "../base/ids.ts";

/** What the holder of a named key has proven in the handshake (protocol/named-keys.ts). Whether the key exists is not part of it. */
export type KeyInfo = {
  /** 32 hex digits. */
  readonly id: string;
  /** As the key file states it. It is not proven, and only names a key that the cluster does not know. */
  readonly name: string;
  /** Rights and expiry of a child key, as the state machine encodes them. null: the named key itself. */
  readonly child: Uint8Array | null;
};

export type Caller =
  | {
      readonly role: "operator" | "client" | "reader";
      /** An operator can send a request with the rights, and as the author, of the principal with this name. */
      readonly onBehalfOf?: string;
    }
  | { readonly role: "named"; readonly keyInfo: KeyInfo };

/** Whether the caller has only the rights of a principal. */
export const isRestricted = (caller: Caller): boolean =>
  caller.role === "named" || caller.onBehalfOf !== undefined;

/** The machine has its own kinds. The replica knows only `callerDenials` (protocol/requests.ts). */
export type AnyDenial = { readonly kind: string };

/** "wait": the server cannot tell yet. The client repeats its message, or turns to another server. */
export type Verdict<Denial = AnyDenial> = "permitted" | "wait" | Denial;

/** The answer to the holder of a seed (protocol/named-keys.ts). `secret` is the id of the secret that it is derived from. */
export type IssuedKey = {
  readonly id: string;
  readonly bytes: Uint8Array;
  readonly secret: number;
};

export type QueryContext = {
  /** See `StateMachine.query`. */
  readonly leaderTime: Millis | null;
  readonly unixMs: number;
  readonly issueKey: (seed: Uint8Array) => IssuedKey;
};

/** `unixMs` is the time of day on this server, which decides whether a key has expired. */
export type MachineAccess<Command = unknown, Query = unknown, Reply = unknown> = {
  /** Returns null if the caller is valid. */
  check(caller: Caller, unixMs: number): AnyDenial | null;
  /** Whether the caller may see this key in the summary of a command. */
  mayShow(caller: Caller, unixMs: number, key: string): boolean;
  /** Whether the caller has the rights of its role key, although it names another one. */
  isUnrestricted(caller: Caller): boolean;
  /** On the leader. Returns the bytes for the log, which name the author, so that `apply` checks the command again. `decoded`: see `Proposal`. */
  admit(
    caller: Caller,
    unixMs: number,
    command: Uint8Array,
    decoded: Command | null,
  ): Uint8Array | AnyDenial | "wait";
  /** Like `StateMachine.query`. A denial is a reply. After "wait", here and in `admit`, the client is told that the server is busy. */
  query(caller: Caller, query: Query, context: QueryContext): Reply | "wait";
};
