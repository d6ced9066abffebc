/** Compares the checker with the definition of linearizability on small histories. */
import { describe, expect, test } from "bun:test";
import { fc } from "../../support/harness/properties.ts";
import { checkHistory, isLinearizable } from "../../support/simulator/linearizability/check.ts";
import {
  anyState,
  type HistoryOperation,
  illegal,
  Register,
  type RegisterAction,
  type RegisterValue,
} from "../../support/simulator/linearizability/model.ts";
import { Search } from "../../support/simulator/linearizability/search.ts";
import { someOrderExists } from "./brute-force.ts";

const value: fc.Arbitrary<string> = fc.constantFrom("a", "b", "ab");
const held: fc.Arbitrary<RegisterValue> = fc.oneof(value, fc.constant(null));

const registerAction: fc.Arbitrary<RegisterAction> = fc.oneof(
  fc.record({ kind: fc.constant("read" as const), value: held }),
  fc.record({ kind: fc.constant("write" as const), value }),
  fc.record({
    kind: fc.constant("cas" as const),
    from: held,
    to: value,
    outcome: fc.constantFrom("done" as const, "refused" as const, "unknown" as const),
  }),
);
const keyAction: fc.Arbitrary<RegisterAction> = fc.oneof(
  registerAction,
  fc.record({ kind: fc.constant("append" as const), value: fc.constantFrom("a", "b") }),
  fc.record({
    kind: fc.constant("delete" as const),
    outcome: fc.constantFrom("deleted" as const, "absent" as const, "unknown" as const),
  }),
);

const lasting = (action: RegisterAction): RegisterAction =>
  action.kind === "cas" || action.kind === "delete" ? { ...action, outcome: "unknown" } : action;

/**
 * Generates histories of up to seven operations. There are few distinct times, so many operations
 * overlap, and some never return.
 */
const historyOf = (
  action: fc.Arbitrary<RegisterAction>,
): fc.Arbitrary<readonly HistoryOperation[]> =>
  fc
    .array(
      fc.record({
        action,
        called: fc.nat(12),
        lasts: fc.oneof(
          { weight: 4, arbitrary: fc.nat(6) },
          { weight: 1, arbitrary: fc.constant(null) },
        ),
      }),
      { maxLength: 7 },
    )
    .map((drafts) =>
      drafts.map(({ action, called, lasts }, process) => ({
        process,
        called,
        returned: lasts === null ? null : called + lasts,
        operation: { key: "", action: lasts === null ? lasting(action) : action },
      })),
    );

const isExpected = (history: readonly HistoryOperation[]): boolean =>
  someOrderExists(history, {
    initial: null,
    step: (state, { action }) => referenceStep(state, action),
  });

/**
 * An independent implementation of the register operations. Unlike the checker's, it does not merge
 * equivalent states.
 */
function referenceStep(
  state: RegisterValue,
  action: RegisterAction,
): RegisterValue | typeof illegal {
  switch (action.kind) {
    case "read":
      return state === action.value ? state : illegal;
    case "write":
      return action.value;
    case "append":
      return `${state === null ? "" : String(state)}${action.value}`;
    case "cas":
      if (action.outcome === "unknown") return state === action.from ? action.to : state;
      if (action.outcome === "refused") return state === action.from ? illegal : state;
      return state === action.from ? action.to : illegal;
    case "delete":
      if (action.outcome === "unknown") return null;
      return (state === null) === (action.outcome === "absent") ? null : illegal;
  }
}

const kinds = [
  { name: "a register", action: registerAction },
  { name: "a key with appends and deletes", action: keyAction },
];

type Span = readonly [called: number, returned: number | null];

const happened = (action: RegisterAction, [called, returned]: Span): HistoryOperation => ({
  ...{ process: 0, called, returned },
  operation: { key: "", action },
});

const write = (text: string): RegisterAction => ({ kind: "write", value: text });
const read = (text: string): RegisterAction => ({ kind: "read", value: text });
const cas = (from: RegisterValue, to: string, outcome: "done" | "unknown"): RegisterAction => ({
  kind: "cas",
  ...{ from, to, outcome },
});

/**
 * Regression cases found by random testing. These histories are linearizable, but a checker can
 * easily reject them by mistake.
 */
const refusedOnce = [
  {
    reason: "a delete of an absent key can hide an earlier write",
    history: [
      happened(read("ab"), [3, 4]),
      happened(cas(null, "ab", "unknown"), [0, null]),
      happened(read("ab"), [5, 5]),
      happened(write("a"), [4, 4]),
      happened({ kind: "delete", outcome: "unknown" }, [2, 4]),
    ],
  },
  {
    reason: "a write of the current value can hide an earlier write, even if it never returned",
    history: [
      happened(write("ab"), [0, null]),
      happened(write("ab"), [0, 0]),
      happened(cas("ab", "b", "done"), [0, 1]),
      happened(write("a"), [1, 2]),
      happened(read("b"), [3, 3]),
    ],
  },
];

test.each(refusedOnce)("$reason", ({ history }) => {
  expect(isExpected(history)).toBe(true);
  expect(isLinearizable(history)).toBe(true);
});

describe.each(kinds)("on small histories of $name", ({ action }) => {
  test("the checker agrees with trying every order", async () => {
    await fc.assert(
      fc.property(historyOf(action), (history) => {
        expect(isLinearizable(history)).toBe(isExpected(history));
      }),
      { numRuns: 3000 },
    );
  });

  test("each search strategy gives the correct verdict or stays undecided, even with the smallest limits", async () => {
    await fc.assert(
      fc.property(historyOf(action), (history) => {
        const search = new Search(history, null);
        const exact = search.depthFirst(Number.POSITIVE_INFINITY);
        expect(exact).not.toBe("undecided");
        for (const found of [exact, search.breadthFirst(1, 10_000)]) {
          if (found !== "undecided") expect(found === "linearizable").toBe(isExpected(history));
        }
      }),
      { numRuns: 2000 },
    );
  });

  test("the counterexample is the first operation whose return makes the history non-linearizable", async () => {
    await fc.assert(
      fc.property(historyOf(action), (history) => {
        const verdict = checkHistory(history);
        if (verdict.kind === "linearizable") return;
        const { operation } = verdict;
        const end = operation.returned!;
        const upTo = history
          .filter(({ called }) => called <= end)
          .map((one) => (one.returned !== null && one.returned > end ? unreturned(one) : one));
        expect(isExpected(upTo)).toBe(false);
        const before = upTo.map((one) => (one.returned === end ? unreturned(one) : one));
        expect(isExpected(before)).toBe(true);
      }),
      { numRuns: 2000 },
    );
  });
});

/**
 * Returns a copy of the operation that has not returned yet. It may still have taken effect, with
 * the outcome that it later reports.
 */
const unreturned = (one: HistoryOperation): HistoryOperation => ({
  ...one,
  returned: null,
});

test("the traits of each operation agree with `step`", async () => {
  const states: readonly RegisterValue[] = [null, "", "a", "b", "ab", "ba", "abb"];
  await fc.assert(
    fc.property(fc.array(keyAction, { minLength: 1, maxLength: 6 }), (actions) => {
      // Add a read of every value, so that the register does not merge any states.
      const readers = states.map((value) => ({ kind: "read", value }) as const);
      const register = new Register([...actions, ...readers]);
      for (const action of actions) {
        const { kind, requiredState, resultState } = register.traitsOf(action);
        for (const state of states) {
          const next = register.step(state, action);
          if (kind === "reads") expect(next === state || next === illegal).toBe(true);
          if (kind === "overwrites" || kind === "updates") expect(next).not.toBe(illegal);
          if (kind === "overwrites") expect(next === resultState).toBe(true);
          if (requiredState !== anyState && state !== requiredState)
            expect(next === state || next === illegal).toBe(true);
          if (next === illegal || next === state || resultState === anyState) continue;
          expect(next === resultState).toBe(true);
        }
      }
    }),
    { numRuns: 500 },
  );
});

test("a compare-and-set with an unknown outcome is legal in every state", () => {
  const cas = (from: string | null, to: string, outcome: "done" | "unknown") =>
    ({ key: "", action: { kind: "cas", from, to, outcome } }) as const;
  // The third operation, which never returned, is linearized first. The first operation then has no
  // effect, and the second finds the value that it expects.
  const history: readonly HistoryOperation[] = [
    { process: 0, called: 0, returned: 0, operation: cas(null, "a", "unknown") },
    { process: 1, called: 1, returned: 1, operation: cas("b", "a", "done") },
    { process: 2, called: 0, returned: null, operation: cas(null, "b", "unknown") },
  ];
  expect(isLinearizable(history)).toBe(true);
});
