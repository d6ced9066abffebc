/**
 * Defines the operations that the linearizability checker supports, and their semantics. Each key
 * is modeled as a register that holds a string or null.
 *
 * In addition to `step`, the model declares traits for its operations, which let the search skip
 * irrelevant orderings. Traits that are too weak make the search slow, and traits that are too
 * strong make it wrong, so tests verify them against `step`.
 */
import { unreachable } from "../../../../src/base/assert.ts";

export type RegisterValue = string | null;

/**
 * A register operation with its outcome. Reads with an unknown result are omitted because they
 * reveal nothing.
 */
export type RegisterAction =
  | { readonly kind: "read"; readonly value: RegisterValue }
  | { readonly kind: "write"; readonly value: RegisterValue }
  | { readonly kind: "append"; readonly value: string }
  | {
      readonly kind: "cas";
      readonly from: RegisterValue;
      readonly to: RegisterValue;
      /** If `unknown`, the operation took effect if and only if the register held `from`. */
      readonly outcome: "done" | "refused" | "unknown";
    }
  | { readonly kind: "delete"; readonly outcome: "deleted" | "absent" | "unknown" };

export type RegisterOperation = { readonly key: string; readonly action: RegisterAction };

/** An operation as observed by a client. */
export type HistoryOperation = {
  readonly process: number | string;
  readonly operation: RegisterOperation;
  /**
   * The times of the call and the return. `returned` is null if the operation never returned, in
   * which case it may take effect at any time after the call, or never. If times are equal, calls
   * are ordered before returns.
   */
  readonly called: number;
  readonly returned: number | null;
};

/** The state of a register whose value is never observed. */
const unobserved: unique symbol = Symbol("unobserved");
export type RegisterState = RegisterValue | typeof unobserved;

/** Returned by `step` if the operation cannot have had its recorded outcome in the given state. */
export const illegal: unique symbol = Symbol("illegal");

/**
 * Used in `OperationTraits` when no single state applies, because the operation has an effect in
 * several states or its result depends on the previous state.
 */
export const anyState: unique symbol = Symbol("any state");

export type OperationTraits = {
  /**
   * How the operation interacts with the register's state:
   *
   * - `reads`: It never changes the state.
   * - `overwrites`: It is legal in every state, and the next state does not depend on the previous
   *   one.
   * - `updates`: It is legal in every state, and the next state depends on the previous one.
   * - `requires-state`: Any other operation.
   */
  readonly kind: "reads" | "overwrites" | "updates" | "requires-state";
  /** The only state in which the operation is legal or has an effect, or `anyState`. */
  readonly requiredState: RegisterState | typeof anyState;
  /** The only state that the operation can change the register to, or `anyState`. */
  readonly resultState: RegisterState | typeof anyState;
};

/**
 * Models the register for one key.
 *
 * States that no operation in the history can tell apart are merged: a value that is never read or
 * compared becomes `unobserved`. Otherwise, a thousand writes that are never read would create a
 * thousand states. If the history has appends, a prefix of an observed value also counts as
 * observed.
 */
export class Register {
  readonly #observed: ReadonlySet<RegisterValue>;
  /**
   * The observed values in sorted order, for prefix searches. Empty if the history has no appends.
   */
  readonly #sortedValues: readonly string[];

  constructor(actions: readonly RegisterAction[]) {
    this.#observed = new Set(
      actions.map((action) => {
        if (action.kind === "read") return action.value;
        return action.kind === "cas" ? action.from : null;
      }),
    );
    const hasAppends = actions.some(({ kind }) => kind === "append");
    const values = [...this.#observed].filter((value) => value !== null);
    this.#sortedValues = hasAppends ? values.sort() : [];
  }

  stateOf(value: RegisterValue): RegisterState {
    if (value === null || this.#observed.has(value)) return value;
    // If any observed value starts with `value`, then the first one that sorts after it does.
    const longer = this.#sortedValues[lowerBound(this.#sortedValues, value)];
    return longer?.startsWith(value) ? value : unobserved;
  }

  step(state: RegisterState, action: RegisterAction): RegisterState | typeof illegal {
    switch (action.kind) {
      case "read":
        return state === action.value ? state : illegal;
      case "write":
        return this.stateOf(action.value);
      case "append":
        return state === unobserved ? state : this.stateOf((state ?? "") + action.value);
      case "cas":
        if (state === action.from)
          return action.outcome === "refused" ? illegal : this.stateOf(action.to);
        return action.outcome === "done" ? illegal : state;
      case "delete":
        if (action.outcome === "unknown") return null;
        return (state === null) === (action.outcome === "absent") ? null : illegal;
      default:
        return unreachable(action);
    }
  }

  traitsOf(action: RegisterAction): OperationTraits {
    const reads = (requiredState: OperationTraits["requiredState"]): OperationTraits => ({
      kind: "reads",
      requiredState,
      resultState: anyState,
    });
    switch (action.kind) {
      case "read":
        return reads(action.value);
      case "write": {
        const resultState = this.stateOf(action.value);
        return { kind: "overwrites", requiredState: anyState, resultState };
      }
      case "append":
        return { kind: "updates", requiredState: anyState, resultState: anyState };
      case "cas": {
        const { from, to, outcome } = action;
        if (outcome === "refused") return reads(anyState);
        if (from === to) return reads(outcome === "done" ? from : anyState);
        const kind = outcome === "done" ? "requires-state" : "updates";
        return { kind, requiredState: from, resultState: this.stateOf(to) };
      }
      case "delete": {
        if (action.outcome === "absent") return reads(null);
        const kind = action.outcome === "deleted" ? "requires-state" : "overwrites";
        return { kind, requiredState: anyState, resultState: null };
      }
      default:
        return unreachable(action);
    }
  }

  /**
   * Returns a string that identifies an action's behavior. Actions with the same string have the
   * same effect and outcome in every state.
   */
  equivalenceKey(action: RegisterAction): string {
    const format = (value: RegisterValue): string => {
      const state = this.stateOf(value);
      return state === unobserved ? "?" : JSON.stringify(state);
    };
    if (action.kind === "cas") {
      // The new value of a rejected compare-and-set does not matter.
      const to = action.outcome === "refused" ? "" : format(action.to);
      return `cas ${format(action.from)} ${to} ${action.outcome}`;
    }
    if (action.kind === "delete") return `delete ${action.outcome}`;
    const value = action.kind === "append" ? JSON.stringify(action.value) : format(action.value);
    return `${action.kind} ${value}`;
  }
}

export function formatOperation({ key, action }: RegisterOperation): string {
  const format = (value: RegisterValue): string =>
    value === null ? "nothing" : JSON.stringify(value);
  const where = key === "" ? "" : ` of key ${key}`;
  if (action.kind === "delete") return `delete, ${action.outcome}${where}`;
  if (action.kind === "cas")
    return `cas ${format(action.from)} to ${format(action.to)}, ${action.outcome}${where}`;
  return `${action.kind} ${format(action.value)}${where}`;
}

/** Returns the index of the first element of `sorted` that is at least `min`. */
export function lowerBound<T extends number | string>(sorted: readonly T[], min: T): number {
  let low = 0;
  let high = sorted.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (sorted[middle]! < min) low = middle + 1;
    else high = middle;
  }
  return low;
}
