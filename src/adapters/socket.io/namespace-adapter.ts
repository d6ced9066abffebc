/**
 * The adapter that Socket.IO creates for each namespace. Like the in-memory adapter, which it
 * extends, it applies each call to the local sockets at once. It also passes the call on to the
 * other servers, and applies theirs.
 */
import { Adapter, type BroadcastOptions, type Room } from "socket.io-adapter";
import { unreachable } from "../../base/assert.ts";
import type { Member } from "./member.ts";
import { type Call, callTypes, type Reply, type Selection } from "./messages.ts";

/** @internal What the adapter uses of Socket.IO's `Namespace`. */
export type Namespace = {
  readonly name: string;
  readonly server: object;
  use(middleware: (socket: unknown, next: () => void) => void): unknown;
  _onServerSideEmit(packet: unknown[]): void;
};

type SocketDetails = {
  readonly id: string;
  readonly handshake: Record<string, unknown>;
  readonly rooms: Iterable<Room>;
  readonly data: unknown;
};

const toSelection = ({ rooms, except, flags = {} }: BroadcastOptions): Selection => ({
  rooms: [...rooms],
  except: [...(except ?? [])],
  flags,
});

const fromSelection = ({ rooms, except, flags }: Selection): BroadcastOptions => ({
  rooms: new Set(rooms),
  except: new Set(except),
  flags,
});

const isLocal = ({ flags }: BroadcastOptions): boolean => flags?.local === true;

/** Leaves out express-session's `sessionStore`, which can have circular references. */
function detailsOf({ id, handshake, rooms, data }: SocketDetails): SocketDetails {
  const { sessionStore: _, ...rest } = handshake;
  return { id, handshake: rest, rooms: [...rooms], data };
}

/** @internal */
export class NamespaceAdapter extends Adapter {
  readonly #namespace: Namespace;
  readonly #member: Member;
  /** The answer to the `serverCount` call that directly follows `broadcastWithAck`, or null. */
  #countsOfBroadcast: number | null = null;

  /** The constructor starts the adapter, because older versions of Socket.IO do not call `init`. */
  constructor(namespace: Namespace, member: Member) {
    super(namespace);
    this.#namespace = namespace;
    this.#member = member;
    member.add(namespace.name, this);
    const { ready } = member;
    if (ready !== null) namespace.use((_, next) => void ready.then(() => next()));
  }

  /** The server's open requests, under the two names that the Redis adapter has for them. */
  get requests(): ReadonlyMap<unknown, unknown> {
    return this.#member.requests;
  }

  get ackRequests(): ReadonlyMap<unknown, unknown> {
    return this.#member.requests;
  }

  override close(): Promise<void> {
    return this.#member.remove(this.#namespace.name, this);
  }

  override serverCount(): Promise<number> {
    const count = this.#countsOfBroadcast;
    this.#countsOfBroadcast = null;
    return count === null ? this.#member.countServers() : Promise.resolve(count);
  }

  /** If either encoding throws, no socket gets the event. */
  override broadcast(packet: unknown, options: BroadcastOptions): void {
    if (isLocal(options)) return super.broadcast(packet, options);
    const { outbox } = this.#member;
    const data = { packet, opts: toSelection(options) };
    const message = outbox.encode(this.#namespace.name, { type: callTypes.broadcast, data });
    super.broadcast(packet, options);
    outbox.send(message);
  }

  /**
   * Socket.IO calls `serverCount` next, and waits for that many calls of `onCount`. The other servers
   * count as one, which reports when the request is complete. Otherwise, Socket.IO's timeout fires.
   */
  override broadcastWithAck(
    packet: unknown,
    options: BroadcastOptions,
    onCount: (sockets: number) => void,
    onAck: (...values: unknown[]) => void,
  ): void {
    const call = { type: callTypes.broadcast, data: { packet, opts: toSelection(options) } };
    const send = isLocal(options)
      ? null
      : this.#member.prepareRequest(this.#namespace.name, call, options.flags?.timeout);
    super.broadcastWithAck(packet, options, onCount, onAck);
    send?.({ onAck, onComplete: (_, acks) => onCount(acks), onFailure: () => undefined });
    this.#countsOfBroadcast = send === null ? 1 : 2;
  }

  override addSockets(options: BroadcastOptions, rooms: Room[]): void {
    if (!isLocal(options))
      this.#send({ type: callTypes.join, data: { opts: toSelection(options), rooms } });
    super.addSockets(options, rooms);
  }

  override delSockets(options: BroadcastOptions, rooms: Room[]): void {
    if (!isLocal(options))
      this.#send({ type: callTypes.leave, data: { opts: toSelection(options), rooms } });
    super.delSockets(options, rooms);
  }

  override disconnectSockets(options: BroadcastOptions, close: boolean): void {
    if (!isLocal(options))
      this.#send({ type: callTypes.disconnect, data: { opts: toSelection(options), close } });
    super.disconnectSockets(options, close);
  }

  override async fetchSockets(options: BroadcastOptions): Promise<unknown[]> {
    const local = super.fetchSockets(options);
    if (isLocal(options)) return await local;
    const call = { type: callTypes.fetch, data: { opts: toSelection(options) } };
    const timeoutMs = options.flags?.timeout || undefined;
    const send = this.#member.prepareRequest(this.#namespace.name, call, timeoutMs);
    const remote = await new Promise<unknown[]>((onComplete, onFailure) =>
      send({ onComplete, onFailure }),
    );
    return [...(await local), ...remote];
  }

  /** Returns the rooms of all servers. The Redis adapter has this method too. */
  async allRooms(): Promise<Set<Room>> {
    const sockets = (await this.fetchSockets({ rooms: new Set() })) as SocketDetails[];
    return new Set(sockets.flatMap(({ rooms }) => [...rooms]));
  }

  override serverSideEmit(packet: unknown[]): void {
    const ack = packet.at(-1);
    const type = callTypes.serverEvent;
    if (typeof ack !== "function") return this.#send({ type, data: { packet } });
    const call = { type, data: { packet: packet.slice(0, -1) } };
    const send = this.#member.prepareRequest(this.#namespace.name, call);
    send({
      onComplete: (values) => ack(null, values),
      onFailure: (error, values) => ack(error, values),
    });
  }

  /** Applies another server's call. */
  receive(call: Call, reply: ((reply: Reply) => void) | null): void {
    if (call.type === callTypes.serverEvent)
      return this.#receiveServerEvent(call.data.packet, reply);
    const options = fromSelection(call.data.opts);
    switch (call.type) {
      case callTypes.broadcast:
        if (reply === null) return super.broadcast(call.data.packet, options);
        return super.broadcastWithAck(
          call.data.packet,
          options,
          (acks) => reply({ type: "result", values: [], acks }),
          (value) => reply({ type: "ack", value }),
        );
      case callTypes.join:
        return super.addSockets(options, call.data.rooms);
      case callTypes.leave:
        return super.delSockets(options, call.data.rooms);
      case callTypes.disconnect:
        return super.disconnectSockets(options, call.data.close);
      case callTypes.fetch:
        return void super
          .fetchSockets(options)
          .then((sockets) => reply?.({ type: "result", values: sockets.map(detailsOf) }));
      default:
        unreachable(call);
    }
  }

  #receiveServerEvent(packet: unknown[], reply: ((reply: Reply) => void) | null): void {
    let hasReplied = false;
    const ack = (value: unknown): void => {
      if (!hasReplied) reply?.({ type: "result", values: [value] });
      hasReplied = true;
    };
    this.#namespace._onServerSideEmit(reply === null ? packet : [...packet, ack]);
  }

  #send(call: Call): void {
    const { outbox } = this.#member;
    outbox.send(outbox.encode(this.#namespace.name, call));
  }
}
