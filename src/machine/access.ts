/** Who has sent a request, and why it is refused. replica/access-gate.ts asks the state machine, which has the rights. */
import type { Millis } from "../base/ids.ts";

/** What the holder of a named key has proven in the handshake (protocol/named-keys.ts). Whether the key exists is not part of it. */
export type KeyClaim = {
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
  | { readonly role: "named"; readonly claim: KeyClaim };

/** `onBehalfOf` begins with it for a client of etcd (store/access/user-table.ts). No name of a key does. */
export const etcdCallerPrefix = "/";

export const isEtcdCaller = (onBehalfOf: string | undefined): boolean =>
  onBehalfOf !== undefined && onBehalfOf[0] === etcdCallerPrefix;

/** Whether the caller has only the rights of a principal. */
export const isRestricted = (caller: Caller): boolean =>
  caller.role === "named" || caller.onBehalfOf !== undefined;

/** The keys >= `from` and < `to`, as binary strings. `to` is "" if there is no end. */
export type KeyInterval = { readonly from: string; readonly to: string };

/** `name` is that of the principal; "" for a role key. */
export type Denial = { readonly name: string } & (
  | { readonly kind: "unknown" | "expired" }
  /** "child": a child key claims this right, which its parent lacks, so it has none. Long bounds are cut. */
  | ({ readonly kind: "keys" | "child"; readonly right: "read" | "write" } & KeyInterval)
  | { readonly kind: "lease"; readonly lease: number }
  /** The request id belongs to a session of another key. */
  | { readonly kind: "session" }
  /** Only a role key may do this. `needs` is the lowest role. */
  | {
      readonly kind: "role";
      readonly action: string;
      readonly needs: "operator" | "client" | "reader";
    }
);

/** "wait": the server cannot tell yet. The client repeats its message, or turns to another server. */
export type Verdict = "permitted" | "wait" | Denial;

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
  /** Returns null if the caller is valid, and may read all these keys. */
  check(caller: Caller, unixMs: number, reads: readonly KeyInterval[]): Denial | null;
  /** Whether the caller has the rights of its role key, although it names another one. */
  isUnrestricted(caller: Caller): boolean;
  /** On the leader. Returns the bytes for the log, which name the author, so that `apply` checks the command again. `decoded`: see `Proposal`. */
  admit(
    caller: Caller,
    unixMs: number,
    command: Uint8Array,
    decoded: Command | null,
  ): Uint8Array | Denial;
  /** Like `StateMachine.query`. A denial is a reply. */
  query(caller: Caller, query: Query, context: QueryContext): Reply;
};
