/** Generates writes to the counters of the rate limiting adapters, alone and mixed with other keys. */
import { encodeUtf8 } from "../../../../src/base/bytes.ts";
import type { Random } from "../../../../src/base/random.ts";
import {
  getOperation,
  type Operation,
  putOperation,
  type TxnOperation,
} from "../../../../src/operations/command.ts";
import { counterKeyOf, windowKeyOf } from "../../../../src/operations/counter-keys.ts";
import { pick } from "../../../../src/simulator/distributions.ts";

/** The names start with `prefix`. There are more of them than fit in either share. */
export function drawCounterWrite(random: Random, prefix: string): Operation {
  const drawKey = (): string =>
    pick(random, [counterKeyOf, windowKeyOf])(prefix + random.below(10));
  const key = drawKey();
  const ttlMs = pick(random, [400, 3000, 3000, 0]);
  const by = pick(random, [1, 1, -1, 999, 10 ** 14]);
  const increment = { kind: "incr", key, by, ...(ttlMs === 0 ? {} : { ttlMs }) } as const;
  const remove = { kind: "delete", key } as const;
  const put = putOperation(key, encodeUtf8(pick(random, ["7", "not a number"])));
  // The adapters of release 0.11.0 read the clock in this way.
  const clockKey = `${key}/now`;
  const readClock: TxnOperation[] = [
    putOperation(clockKey, new Uint8Array(0), { expiry: { kind: "ttl", ttlMs: 100 } }),
    getOperation(clockKey),
    { kind: "delete", key: clockKey },
  ];
  const txn = (...success: TxnOperation[]): Operation => ({
    kind: "txn",
    compare: { kind: "and", operands: [] },
    success,
    failure: [],
  });
  return pick<Operation>(random, [
    increment,
    increment,
    txn(increment, getOperation(key), ...readClock),
    txn(increment, { ...increment, key: drawKey() }),
    txn(remove, increment),
    txn(...[0, 1].map(() => ({ ...increment, key: windowKeyOf(prefix + random.below(10)) }))),
    txn(increment, put),
    txn(increment, putOperation(`${prefix}0`, new Uint8Array(100))),
    { ...increment, key: `rate-limit/${prefix}plain` },
    put,
    { ...put, expiry: { kind: "ttl", ttlMs: 3000 } },
    remove,
    { kind: "delete-range", prefix: `rate-limit/${prefix}`, from: "", to: "" },
  ]);
}
