/**
 * Defines the messages between servers, and their channels.
 *
 * A namespace's calls go to the channel `KEY#NAMESPACE#`, which keeps them in order. Replies go to
 * the requester's own channel, `KEY#ID#`, so a large reply does not hold up any events.
 */
import type { Room } from "socket.io-adapter";
import type { Settings } from "./options.ts";

/** @internal */
export const callTypes = {
  broadcast: 3,
  join: 4,
  leave: 5,
  disconnect: 6,
  serverEvent: 9,
  fetch: "fetch",
  /** The sender could not publish some of its calls. */
  loss: "loss",
  /** The sender has closed, and has deleted its key. */
  goodbye: "goodbye",
} as const;

type Types = typeof callTypes;

/** @internal The sockets that a call applies to. */
export type Selection = {
  readonly rooms: readonly Room[];
  readonly except: readonly Room[];
  readonly flags: object;
};

type Of<Type, Data> = { readonly type: Type; readonly data: Data & { requestId?: number } };

/** @internal A call on a namespace. With a `requestId`, it is a request, and each server replies. */
export type Call =
  | Of<Types["broadcast"], { readonly opts: Selection; readonly packet: unknown }>
  | Of<Types["join" | "leave"], { readonly opts: Selection; readonly rooms: Room[] }>
  | Of<Types["disconnect"], { readonly opts: Selection; readonly close: boolean }>
  | Of<Types["serverEvent"], { readonly packet: unknown[] }>
  | Of<Types["fetch"], { readonly opts: Selection }>;

/** @internal */
export type Notice = { readonly type: Types["loss"] } | { readonly type: Types["goodbye"] };

/** @internal A message on a namespace's channel. */
export type NamespaceMessage = (Call | Notice) & { readonly from: string };

/**
 * @internal A server's reply to a request. Each server sends one "result" or "failure". If it has
 * sent an event to its sockets, `acks` says how many "ack" replies belong to the result.
 */
export type Reply =
  | { readonly type: "result"; readonly values: readonly unknown[]; readonly acks?: number }
  | { readonly type: "ack"; readonly value: unknown }
  | { readonly type: "failure"; readonly reason: string };

/** @internal A message on a server's own channel. */
export type ReplyMessage = { readonly from: string } & (
  | (Reply & { readonly requestId: number })
  | { readonly type: Types["goodbye"] }
);

/** @internal `name` is a namespace, which starts with a slash, or the id of a server. */
export const channelOf = ({ key }: Settings, name: string): string => `${key}#${name}#`;

/** @internal */
export const namespacesPrefixOf = ({ key }: Settings): string => `${key}#/`;

/** @internal Returns null if the channel does not belong to a namespace. */
export const namespaceOf = ({ key }: Settings, channel: string): string | null =>
  channel.endsWith("#") ? channel.slice(key.length + 1, -1) : null;
