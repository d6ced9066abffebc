/** A trace context never makes a transaction fail. */
import { expect, mock, test } from "bun:test";
import { transact, withTracedValue } from "../../../../src/library/transaction.ts";
import { failure } from "./support.ts";

const committed = { reply: { kind: "transacted", branch: "then", replies: [{}], revision: 1 } };
const full = { reply: { kind: "store-full" } };

/** Sends a traced put, whose first request ends as `first` says. Records the values' sizes. */
function sendTraced(first: (how) => object, tracedBytes = 2) {
  const sizes: number[] = [];
  const send = mock(async ({ success }, _options, how) =>
    sizes.push(success[0].value.length) === 1 ? first(how) : committed,
  );
  const step = withTracedValue({ put: "k", value: "a" }, new Uint8Array(tracedBytes));
  return { sizes, result: transact({ send }, { do: [step] }, {}) };
}

test.each([
  ["is committed", () => committed, [2]],
  ["does not fit into the store", () => full, [2, 1]],
  ["is too large", () => Promise.reject(failure("transaction-too-large")), [2, 1]],
])("a traced transaction that %s succeeds", async (_, first, expected) => {
  const { sizes, result } = sendTraced(first);
  expect([(await result).succeeded, sizes]).toEqual([true, expected]);
});

test("a transaction is not sent again after any other error", async () => {
  const { sizes, result } = sendTraced(() => Promise.reject(failure("busy")));
  await expect(result).rejects.toMatchObject({ code: "busy" });
  expect(sizes).toEqual([2]);
});

test("a refused transaction is not sent again behind a later write to its keys", async () => {
  const { sizes, result } = sendTraced((how) => how.onFollowed() ?? full);
  await expect(result).rejects.toThrow();
  expect(sizes).toEqual([2]);
});
