/**
 * Generates histories that are linearizable by construction: each operation takes effect at a time
 * between its call and its return, and its outcome follows from the register at that time.
 */
import { unreachable } from "../../../src/base/assert.ts";
import { type Random, seededRandom } from "../../../src/base/random.ts";
import type {
  HistoryOperation,
  RegisterAction,
  RegisterValue,
} from "../../support/simulator/linearizability/model.ts";

export type Verb = "read" | "write" | "append" | "cas" | "delete";

export type Mixture = {
  readonly seed: number;
  readonly operations: number;
  readonly processes: number;
  readonly keys: number;
  /** The number of distinct values, or 0 to make every value unique. */
  readonly values: number;
  readonly verbs: readonly Verb[];
  /** The percentage of operations that never return. Half of those still take effect. */
  readonly lostPercent: number;
  /**
   * The average idle time between two operations of a process. An operation takes about 100 time
   * units.
   */
  readonly rest: number;
  readonly initial: RegisterValue;
};

type Asked = { readonly key: string; readonly verb: Verb; readonly at: number };
type Draft = Asked & {
  readonly process: number;
  readonly called: number;
  readonly returned: number | null;
};

export function linearizableHistory(mixture: Mixture): readonly HistoryOperation[] {
  const random = seededRandom(mixture.seed);
  const drafts = drafted(mixture, random).sort((a, b) => a.at - b.at);
  const cells = new Map<string, RegisterValue>();
  let written = 0;
  const newValue = (): string => {
    written += 1;
    return mixture.values === 0 ? `v${written}` : `${random.below(mixture.values)}`;
  };
  const records = drafts.map(({ key, verb, at, process, called, returned }) => {
    const held = cells.has(key) ? (cells.get(key) ?? null) : mixture.initial;
    const expected = random.below(3) > 0 ? held : newValue();
    const { action, next } = taken(verb, held, { value: newValue(), expected });
    if (at < neverEffective) cells.set(key, next);
    const observed = returned === null ? forgotten(action) : action;
    return { process, called, returned, operation: { key, action: observed } };
  });
  return records.sort((a, b) => a.called - b.called);
}

/** The effect time of an operation that never takes effect. It sorts after all other times. */
const neverEffective = Number.MAX_VALUE;

/**
 * Generates the operations with their call, effect and return times. Some of the operations that
 * never return do not take effect.
 */
function drafted(mixture: Mixture, random: Random): Draft[] {
  const { processes, operations, keys, verbs, lostPercent, rest } = mixture;
  const clocks = Array.from({ length: processes }, () => random.below(200));
  const names = clocks.map((_, at) => at);
  return Array.from({ length: operations }, (_, number) => {
    const one = number % processes;
    const called = clocks[one]! + random.below(2 * rest + 1) + random.below(1000) / 1000;
    const at = called + random.below(100_000) / 1000;
    const returned = at + random.below(100_000) / 1000;
    clocks[one] = returned;
    const process = names[one]!;
    const key = `k${random.below(keys)}`;
    const verb = verbs[random.below(verbs.length)]!;
    if (random.below(100) >= lostPercent) return { key, verb, process, called, at, returned };
    names[one] = process + processes;
    const late = called + random.below(2_000_000) / 1000;
    const effect = random.below(2) === 0 ? late : neverEffective;
    return { key, verb, process, called, at: effect, returned: null };
  }).filter(({ verb, returned }) => verb !== "read" || returned !== null);
}

type Taken = { readonly action: RegisterAction; readonly next: RegisterValue };

function taken(
  verb: Verb,
  held: RegisterValue,
  { value, expected }: { readonly value: string; readonly expected: RegisterValue },
): Taken {
  switch (verb) {
    case "read":
      return { action: { kind: "read", value: held }, next: held };
    case "write":
      return { action: { kind: "write", value }, next: value };
    case "append":
      return { action: { kind: "append", value: `${value};` }, next: `${held ?? ""}${value};` };
    case "cas": {
      const outcome = held === expected ? "done" : "refused";
      const next = outcome === "done" ? value : held;
      return { action: { kind: "cas", from: expected, to: value, outcome }, next };
    }
    case "delete": {
      const outcome = held === null ? "absent" : "deleted";
      return { action: { kind: "delete", outcome }, next: null };
    }
    default:
      return unreachable(verb);
  }
}

function forgotten(action: RegisterAction): RegisterAction {
  if (action.kind !== "cas" && action.kind !== "delete") return action;
  return { ...action, outcome: "unknown" };
}

/**
 * Returns a copy of the history in which one read returns `value`. The changed read is the first at
 * or after the relative position `near` (0 to 1).
 */
export function withRead(
  history: readonly HistoryOperation[],
  { near, value }: { readonly near: number; readonly value: RegisterValue },
): readonly HistoryOperation[] {
  const from = Math.floor(near * history.length);
  const place = history.findIndex(
    ({ operation }, at) => at >= from && operation.action.kind === "read",
  );
  return history.map((record, at) =>
    at === place
      ? { ...record, operation: { ...record.operation, action: { kind: "read", value } } }
      : record,
  );
}
