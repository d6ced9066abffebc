/** Implements `Boat.publish`, and checks the names of channels. */

import { channelLevel } from "../../machine/feature-level.ts";
import { channelKeyOf } from "../../operations/channel-keys.ts";
import { type Operation, putOperation } from "../../operations/command.ts";
import { type Argument, argumentError, checkOptions, tooLongError } from "../arguments.ts";
import { withStackOfCall } from "../call-stack.ts";
import { type CallOptions, type Calls, callOptions, type SendOptions } from "../calls.ts";
import { encodeBound, encodeKey, encodeValue, isLongerThan, type Value } from "../entry.ts";
import { replyError } from "../errors.ts";

/** The limit includes the namespace. A message repeats the name, and must still fit in a request. */
const nameBytesMax = 4096;

/** Below this level, the store would accept a message, but no watch would report it. */
const atChannelLevel: SendOptions = { levelMin: channelLevel };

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
export async function publish(
  calls: Calls,
  { namespace, channel, value }: Publication,
  options: CallOptions,
): Promise<void> {
  const call = "publish";
  const key = channelKeyOf(encodeChannel(namespace, channel, { call, name: "channel" }));
  const put = putOperation(key, encodeValue(value, { call, name: "message" }));
  const operation: Operation = {
    kind: "txn",
    compare: { kind: "and", operands: [] },
    success: [put, { kind: "delete", key }],
    failure: [],
  };
  checkOptions(options, callOptions, call);
  try {
    const { reply } = await calls.send(operation, options, atChannelLevel);
    if (reply.kind !== "transacted") throw replyError(reply, operation);
  } catch (error) {
    throw withStackOfCall(error);
  }
}
