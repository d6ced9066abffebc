import { expect, test } from "bun:test";
import { PendingReads } from "../../../../src/library/recipes/pending-reads.ts";
import { errorOf } from "../recipe-support.ts";

const cases = [
  [{ call: "get", keys: ["k"] }, 500_000, "500000 pending reads"],
  [{ call: "cancel", keys: [] }, 100_000, "100000 pending `cancel` calls "],
  [{ call: "list", keys: ["k".repeat(1 << 20), undefined] }, 4096, "4294967296 characters"],
];

test.each(cases)(
  "only unanswered reads count toward a transaction's read limit (case %#)",
  async (read, countMax, limit) => {
    const pending = new PendingReads();
    for (let count = 0; count < countMax; count++) pending.add(read);
    pending.remove(read);
    expect(pending.add(read)).toBeNull();
    expect(await errorOf(pending.add(read))).toMatchObject({
      code: "transaction-too-large",
      message: expect.stringContaining(`tx.${read.call}: a transaction can have at most ${limit}`),
    });
    pending.remove(read);
    pending.remove(read);
    expect(pending.add(read)).toBe(pending.refusal);
  },
);
