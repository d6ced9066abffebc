/** Names the places that a new operation needs, but that compile without a change. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import * as fc from "fast-check";
import { targetsOf } from "../../../src/operations/declarations.ts";
import { operationKinds } from "../../../src/operations/encoding.ts";
import { sampleOperations } from "../../support/harness/access-cases.ts";
import { findFiles } from "../../support/harness/find-files.ts";
import { anyOperation } from "./arbitrary.ts";

const operations = await fc.sample(anyOperation, { numRuns: 2000, seed: 1 });

/** These kinds are left to the tests of their own features. */
const generatedElsewhere = [
  ...["schedule", "take", "admit", "sweep", "queue-query", "sizes", "time", "abort"],
  ...["access", "access-read", "identity", "restore-begin", "restore-end", "keep-history"],
  ...["cache-check", "publish", "tagged-put"],
];

test("arbitrary.ts generates every kind of operation", () => {
  const kinds = new Set([...operations.map(({ kind }) => kind), ...generatedElsewhere]);
  expect(operationKinds.filter((kind) => !kinds.has(kind))).toEqual([]);
});

/** These kinds have a case in every place that the test below lists, or only read. */
const withSeveralTargets = ["txn", "schedule", "queue-query", "tagged-put"];

test("an operation has its one target in `key` or in a range, unless it has its own cases", () => {
  const root = `${import.meta.dir}/../../../src`;
  const places = findFiles("**/*.ts", root).filter((file) =>
    /"key" in (operation|step|part)\b/.test(readFileSync(`${root}/${file}`, "utf8")),
  );
  const advice = `Run it as a transaction in store/store.ts, or the quota, the caches and the queues would see its writes one at a time. Then give it a case in the files that look only at \`key\`, and list it in this test: ${places.join(", ")}`;
  const others = [...operations, ...sampleOperations()].filter(
    (operation) =>
      !withSeveralTargets.includes(operation.kind) &&
      targetsOf(operation).some((target) => target !== operation && target !== operation.key),
  );
  expect([...new Set(others.map(({ kind }) => kind))], advice).toEqual([]);
});

test("a write that carries a value stores that value or keeps the old one", () => {
  const advice =
    "client/window/reply-budget.ts predicts the size of a key's value from that assumption, and " +
    "`actualSize` in client/failure.ts reports a value that is too long. Give the new operation " +
    "a case in both if it needs one, and list it in this test.";
  const withValue = [...operations, ...sampleOperations()].filter(
    (operation) => "key" in operation && "value" in operation,
  );
  const kinds = [...new Set(withValue.map(({ kind }) => kind))].sort();
  expect(kinds, advice).toEqual(["cas", "publish", "put", "tagged-put", "update"]);
});
