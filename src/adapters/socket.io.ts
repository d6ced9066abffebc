/**
 * Adapter for Socket.IO, which connects its servers through one channel for each namespace. Each
 * server holds a leased key, and a request waits for the servers that have one (socket.io/member.ts).
 */
import type { Adapter } from "socket.io-adapter";
import type { Boat } from "../library/boat.ts";
import { Member } from "./socket.io/member.ts";
import { type Namespace, NamespaceAdapter } from "./socket.io/namespace-adapter.ts";
import { adapterSettingsOf, type SocketIoOptions } from "./socket.io/options.ts";

export { Emitter } from "./socket.io/emitter.ts";
export type { EmitterOptions, SocketIoOptions } from "./socket.io/options.ts";

/** Returns an adapter that you can pass to Socket.IO's `Server`. Requires feature level 9. */
export function createAdapter(
  boat: Boat,
  options: SocketIoOptions = {},
): (namespace: { readonly name: string }) => Adapter {
  const settings = adapterSettingsOf(boat, options);
  const members = new WeakMap<object, Member>();
  // Socket.IO calls this function with `new`.
  return function create(namespace) {
    const { server } = namespace as Namespace;
    let member = members.get(server);
    if (member === undefined || member.state === "closed") member = new Member(boat, settings);
    members.set(server, member);
    return new NamespaceAdapter(namespace as Namespace, member);
  };
}
