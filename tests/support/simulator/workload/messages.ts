/** Generates "publish" operations, most of which join several messages. */
import { encodeUtf8 } from "../../../../src/base/bytes.ts";
import type { Random } from "../../../../src/base/random.ts";
import { channelKeyOf } from "../../../../src/operations/channel-keys.ts";
import type { Operation } from "../../../../src/operations/command.ts";
import { joinMessages } from "../../../../src/operations/joined-messages.ts";
import { pick } from "../../../../src/simulator/distributions.ts";

/** The runs with caches also leave ordinary values in the key of "news". */
const channels = ["news", "news", "rooms"];

export function drawPublication(random: Random): Operation {
  const messages = Array.from({ length: pick(random, [1, 2, 3, 7]) }, () =>
    encodeUtf8(`${random.below(1e6)}`.repeat(pick(random, [0, 1, 1, 30]))),
  );
  return { kind: "publish", key: channelKeyOf(pick(random, channels)), ...joinMessages(messages) };
}
