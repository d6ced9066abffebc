/** Tests that the fast path for an encoded put has the same effect as the ordinary path. */

import { expect, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { logIndex, millis } from "../../../src/base/ids.ts";
import type { Operation, StoreCommand } from "../../../src/operations/command.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { decodeCommand, encodeCommand } from "../../../src/operations/encoding.ts";
import { viewPlainPut } from "../../../src/operations/plain-put.ts";
import { applyPlainPut } from "../../../src/store/apply-plain-put.ts";
import { applyCommand, createStore } from "../../../src/store/store.ts";
import { fc } from "../../support/harness/properties.ts";
import { sweep } from "../../support/harness/sweep.ts";
import { anyOperation } from "./arbitrary.ts";
import { readVersions } from "./scan.ts";

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);
const anyPut: fc.Arbitrary<Operation> = fc
  .tuple(
    fc.constantFrom("a", "aa", "b", "é"),
    fc.constantFrom("", "x", "y\n", "z".repeat(300)).map(bytes),
  )
  .map(([key, value]) => putOperation(key, value));
const anyCommand: fc.Arbitrary<StoreCommand> = fc.record({
  kind: fc.constant("request" as const),
  session: fc.constant(1),
  sequence: fc.integer({ min: 1, max: 40 }),
  acknowledged: fc.integer({ min: 1, max: 5 }),
  operation: fc.oneof({ weight: 3, arbitrary: anyPut }, { weight: 1, arbitrary: anyOperation }),
});

test("the fast path for puts matches the ordinary path in any mix of commands [slow]", async () => {
  await fc.assert(
    fc.property(fc.array(anyCommand, { size: "max", maxLength: 50 }), (log) => {
      const limits = { historyChangesMax: 5 };
      const [fast, ordinary] = [createStore(limits), createStore(limits)];
      const first = { index: logIndex(1), time: millis(1) };
      for (const store of [fast, ordinary])
        applyCommand(store, first, { kind: "register", nonce: 1 });
      for (const [at, command] of log.entries()) {
        const context = { index: logIndex(at + 2), time: millis(at + 2) };
        const body = encodeCommand(command);
        const plain = must(decodeCommand(body), "it was encoded");
        const put = viewPlainPut(body);
        const reply =
          put === null ? applyCommand(fast, context, plain) : applyPlainPut(fast, context, put);
        expect(reply).toEqual(applyCommand(ordinary, context, plain));
      }
      const [actual, expected] = [fast, ordinary].map(({ keys, leases }) => ({
        versions: readVersions(keys, keys.beginScan()),
        hash: keys.contentHash,
        leases: [...leases.byId],
      }));
      expect(actual).toEqual(expected!);
    }),
    { numRuns: sweep({ sample: 130, whole: 500 }) },
  );
});
