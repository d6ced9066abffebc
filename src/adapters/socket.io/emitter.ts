/** Sends events to Socket.IO's servers from a process that is not one of them. */
import type { Boat } from "../../library/boat.ts";
import { BoatError } from "../../library/errors.ts";
import { toPlain } from "./message-pack.ts";
import { type Call, callTypes, type Selection } from "./messages.ts";
import { type EmitterOptions, emitterSettingsOf } from "./options.ts";
import { Outbox } from "./outbox.ts";

/** The type of an event's packet in Socket.IO's protocol. */
const eventPacketType = 2;

const reservedEvents: readonly string[] = [
  "connect",
  "connect_error",
  "disconnect",
  "disconnecting",
  "newListener",
  "removeListener",
];

/**
 * Emits events from a worker or a script, like `@socket.io/redis-emitter`. It does not count as a
 * server, and receives nothing. Calls return at once, so await `boat.dispose()` before the process
 * exits. Requires feature level 9.
 */
export class Emitter {
  readonly #boat: Boat;
  readonly #options: EmitterOptions;
  /** Returns the outbox, which an emitter shares with those that are derived from it. */
  #outbox: () => Outbox;
  readonly #namespace: string;
  #selection: Selection = { rooms: [], except: [], flags: {} };

  /** Creates an emitter for a namespace, which defaults to the main one. */
  constructor(boat: Boat, options: EmitterOptions = {}, namespace: string = "/") {
    const settings = emitterSettingsOf(boat, options);
    let outbox: Outbox | undefined;
    this.#outbox = () => (outbox ??= new Outbox(boat, settings));
    this.#boat = boat;
    this.#options = options;
    this.#namespace = namespace.startsWith("/") ? namespace : `/${namespace}`;
  }

  /** Returns an emitter for all sockets of a namespace. */
  of(namespace: string): Emitter {
    check(typeof namespace === "string", "`of` needs the name of a namespace");
    const emitter = new Emitter(this.#boat, this.#options, namespace);
    emitter.#outbox = this.#outbox;
    return emitter;
  }

  /** Returns an emitter for the sockets in these rooms, and in the rooms that are already selected. */
  to(rooms: string | readonly string[]): Emitter {
    return this.#with({ rooms: this.#selection.rooms.concat(rooms) });
  }

  /** The same as `to`. */
  in(rooms: string | readonly string[]): Emitter {
    return this.to(rooms);
  }

  /** Returns an emitter that skips the sockets in these rooms. */
  except(rooms: string | readonly string[]): Emitter {
    return this.#with({ except: this.#selection.except.concat(rooms) });
  }

  /** Returns an emitter that sets Socket.IO's `compress` flag. */
  compress(compress: boolean): Emitter {
    return this.#with({ flags: { ...this.#selection.flags, compress } });
  }

  /** An emitter whose events may be dropped for sockets that are not ready. */
  get volatile(): Emitter {
    return this.#with({ flags: { ...this.#selection.flags, volatile: true } });
  }

  /** Sends an event to the selected sockets. Throws if the event cannot be encoded. */
  emit(event: string, ...values: unknown[]): true {
    check(!reservedEvents.includes(event), `"${event}" is a reserved event name`);
    checkHasNoCallback(values);
    // Otherwise, the servers would fail to encode the event, and the caller would not know.
    if (this.#options.parser === undefined && !("toJSON" in BigInt.prototype))
      check(!hasBigInt(toPlain(values)), "JSON cannot encode a BigInt; convert it to a string");
    const packet = { type: eventPacketType, data: [event, ...values], nsp: this.#namespace };
    this.#send({ type: callTypes.broadcast, data: { packet, opts: this.#selection } });
    return true;
  }

  /** Adds the selected sockets to rooms. */
  socketsJoin(rooms: string | readonly string[]): void {
    this.#send({ type: callTypes.join, data: { opts: this.#selection, rooms: [rooms].flat() } });
  }

  /** Removes the selected sockets from rooms. */
  socketsLeave(rooms: string | readonly string[]): void {
    this.#send({ type: callTypes.leave, data: { opts: this.#selection, rooms: [rooms].flat() } });
  }

  /** Disconnects the selected sockets. With `close`, their connections are closed too. */
  disconnectSockets(close: boolean = false): void {
    this.#send({ type: callTypes.disconnect, data: { opts: this.#selection, close } });
  }

  /** Sends an event to the servers themselves. */
  serverSideEmit(event: string, ...values: unknown[]): void {
    checkHasNoCallback(values);
    this.#send({ type: callTypes.serverEvent, data: { packet: [event, ...values] } });
  }

  #with(change: Partial<Selection>): Emitter {
    const emitter = this.of(this.#namespace);
    emitter.#selection = { ...this.#selection, ...change };
    return emitter;
  }

  #send(call: Call): void {
    const outbox = this.#outbox();
    outbox.send(outbox.encode(this.#namespace, call));
  }
}

function check(isValid: boolean, text: string): void {
  if (!isValid)
    throw new BoatError(`Emitter: ${text}`, { code: "invalid-argument", applied: "no" });
}

function checkHasNoCallback(values: readonly unknown[]): void {
  const text = "an emitter cannot receive acknowledgements; remove the callback, or use a server";
  check(typeof values.at(-1) !== "function", text);
}

function hasBigInt(value: unknown): boolean {
  if (typeof value !== "object" || value === null) return typeof value === "bigint";
  return !ArrayBuffer.isView(value) && Object.values(value).some(hasBigInt);
}
