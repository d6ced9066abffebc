/**
 * Adapter for Socket.IO, which connects its servers through one channel for each namespace.
 * Socket.IO's cluster adapter implements the requests, and finds the other servers by heartbeats.
 */
import { Packr } from "msgpackr/pack";
import {
  type Adapter,
  type BroadcastOptions,
  ClusterAdapterWithHeartbeat,
  type ClusterMessage,
  type ClusterResponse,
  MessageType,
  type Room,
} from "socket.io-adapter";
import { errorCode, errorMessage } from "../base/error.ts";
import { millis } from "../base/ids.ts";
import { Boat } from "../library/boat.ts";
import { BoatError } from "../library/errors.ts";
import { limitedWarnings } from "../library/recipes/warnings.ts";

/** Options for `createAdapter`: the Redis adapter's options, plus two callbacks. */
export type SocketIoOptions = {
  /** The start of the channels' names. Default: `socket.io`. */
  readonly key?: string;
  /** Milliseconds for which `fetchSockets` waits for the other servers. Default: 5,000. */
  readonly requestsTimeout?: number;
  /** Converts the messages between servers to bytes and back. Default: MessagePack. */
  readonly parser?: {
    encode(message: unknown): string | Uint8Array;
    decode(bytes: Uint8Array): unknown;
  };
  /** Has no effect, because responses use the same channel as requests. */
  readonly publishOnSpecificResponseChannel?: boolean;
  /** Called if a namespace's sockets on this server may have missed events. Default: a warning. */
  readonly onMissed?: (namespace: string) => unknown;
  /** Called if a message could not be sent to the other servers, or handled. Default: a warning. */
  readonly onError?: (error: unknown) => unknown;
};

type Settings = Required<Omit<SocketIoOptions, "publishOnSpecificResponseChannel">>;

/** How long the other servers get to answer a new server's greeting before it counts them. */
const greetingMs = 200;

/** Tells the other servers that this one could not publish some of its messages. */
const lossNotice = { type: "loss" } as const;

type Message = ClusterMessage | (typeof lossNotice & { readonly uid: string });

const heartbeatTypes: readonly unknown[] = [MessageType.INITIAL_HEARTBEAT, MessageType.HEARTBEAT];

const packr = new Packr({ useRecords: false, variableMapSize: true });
const messagePack: Settings["parser"] = {
  encode: (message) => packr.pack(toPlain(message)),
  decode: (bytes) => packr.unpack(bytes),
};

/** Keeps what Socket.IO would send to a local socket: binary data, and otherwise what JSON keeps. */
function toPlain(value: unknown): unknown {
  if (typeof value !== "object" || value === null || value instanceof Date) return value;
  if (value instanceof ArrayBuffer) return new Uint8Array(value);
  if (ArrayBuffer.isView(value))
    return new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
  if ("toJSON" in value && typeof value.toJSON === "function") return toPlain(value.toJSON());
  if (Array.isArray(value)) return value.map(toPlain);
  const fields = Object.entries(value).filter(
    ([, field]) => field !== undefined && typeof field !== "function",
  );
  return Object.fromEntries(fields.map(([name, field]) => [name, toPlain(field)]));
}

/** Returns an adapter that you can pass to Socket.IO's `Server`. Requires feature level 9. */
export function createAdapter(
  boat: Boat,
  options: SocketIoOptions = {},
): (namespace: { readonly name: string }) => Adapter {
  const settings = settingsOf(boat, options);
  // Socket.IO calls this function with `new`.
  return function create(namespace) {
    return new BoatAdapter(namespace, boat, settings);
  };
}

function settingsOf(boat: Boat, options: SocketIoOptions): Settings {
  const check = (isValid: boolean, text: string): void => {
    if (!isValid)
      throw new BoatError(`createAdapter: ${text}`, { code: "invalid-argument", applied: "no" });
  };
  const isClient = (value: unknown): boolean => typeof Object(value).namespace === "function";
  check(
    isClient(boat) && !isClient(options),
    "pass one client from `connect`, and then the options",
  );
  const fields = ["key", "requestsTimeout", "parser", "publishOnSpecificResponseChannel"];
  Boat.checkFields(options, [...fields, "onMissed", "onError"], "createAdapter");
  const warn = limitedWarnings(
    { now: () => millis(performance.now()) },
    "`onError` and `onMissed` see all of them",
  );
  const {
    key = "socket.io",
    requestsTimeout = 5000,
    parser = messagePack,
    onMissed = (name) =>
      warn("messages-missed", `Socket.IO may have missed events in the namespace ${name}`),
    onError = (error) =>
      warn(
        "socket-io-error",
        `Socket.IO failed to send or handle a message: ${errorMessage(error)}`,
      ),
  }: SocketIoOptions = options;
  check(typeof key === "string", "`key` must be a string");
  check(requestsTimeout > 0, "`requestsTimeout` must be a positive number");
  const functions = [parser?.encode, parser?.decode, onMissed, onError];
  check(
    functions.every((one) => typeof one === "function"),
    "`parser.encode`, `parser.decode`, `onMissed` and `onError` must be functions",
  );
  return { key, requestsTimeout, parser, onMissed, onError };
}

class BoatAdapter extends ClusterAdapterWithHeartbeat {
  readonly #boat: Boat;
  readonly #settings: Settings;
  readonly #channel: string;
  readonly #closed = new AbortController();
  #subscribing: Promise<unknown> | null = null;
  /** Resolves when the other servers have had time to answer this server's last greeting. */
  #greeted: Promise<void>;
  /** Why the store cannot be used, or null. The next heartbeat finds out if that has changed. */
  #outage: unknown = null;
  #owesLossNotice = false;

  constructor(namespace: { readonly name: string }, boat: Boat, settings: Settings) {
    super(namespace, {});
    this.#boat = boat;
    this.#settings = settings;
    this.#channel = `${settings.key}#${namespace.name}#`;
    this.#greeted = this.#join({ isLate: false });
  }

  /** The constructor starts the adapter, because older versions of Socket.IO do not call `init`. */
  override init(): void {}

  override close(): void {
    super.close();
    this.#closed.abort();
  }

  /** Subscribes if necessary, and greets the other servers, which answer with a heartbeat. */
  async #join({ isLate }: { readonly isLate: boolean }): Promise<void> {
    const { onError, onMissed } = this.#settings;
    const isNew = this.#subscribing === null;
    this.#subscribing ??= this.#boat.subscribe(this.#channel, ({ bytes }) => this.#receive(bytes), {
      signal: this.#closed.signal,
      onError,
      onMissed: () => {
        super.init();
        return onMissed(this.nsp.name);
      },
    });
    try {
      await this.#subscribing;
      if (isNew && isLate) queueMicrotask(() => onMissed(this.nsp.name));
    } catch (error) {
      this.#subscribing = null;
      this.#onFailure(error);
    }
    super.init();
    await new Promise((resolve) => setTimeout(resolve, greetingMs));
  }

  #receive(bytes: Uint8Array): unknown {
    const buffer = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
    const message = this.#settings.parser.decode(buffer) as Message;
    if (message.type === lossNotice.type)
      return message.uid === this.uid ? undefined : this.#settings.onMissed(this.nsp.name);
    if (message.type !== MessageType.BROADCAST || message.data.requestId !== undefined)
      return this.onMessage(message);
    // `onMessage` would append an offset for connection state recovery, which channels do not have.
    const { rooms, except, flags } = message.data.opts;
    const options = { rooms: new Set(rooms), except: new Set(except), flags };
    return message.uid === this.uid ? undefined : this.#broadcastHere(message.data.packet, options);
  }

  /** Like the Redis adapter, this serves the local sockets at once, even during an outage. */
  override broadcast(packet: unknown, options: BroadcastOptions): Promise<void> {
    const { rooms, except = [], flags = {} } = options;
    const opts = { rooms: [...rooms], except: [...except], flags };
    if (flags.local !== true)
      void this.publishAndReturnOffset({ type: MessageType.BROADCAST, data: { packet, opts } });
    return this.#broadcastHere(packet, options);
  }

  #broadcastHere(packet: unknown, options: BroadcastOptions): Promise<void> {
    return super.broadcast(packet, { ...options, flags: { ...options.flags, local: true } });
  }

  override async serverCount(): Promise<number> {
    await this.#greeted;
    return await super.serverCount();
  }

  override async fetchSockets(options: BroadcastOptions): Promise<unknown[]> {
    await this.#greeted;
    // The other servers are forgotten during an outage, so the result would silently lack them.
    if (this.#outage !== null && options.flags?.local !== true) throw this.#outage;
    const timeout = options.flags?.timeout ?? this.#settings.requestsTimeout;
    return await super.fetchSockets({ ...options, flags: { ...options.flags, timeout } });
  }

  /** Returns the rooms of all servers. The Redis adapter has this method too. */
  async allRooms(): Promise<Set<Room>> {
    const sockets = (await this.fetchSockets({ rooms: new Set(), except: new Set() })) as {
      readonly rooms: Iterable<Room>;
    }[];
    return new Set(sockets.flatMap(({ rooms }) => [...rooms]));
  }

  override async serverSideEmit(packet: unknown[]): Promise<unknown> {
    const ack = packet.at(-1);
    if (typeof ack !== "function") return await super.serverSideEmit(packet);
    await this.#greeted;
    return this.#outage === null ? await super.serverSideEmit(packet) : ack(this.#outage, []);
  }

  /** A message after `close` would restart the heartbeats. */
  override publish(message: Parameters<ClusterAdapterWithHeartbeat["publish"]>[0]): void {
    if (!this.#closed.signal.aborted) super.publish(message);
  }

  /** Does not wait for the write, which would delay what the base class does for local sockets. */
  protected doPublish(message: Message | ClusterResponse): Promise<string> {
    this.#boat.publish(this.#channel, this.#settings.parser.encode(message)).then(
      () => this.#onPublished(),
      (error: unknown) => {
        this.#owesLossNotice ||= !heartbeatTypes.includes(message.type);
        this.#onFailure(error);
      },
    );
    return Promise.resolve("");
  }

  protected async doPublishResponse(_requester: string, response: ClusterResponse): Promise<void> {
    await this.doPublish(response);
  }

  #onPublished(): void {
    if (this.#owesLossNotice) void this.doPublish({ ...lossNotice, uid: this.uid });
    this.#owesLossNotice = false;
    if (this.#outage === null) return;
    this.#outage = null;
    this.#greeted = this.#join({ isLate: true });
  }

  #onFailure(error: unknown): void {
    if (this.#closed.signal.aborted) return;
    const code = errorCode(error);
    if (code !== "value-too-long") this.#outage = error;
    // The timers must not keep a process alive that has closed its client.
    if (code === "closed") this.close();
    queueMicrotask(() => this.#settings.onError(error));
  }
}
