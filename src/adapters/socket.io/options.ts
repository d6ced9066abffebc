/** Checks the options of the adapter and the emitter, and fills in their defaults. */

import { errorMessage } from "../../base/error.ts";
import type { Boat } from "../../library/boat.ts";
import { BoatError } from "../../library/errors.ts";
import { limitedWarnings } from "../../library/warnings.ts";
import { checkAdapterOptions, type OptionRules } from "../options.ts";
import { messagePack } from "./message-pack.ts";

/** Options for an `Emitter`. `key` and `parser` must be the same as the servers'. */
export type EmitterOptions = {
  /** The start of the channels' names. Default: `socket.io`. */
  readonly key?: string;
  /** Converts the messages between servers to bytes and back. Default: MessagePack. */
  readonly parser?: {
    encode(message: unknown): string | Uint8Array;
    decode(bytes: Uint8Array): unknown;
  };
  /** Called if a message could not be sent to the servers, or handled. Default: a warning. */
  readonly onError?: (error: unknown) => unknown;
};

/** Options for `createAdapter`: the Redis adapter's options, plus two callbacks. */
export type SocketIoOptions = EmitterOptions & {
  /**
   * Milliseconds for which a request, such as `fetchSockets` or `serverSideEmitWithAck`, waits for
   * the other servers, unless the call has its own `timeout`. Default: 5,000.
   */
  readonly requestsTimeout?: number;
  /** Has no effect, because each server always has its own channel for responses. */
  readonly publishOnSpecificResponseChannel?: boolean;
  /**
   * Called if a namespace's sockets on this server may have missed events. New events do not wait
   * for it. Default: a warning.
   */
  readonly onMissed?: (namespace: string) => unknown;
};

/** @internal */
export type Settings = Required<Omit<SocketIoOptions, "publishOnSpecificResponseChannel">>;

const rules: OptionRules = {
  honored: ["key"],
  expiryAdvice: "remove it, because events have no expiry",
  // `channelPrefix` is the `key` of Redis's sharded adapter.
  refusals: {
    channelPrefix: { advice: "use `key`" },
    namespace: {
      advice: "use `key` to separate applications, or `of` to select a namespace",
      unless: [""],
    },
  },
};

/** @internal */
export const adapterSettingsOf = (boat: Boat, options: SocketIoOptions): Settings =>
  settingsOf(boat, options, "createAdapter");

/** @internal */
export const emitterSettingsOf = (boat: Boat, options: EmitterOptions): Settings =>
  settingsOf(boat, options, "Emitter");

function settingsOf(boat: Boat, options: SocketIoOptions, call: string): Settings {
  const check = (isValid: boolean, text: string): void => {
    if (!isValid)
      throw new BoatError(`${call}: ${text}`, { code: "invalid-argument", applied: "no" });
  };
  const isClient = (value: unknown): boolean => typeof Object(value).namespace === "function";
  check(
    isClient(boat) && !isClient(options),
    "pass one client from `connect`, and then the options",
  );
  checkAdapterOptions(call, options, rules);
  const warn = limitedWarnings(boat.host().clock, "`onError` and `onMissed` see all of them");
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
  const functions = { "parser.encode": parser?.encode, "parser.decode": parser?.decode };
  for (const [name, value] of Object.entries({ ...functions, onMissed, onError }))
    check(typeof value === "function", `\`${name}\` must be a function`);
  // The callback runs in a microtask, so an exception in it does not interrupt the adapter.
  const report = (error: unknown): void => queueMicrotask(() => onError(error));
  return { key, requestsTimeout, parser, onMissed, onError: report };
}
