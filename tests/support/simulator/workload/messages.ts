/** Generates "publish" operations, most of which join several messages, and some keep them. */
import { encodeUtf8 } from "../../../../src/base/bytes.ts";
import type { Random } from "../../../../src/base/random.ts";
import { channelKeyOf } from "../../../../src/operations/channel-keys.ts";
import type { Operation, TxnOperation } from "../../../../src/operations/command.ts";
import { joinMessages } from "../../../../src/operations/joined-messages.ts";
import { pick } from "../../../../src/simulator/distributions.ts";

/** The runs with caches also leave ordinary values in the key of "news". */
const channels = ["news", "news", "rooms"];

/** Too large to be kept in most runs that have a quota. */
const oversizedBytes = 3000;

export function drawPublication(random: Random, level: number): Operation {
  const first = drawStep(random, level);
  if (level < 12 || random.below(2) === 0) return first;
  const success = [first, drawStep(random, level), drawStep(random, level)];
  return { kind: "txn", compare: { kind: "and", operands: [] }, success, failure: [] };
}

function drawStep(random: Random, level: number): TxnOperation {
  const messages = Array.from({ length: pick(random, [1, 2, 3, 7]) }, () =>
    encodeUtf8(`${random.below(1e6)}`.repeat(pick(random, [0, 1, 1, 30]))),
  );
  const key = channelKeyOf(pick(random, channels));
  const step = { kind: "publish", key, ...joinMessages(messages) } as const;
  if (level < 12 || random.below(3) === 0) return step;
  const keepMs = pick(random, [100, 400, 3000]);
  if (random.below(5) > 0) return { ...step, keepMs };
  return { ...step, count: 1, value: new Uint8Array(oversizedBytes), keepMs };
}
