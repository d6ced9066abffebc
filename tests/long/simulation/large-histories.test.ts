/**
 * Tests the linearizability checker on long histories. It must accept linearizable histories and
 * reject corrupted ones within a few search rounds.
 */
import { describe, expect, test } from "bun:test";
import { checkHistory, isLinearizable } from "../../support/simulator/linearizability/check.ts";
import type {
  HistoryOperation,
  RegisterAction,
} from "../../support/simulator/linearizability/model.ts";
import {
  linearizableHistory,
  type Mixture,
  withRead,
} from "../../unit/linearizability/generate.ts";

const base: Mixture = {
  ...{ seed: 1, operations: 2500, processes: 10, keys: 1, values: 5 },
  ...{ verbs: ["read", "write", "cas"], lostPercent: 0, rest: 0, initial: null },
};

const mixtures: readonly (Partial<Mixture> & { readonly name: string })[] = [
  { name: "few processes, one key", processes: 3 },
  { name: "a hundred processes, one key", processes: 100 },
  { name: "four times as many operations, rarely concurrent", operations: 10_000, rest: 1000 },
  { name: "many operations that never return", processes: 20, lostPercent: 30 },
  {
    name: "unique values, and some operations that never return",
    values: 0,
    processes: 20,
    lostPercent: 10,
  },
  { name: "a hundred keys", keys: 100, processes: 50, lostPercent: 5 },
  { name: "deletes", verbs: ["read", "write", "cas", "delete"], lostPercent: 5 },
  {
    ...{ name: "appends", verbs: ["read", "append", "append", "write"], values: 0, initial: "" },
    ...{ keys: 3, lostPercent: 5 },
  },
];

/**
 * All of these histories are decided in the first round. Each further round takes four times the
 * effort.
 */
const roundsMax = 2;

/**
 * Appends two completed writes to the history, followed by a read that returns the value of the
 * first.
 */
function withStaleEnd(history: readonly HistoryOperation[]): readonly HistoryOperation[] {
  let now = 1 + Math.max(...history.map(({ called, returned }) => returned ?? called));
  const { key } = history[0]!.operation;
  const add = (action: RegisterAction): HistoryOperation => {
    now += 2;
    return { process: "last", called: now - 2, returned: now - 1, operation: { key, action } };
  };
  return [
    ...history,
    add({ kind: "write", value: "first" }),
    add({ kind: "write", value: "second" }),
    add({ kind: "read", value: "first" }),
  ];
}

describe.each([...mixtures])("2,500 operations, $name", ({ name: _, ...mixture }) => {
  const all = { ...base, ...mixture };
  const history = linearizableHistory(all);

  const isAccepted = (judged: readonly HistoryOperation[]): boolean =>
    isLinearizable(judged, all.initial, roundsMax);

  test("are accepted", () => expect(isAccepted(history)).toBe(true));

  test("are rejected if one read in the middle returns a value that was never written", () =>
    expect(isAccepted(withRead(history, { near: 0.5, value: "never" }))).toBe(false));

  test("are rejected if the last read returns an overwritten value", () =>
    expect(isAccepted(withStaleEnd(history))).toBe(false));
});

test("the counterexample in a long history is the corrupted read", () => {
  const history = linearizableHistory({ ...base, operations: 2000, seed: 9 });
  const corrupted = withRead(history, { near: 0.4, value: "never" });
  const wrong = corrupted.find(
    ({ operation: { action } }) => action.kind === "read" && action.value === "never",
  );
  const verdict = checkHistory(corrupted);
  expect(verdict.kind).toBe("not-linearizable");
  if (verdict.kind === "not-linearizable") expect(verdict.operation).toEqual(wrong!);
});
