/** Translates a comparison in an etcd Txn into a store condition. */
import { unreachable } from "../../../base/assert.ts";
import { idLimits, isUint48 } from "../../../base/ids.ts";
import { type Compare as Condition, storeLimits } from "../../../operations/command.ts";
import { etcdError } from "../errors.ts";
import { toStoreLease } from "../leases/lease-ids.ts";
import type { Compare } from "../messages.ts";
import { toKeyRange } from "../store.ts";

const relations = { EQUAL: "=", GREATER: ">", LESS: "<", NOT_EQUAL: "!=" } as const;
const mirrored = { "=": "=", ">": "<", "<": ">", "!=": "!=" } as const;

type NumberCondition = Extract<Condition, { kind: "number" }>;

export function toCondition(compare: Compare): Condition {
  const keys =
    compare.rangeEnd === "" && compare.key.length <= storeLimits.keyBytesMax
      ? compare.key
      : toKeyRange(compare);
  const { target, result } = compare;
  if (target === null || result === null) throw etcdError("invalidSortOption");
  const relation = relations[result];
  const withNumber = (field: NumberCondition["field"], operand: number): NumberCondition => {
    if (isUint48(operand)) return { kind: "number", field, keys, relation, operand };
    // The operand does not fit into the store's unsigned 48-bit numbers, so the comparison has the
    // same result for every key. Substitute an equivalent comparison whose operand does fit. For
    // example, `x > -1` becomes `x < uint48Max`.
    const outside = operand < 0 ? mirrored[relation] : relation;
    return { kind: "number", field, keys, relation: outside, operand: idLimits.uint48Max };
  };
  switch (target) {
    case "VALUE": {
      const condition = { kind: "value", keys, relation, value: compare.value } as const;
      // In etcd, every value comparison is false if the key is missing. In our store, "!=" is true
      // for a missing key, so add a condition that the key exists.
      return relation === "!="
        ? { kind: "and", operands: [{ kind: "exists", keys }, condition] }
        : condition;
    }
    case "VERSION":
      return withNumber("version", compare.version);
    case "CREATE":
      return withNumber("created", compare.createRevision);
    case "MOD":
      return withNumber("revision", compare.modRevision);
    case "LEASE": {
      const { lease: operand, ...tag } = toStoreLease(compare.lease);
      return { kind: "number", field: "lease", keys, relation, operand, ...tag };
    }
    default:
      return unreachable(target);
  }
}
