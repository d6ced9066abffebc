/** Implements `Boat.publish`, and checks the names of channels. */

import { channelKeyOf } from "../../operations/channel-keys.ts";
import {
  type Argument,
  argumentError,
  checkOptions,
  checkTtl,
  tooLongError,
} from "../arguments.ts";
import { withStackOfCall } from "../call-stack.ts";
import { type CallOptions, type Calls, callOptions } from "../calls.ts";
import { encodeBound, encodeKey, encodeValue, isLongerThan, type Value } from "../entry.ts";
import { copyError } from "../errors.ts";
import { isTraced, traced } from "../tracing.ts";
import type { MessageJoiner } from "./joiner.ts";

/** Options for `publish`. */
export type PublishOptions = CallOptions & {
  /**
   * Keeps the message for this many milliseconds and gives it an ID, so that subscribers can resume.
   * It stays longer if an older message of the channel does, and can be evicted earlier, like a cache
   * entry. Requires feature level 12.
   */
  readonly keepMs?: number | undefined;
};

/** The result of `publish` with `keepMs`. `id` is the `id` that subscribers get with the message. */
export type PublishResult = { readonly id: string };

const publishOptions: readonly (keyof PublishOptions)[] = ["keepMs", ...callOptions];

/** The limit includes the namespace. A message repeats the name, and must still fit in a request. */
const nameBytesMax = 4096;

/**
 * @internal Validates a channel's name or a prefix of names, and returns it as a binary string that
 * includes the namespace.
 */
export function encodeChannel(namespace: string, name: string, argument: Argument): string {
  const start = encodeKey(namespace);
  const bytesMax = Math.max(0, nameBytesMax - start.length);
  if (isLongerThan(name, bytesMax))
    throw tooLongError(argument, `at most ${bytesMax} bytes long`, name);
  if (name === "" && argument.name === "channel")
    throw argumentError("`channel` is empty", argument.call, "name-empty");
  return start + encodeBound(name, argument);
}

type Publication = { readonly namespace: string; readonly channel: string; readonly value: Value };

/** @internal */
export function publish(
  { calls, joiner }: { readonly calls: Calls; readonly joiner: MessageJoiner },
  { namespace, channel, value }: Publication,
  options: PublishOptions,
): Promise<PublishResult | undefined> {
  const call = "publish";
  try {
    const key = channelKeyOf(encodeChannel(namespace, channel, { call, name: "channel" }));
    const message = encodeValue(value, { call, name: "message" });
    checkOptions(options, publishOptions, call);
    const keepMs = checkTtl(options.keepMs, { call, name: "keepMs" });
    calls.checkCall(options);
    const add = (): Promise<PublishResult | undefined> =>
      joiner.add({ key, message, keepMs }, options);
    // The trace does not depend on the feature level, or on which messages share a write.
    return withOwnError(isTraced() ? traced("txn", "", add) : add());
  } catch (error) {
    return Promise.reject(error);
  }
}

/**
 * The messages of a write share its error, but each call needs its own stack trace. This function is
 * apart from `publish`, because a suspended function keeps all of its variables in memory.
 */
async function withOwnError<T>(write: Promise<T>): Promise<T> {
  try {
    return await write;
  } catch (error) {
    throw withStackOfCall(copyError(error));
  }
}
