/** Random requests of clients: transactions, increments and leases. */
import { encodeUtf8 } from "../../base/bytes.ts";
import { between, type Random } from "../../base/random.ts";
import {
  type Compare,
  comparedFields,
  comparisonOperators,
  getOperation,
  type LeaseId,
  listAllKeys,
  noLease,
  type Operation,
  putOperation,
  type Reply,
  type TxnOperation,
} from "../../store/command.ts";
import { pick, randomFraction } from "../distributions.ts";
import type { LeasePlan } from "../plan.ts";

/**
 * Prefix of the keys for `incr`. Some writes put a non-integer there, so that `incr` is rejected. The
 * linearizability checker for single keys skips them.
 */
export const incrKeyPrefix = "tally-";
const incrKeyCount = 3;

/** What a client knows about the keys, and how it creates values. */
export type GeneratorState = {
  readonly random: Random;
  readonly keys: number;
  readonly known: (key: string) => { readonly value: Uint8Array; readonly revision: number } | null;
  readonly value: () => Uint8Array;
  readonly leases: KnownLeases;
};

const drawKey = ({ random, keys }: GeneratorState): string => `key-${random.below(keys)}`;
const drawIncrKey = ({ random }: GeneratorState): string =>
  `${incrKeyPrefix}${random.below(incrKeyCount)}`;

export const drawIncr = (generator: GeneratorState): TxnOperation => ({
  kind: "incr",
  key: drawIncrKey(generator),
  by: between(generator.random, { min: -3, max: 5 }),
});

export function drawTransaction(generator: GeneratorState): TxnOperation {
  const compare = drawCompare(generator, 1);
  return {
    kind: "txn",
    compare,
    success: drawTxnOperations(generator),
    failure: drawTxnOperations(generator),
  };
}

const drawTxnOperations = (generator: GeneratorState): readonly TxnOperation[] =>
  Array.from({ length: generator.random.below(5) }, () => drawTxnOperation(generator));

/** At the limits of the supported integers, and not integers at all. */
const edgeCaseIntegers = ["9007199254740990", "-9007199254740989", "many", "007", ""];

function drawTxnOperation(generator: GeneratorState): TxnOperation {
  const { random, leases } = generator;
  const key = random.below(3) === 0 ? drawIncrKey(generator) : drawKey(generator);
  switch (random.below(12)) {
    case 0:
      return { kind: "delete", key };
    case 1:
    case 2:
      return getOperation(key);
    case 3:
    case 4:
      return drawIncr(generator);
    case 5:
      return putOperation(drawIncrKey(generator), encodeUtf8(pick(random, edgeCaseIntegers)));
    case 6:
      return { ...listAllKeys, prefix: "key-", limit: 1 + random.below(4), includeValues: true };
    case 7:
      // Not below "key-", because the register model does not support ranges.
      return { kind: "delete-range", prefix: incrKeyPrefix, from: drawIncrKey(generator), to: "" };
    case 8: {
      const expiry = { kind: "lease", lease: leases.pick(random) } as const;
      return putOperation(drawLeasedKey(random), generator.value(), { expiry });
    }
    case 9:
      return drawTransaction(generator);
    default:
      return putOperation(drawKey(generator), generator.value());
  }
}

const depthMax = 3;

function drawCompare(generator: GeneratorState, depth: number): Compare {
  const { random } = generator;
  const drawn = random.below(depth === depthMax ? 3 : 6);
  const key = drawKey(generator);
  const known = generator.known(key);
  const isRange = random.below(4) === 0;
  const keys = isRange ? { prefix: "key-", from: key, to: "" } : key;
  const relation = pick(random, comparisonOperators);
  switch (drawn) {
    case 0:
      return { kind: "exists", keys };
    case 1: {
      const field = random.below(2) === 0 ? "revision" : pick(random, comparedFields);
      const operand = field === "revision" ? (known?.revision ?? 0) : random.below(4);
      return { kind: "number", field, keys, relation, operand };
    }
    case 2:
      return { kind: "value", keys, relation, value: known?.value ?? encodeUtf8("?") };
    case 3:
      return { kind: "not", operand: drawCompare(generator, depth + 1) };
    default: {
      const operands = Array.from({ length: random.below(3) }, () =>
        drawCompare(generator, depth + 1),
      );
      return { kind: drawn === 4 ? "and" : "or", operands };
    }
  }
}

const leasedKeyPrefix = "leased-";
/** Few keys, so that each one is written again with other leases and without one. */
const leasedKeyCount = 4;
const drawLeasedKey = (random: Random): string =>
  `${leasedKeyPrefix}${random.below(leasedKeyCount)}`;

/** Leases that clients know, newest last. */
export class KnownLeases {
  readonly #ids: LeaseId[] = [];

  recordReply(reply: Reply): void {
    const isLeased = reply.kind === "written" && reply.lease !== noLease;
    if (isLeased || reply.kind === "lease-granted") this.#add(reply.lease);
  }

  pick(random: Random): LeaseId {
    return this.#ids.length === 0 ? 1 : pick(random, this.#ids);
  }

  #add(id: LeaseId): void {
    this.#ids.push(id);
    if (this.#ids.length > 12) this.#ids.shift();
  }
}

export function drawLeaseOperation(parts: {
  random: Random;
  plan: LeasePlan;
  known: KnownLeases;
  value: () => Uint8Array;
}): Operation {
  const { random, plan, known, value } = parts;
  const ttlMs = 100 + Math.floor(randomFraction(random) * (plan.ttlMsMax - 100));
  const lease = known.pick(random);
  const key = drawLeasedKey(random);
  switch (random.below(12)) {
    case 0:
    case 1:
      return {
        kind: "lease-grant",
        ttlMs,
        lease: pick(random, [noLease, lease, random.below(200)]),
      };
    case 2:
      if (random.below(3) > 0) return { kind: "lease-revoke", lease };
      return { kind: "delete-range", prefix: leasedKeyPrefix, from: key, to: "" };
    case 3:
    case 4:
    case 5:
      return { kind: "lease-keep-alive", lease };
    case 6:
      return { kind: "leases", after: random.below(2) * lease, limit: 1 + random.below(20) };
    case 7:
      return putOperation(key, value());
    case 8:
      return getOperation(key);
    default: {
      const expiry = pick(random, [
        { kind: "ttl", ttlMs },
        { kind: "lease", lease },
      ] as const);
      const condition = { kind: pick(random, ["always", "always", "absent"] as const) };
      return putOperation(key, value(), { condition, expiry });
    }
  }
}
