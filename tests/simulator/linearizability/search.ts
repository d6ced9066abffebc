/**
 * Searches an order of one key's operations in which each has the observed outcome (Wing & Gong).
 * The search goes from return to return and linearizes operations as late as possible (Lowe,
 * just-in-time linearization): only when an operation returns must it take effect, and only then
 * are other operations placed before it. This covers every order.
 *
 * The problem is NP-complete, and the best strategy depends on the history. So two strategies run
 * in turn with growing limits: depth first, which finds an order quickly, and breadth first with
 * similar states merged, which refutes quickly.
 */
import { assert, must } from "../../../src/base/assert.ts";
import {
  anyState,
  type HistoryOperation,
  illegal,
  lowerBound,
  type OperationTraits,
  Register,
  type RegisterAction,
  type RegisterState,
  type RegisterValue,
} from "./model.ts";

const illegalStep = -1;

/** Operations with the same effect and outcome in every state. States are numbered. */
type OperationClass = {
  readonly action: RegisterAction;
  readonly kind: OperationTraits["kind"];
  readonly requiredState: number | null;
  readonly resultState: number | null;
  /** The next state, by state. */
  readonly transitions: Map<number, number>;
  /** The returns from which on its first, second, … operation that never returned can be used. */
  readonly pendingFrom: number[];
};

/** An operation that returned. Operations are numbered by the order of their returns. */
type CompletedOperation = {
  readonly type: OperationClass;
  /** The first return after its call. */
  readonly calledAt: number;
  /** Bit in a search state while the operation is open; used again after its return. */
  readonly slot: number;
};

/**
 * The search state between two returns: the register, and what was decided about each open
 * operation.
 *
 * An open operation is in one of three cases. *Required*: it must still take effect before it
 * returns. *Used*: it took effect and changed the state. *Free*: at some point it could have taken
 * effect without changing the state, so it is either done or may still be used. Free is better than
 * the other two.
 */
type SearchState = {
  readonly state: number;
  /** One bit per slot. The bits of unused slots are 0 in both. */
  readonly free: Int32Array;
  readonly used: Int32Array;
  /** Number of used operations that never returned, by their class in `pendingClasses`. */
  readonly usedPending: Uint16Array;
};

type SearchResult = "linearizable" | "not-linearizable" | "undecided";

/**
 * Limits of the first round, which grow by a factor in each further round. Steps are per operation.
 */
const searchEffort = { depthSteps: 4, breadthSteps: 30, operationsMin: 5_000, growth: 4 } as const;
/** A new state is compared with this many of the latest ones in a depth-first search. */
const comparedMax = 24;

/**
 * Whether the operations of one key are linearizable. Fails if that takes more than `roundsMax`
 * rounds of the search.
 */
export function hasLinearization(
  records: readonly HistoryOperation[],
  initial: RegisterValue,
  roundsMax = Number.POSITIVE_INFINITY,
): boolean {
  const search = new Search(records, initial);
  const operations = Math.max(searchEffort.operationsMin, records.length);
  for (let [round, more] = [1, 1]; ; round++, more *= searchEffort.growth) {
    assert(round <= roundsMax, "the search ends within its limit");
    let result = search.depthFirst(searchEffort.depthSteps * operations * more);
    if (result === "undecided")
      result = search.breadthFirst(more, searchEffort.breadthSteps * operations * more);
    if (result !== "undecided") return result === "linearizable";
  }
}

export class Search {
  readonly #register: Register;
  readonly #states: RegisterState[] = [];
  readonly #stateNumbers = new Map<RegisterState, number>();
  readonly #classes = new Map<string, OperationClass>();
  /**
   * Classes with operations that never returned and may change the state, ordered by the first
   * call.
   */
  readonly #pendingClasses: readonly OperationClass[];
  /** Ordered by return. */
  readonly #completed: CompletedOperation[] = [];
  /** The operations that are open at each return. The returning one comes first. */
  readonly #open: (readonly number[])[] = [];
  readonly #start: SearchState;
  /**
   * The returns that require a state, and the returns before which an operation that produces it is
   * called.
   */
  readonly #returnsRequiring = new Map<number, number[]>();
  readonly #producerCalls = new Map<number, number[]>();
  readonly #hasAppends: boolean;

  constructor(records: readonly HistoryOperation[], initial: RegisterValue) {
    this.#register = new Register(records.map(({ operation }) => operation.action));
    const returned = records
      .filter((record) => record.returned !== null)
      .sort((a, b) => a.returned! - b.returned!);
    const returns = returned.map((record) => record.returned!);
    const slotCount = this.#addCompleted(returned, returns);
    for (const { operation, called } of records.filter((record) => record.returned === null)) {
      const type = this.#classOf(operation.action);
      if (type.kind !== "reads") type.pendingFrom.push(lowerBound(returns, called));
    }
    const classes = [...this.#classes.values()];
    for (const { pendingFrom } of classes) pendingFrom.sort((a, b) => a - b);
    this.#pendingClasses = classes
      .filter(({ pendingFrom }) => pendingFrom.length > 0)
      .sort((a, b) => a.pendingFrom[0]! - b.pendingFrom[0]!);
    this.#hasAppends = classes.some(({ action }) => action.kind === "append");
    this.#indexStates(classes);
    const words = (slotCount + 31) >> 5;
    this.#start = {
      state: this.#numberOf(this.#register.stateOf(initial)),
      free: new Int32Array(words),
      used: new Int32Array(words),
      usedPending: new Uint16Array(this.#pendingClasses.length),
    };
  }

  /** Fast if the history is linearizable. Gives up after `stepsMax` states. */
  depthFirst(stepsMax: number): SearchResult {
    const newSet = () => new StateSet(comparedMax, "forget");
    const visited = this.#completed.map(() => [newSet(), newSet()] as const);
    const stack = [{ at: 0, searchState: this.#openOperations(0, this.#start), isEarly: false }];
    let steps = 0;
    for (let node = stack.pop(); node !== undefined; node = stack.pop()) {
      const { at, searchState, isEarly } = node;
      if (at === this.#completed.length) return "linearizable";
      if (visited[at]![isEarly ? 1 : 0].add(searchState) === null) continue;
      steps += 1;
      if (steps > stepsMax) return "undecided";
      const { afterReturn, beforeReturn } = this.#expand(at, searchState, isEarly);
      // The state pushed last is tried first: prefer completed returns, then low costs.
      for (const next of this.#mostExpensiveFirst(at, beforeReturn))
        stack.push({ at, searchState: next, isEarly: true });
      for (const next of this.#mostExpensiveFirst(at + 1, afterReturn))
        stack.push({ at: at + 1, searchState: next, isEarly: false });
    }
    return "not-linearizable";
  }

  /**
   * Walks through the history once and keeps all states that are possible at each return, at most
   * `statesMax` per state of the register. If there are more, two are merged into one that can do
   * everything that either can. This adds possibilities, so no state at all still proves that the
   * history is not linearizable.
   */
  breadthFirst(statesMax: number, stepsMax: number): SearchResult {
    let frontier: readonly SearchState[] = [this.#openOperations(0, this.#start)];
    let isExact = true;
    let steps = 0;
    for (let at = 0; at < this.#completed.length; at++) {
      const after = new StateSet(statesMax, "merge");
      const before = new StateSet(statesMax, "merge");
      const stack = [...frontier];
      const arrived = new Set(frontier);
      for (let next = stack.pop(); next !== undefined; next = stack.pop()) {
        steps += 1;
        if (steps > stepsMax) return "undecided";
        const { afterReturn, beforeReturn } = this.#expand(at, next, !arrived.has(next));
        for (const one of afterReturn) after.add(one);
        for (const one of beforeReturn) {
          const added = before.add(one);
          if (added !== null) stack.push(added);
        }
      }
      frontier = after.all();
      if (frontier.length === 0) return "not-linearizable";
      isExact &&= !after.hasOverflowed && !before.hasOverflowed;
    }
    return isExact ? "linearizable" : "undecided";
  }

  /** Returns the number of slots. */
  #addCompleted(returned: readonly HistoryOperation[], returns: readonly number[]): number {
    const calledAt = returned.map(({ called }) => lowerBound(returns, called));
    const called: number[][] = returned.map(() => []);
    for (const [operation, at] of calledAt.entries()) called[at]!.push(operation);
    const slots: number[] = [];
    const freeSlots: number[] = [];
    let slotCount = 0;
    let open: readonly number[] = [];
    for (const [at, { operation }] of returned.entries()) {
      for (const one of called[at]!) slots[one] = freeSlots.pop() ?? slotCount++;
      open = [...open, ...called[at]!].sort((a, b) => a - b);
      this.#open.push(open);
      open = open.slice(1);
      const type = this.#classOf(operation.action);
      this.#completed.push({ type, calledAt: calledAt[at]!, slot: slots[at]! });
      freeSlots.push(slots[at]!);
    }
    return slotCount;
  }

  #indexStates(classes: readonly OperationClass[]): void {
    const calls = new Map<OperationClass, number[]>();
    for (const [at, { type, calledAt }] of this.#completed.entries()) {
      addTo(calls, type, calledAt);
      if (type.requiredState !== null && type.kind !== "updates")
        addTo(this.#returnsRequiring, type.requiredState, at);
    }
    for (const state of this.#returnsRequiring.keys()) {
      const producers = classes.filter((type) => this.#canProduce(type, state));
      const callsHere = producers.flatMap((type) => [
        ...(calls.get(type) ?? []),
        ...type.pendingFrom,
      ]);
      this.#producerCalls.set(
        state,
        callsHere.sort((a, b) => a - b),
      );
    }
  }

  /** Whether the state can become the other one by appends, or is the same. */
  #canBecome(from: number, to: number): boolean {
    if (from === to || !this.#hasAppends) return from === to;
    const [start, end] = [this.#states[from]!, this.#states[to]!];
    return typeof end === "string" && typeof start !== "symbol" && end.startsWith(start ?? "");
  }

  /** Whether the operation can result in this state, with appends after it. */
  #canProduce({ resultState }: OperationClass, state: number): boolean {
    return resultState !== null && this.#canBecome(resultState, state);
  }

  #classOf(action: RegisterAction): OperationClass {
    const key = this.#register.equivalenceKey(action);
    const known = this.#classes.get(key);
    if (known !== undefined) return known;
    const { kind, requiredState, resultState } = this.#register.traitsOf(action);
    const numberOrNull = (state: RegisterState | typeof anyState) =>
      state === anyState ? null : this.#numberOf(state);
    const type: OperationClass = {
      action,
      kind,
      transitions: new Map(),
      pendingFrom: [],
      requiredState: numberOrNull(requiredState),
      resultState: numberOrNull(resultState),
    };
    this.#classes.set(key, type);
    return type;
  }

  #numberOf(state: RegisterState): number {
    const known = this.#stateNumbers.get(state);
    if (known !== undefined) return known;
    this.#stateNumbers.set(state, this.#states.length);
    return this.#states.push(state) - 1;
  }

  /** Returns the next state, or `illegalStep`. */
  #next(type: OperationClass, state: number): number {
    const { kind, requiredState, resultState, transitions } = type;
    if (kind === "overwrites") return resultState!;
    if (requiredState !== null && requiredState !== state)
      return kind === "updates" ? state : illegalStep;
    const known = transitions.get(state);
    if (known !== undefined) return known;
    const next = this.#register.step(this.#states[state]!, type.action);
    const number = next === illegal ? illegalStep : this.#numberOf(next);
    transitions.set(state, number);
    return number;
  }

  /**
   * Returns the possible states at the next return, and the states before this return with one more
   * operation applied. Leaves out states that cannot succeed.
   */
  #expand(at: number, searchState: SearchState, isEarly: boolean) {
    const { type, slot } = this.#completed[at]!;
    const isUsed = hasBit(searchState.used, slot);
    const isFree = hasBit(searchState.free, slot);
    const afterReturn: SearchState[] = [];
    const beforeReturn: SearchState[] = [];
    const isIdle = this.#next(type, searchState.state) === searchState.state;
    if (isUsed || (isFree && (isIdle || !isEarly)))
      this.#completeReturn(at, searchState, afterReturn);
    if (isUsed || (isFree && type.kind === "reads")) return { afterReturn, beforeReturn };
    const placed = this.#place(at, searchState, type, slot);
    if (placed !== null) this.#completeReturn(at, placed, afterReturn);
    const pendingClasses = this.#pendingAt(at, searchState);
    const isUseful = this.#usefulStates(at, searchState, pendingClasses);
    // Of equivalent operations, the one that returns first is used first.
    const tried = new Set(isFree ? [] : [type]);
    const triedFree = new Set(isFree ? [type] : []);
    for (const operation of this.#open[at]!) {
      const other = this.#completed[operation]!;
      if (other.type.kind === "reads" || hasBit(searchState.used, other.slot)) continue;
      const isOptional = hasBit(searchState.free, other.slot);
      const triedHere = isOptional ? triedFree : tried;
      if (triedHere.has(other.type)) continue;
      triedHere.add(other.type);
      const canWait = isOptional || other.type.kind === "overwrites";
      if (canWait && !isUseful(this.#next(other.type, searchState.state))) continue;
      const next = this.#place(at, searchState, other.type, other.slot);
      if (next !== null) beforeReturn.push(next);
    }
    for (const pending of pendingClasses) {
      if (tried.has(pending) || triedFree.has(pending)) continue;
      if (!isUseful(this.#next(pending, searchState.state))) continue;
      const next = this.#place(at, searchState, pending, null);
      if (next !== null) beforeReturn.push(next);
    }
    return { afterReturn, beforeReturn };
  }

  /**
   * Returns whether another operation can take effect in a state. Otherwise an operation that
   * results in it can wait.
   */
  #usefulStates(
    at: number,
    searchState: SearchState,
    pendingClasses: readonly OperationClass[],
  ): (state: number) => boolean {
    const required = new Set<number>();
    const others: { readonly type: OperationClass; readonly isOptional: boolean }[] = [];
    const add = (type: OperationClass, isOptional: boolean): void => {
      if (type.kind === "overwrites" || (type.kind === "reads" && isOptional)) return;
      // An operation that is legal in all states can take effect in every other state.
      const isLegal = type.kind === "updates" && !isOptional;
      if (type.requiredState === null || isLegal) others.push({ type, isOptional });
      else required.add(type.requiredState);
    };
    for (const operation of this.#open[at]!) {
      const { type, slot } = this.#completed[operation]!;
      if (!hasBit(searchState.used, slot)) add(type, hasBit(searchState.free, slot));
    }
    for (const type of pendingClasses) add(type, true);
    return (state) =>
      state !== illegalStep &&
      (required.has(state) ||
        others.some(({ type, isOptional }) => {
          const next = this.#next(type, state);
          return next !== illegalStep && (next !== state || !isOptional);
        }));
  }

  /**
   * Returns the classes with an unused operation that never returns and was called before this
   * return.
   */
  #pendingAt(at: number, { usedPending }: SearchState): readonly OperationClass[] {
    const found: OperationClass[] = [];
    for (const [index, type] of this.#pendingClasses.entries()) {
      if (type.pendingFrom[0]! > at) break;
      const from = type.pendingFrom[usedPending[index]!];
      if (from !== undefined && from <= at) found.push(type);
    }
    return found;
  }

  /**
   * Applies an operation; without a slot, it is one that never returned. Returns null if that is
   * illegal, useless or leaves a state that is still required.
   */
  #place(
    at: number,
    from: SearchState,
    type: OperationClass,
    slot: number | null,
  ): SearchState | null {
    const state = this.#next(type, from.state);
    const isOverwrite = type.kind === "overwrites";
    if (state === illegalStep || (state === from.state && !isOverwrite)) return null;
    const free = from.free.slice();
    const used = from.used.slice();
    const usedPending = slot === null ? from.usedPending.slice() : from.usedPending;
    if (slot === null) usedPending[this.#pendingClasses.indexOf(type)]! += 1;
    else {
      setBit(used, slot);
      clearBit(free, slot);
    }
    // Operations that would not change the new state become free. If the old state is overwritten,
    // so does every operation that is legal in all states: it can take effect just before that.
    let hasFreed = false;
    for (const operation of this.#open[at]!) {
      const other = this.#completed[operation]!;
      if (hasBit(used, other.slot) || hasBit(free, other.slot)) continue;
      const { kind } = other.type;
      const isHidden = isOverwrite && (kind === "overwrites" || kind === "updates");
      if (!isHidden && this.#next(other.type, state) !== state) continue;
      setBit(free, other.slot);
      hasFreed = true;
    }
    if (state === from.state && !hasFreed) return null;
    const next = { state, free, used, usedPending };
    return this.#isMissing(at, next, from.state) ? null : next;
  }

  #completeReturn(at: number, searchState: SearchState, afterReturn: SearchState[]): void {
    const { type, slot } = this.#completed[at]!;
    const free = searchState.free.slice();
    const used = searchState.used.slice();
    clearBit(free, slot);
    clearBit(used, slot);
    const next = this.#openOperations(at + 1, { ...searchState, free, used });
    // An operation that returned without being used can no longer produce its state.
    if (type.resultState !== null && this.#isMissing(at + 1, next, type.resultState)) return;
    afterReturn.push(next);
  }

  /**
   * Opens the operations called since the previous return. Modifies `searchState`, which must be
   * new.
   */
  #openOperations(at: number, searchState: SearchState): SearchState {
    for (const operation of this.#open[at] ?? []) {
      const { type, slot, calledAt } = this.#completed[operation]!;
      if (calledAt === at && this.#next(type, searchState.state) === searchState.state)
        setBit(searchState.free, slot);
    }
    return searchState;
  }

  /**
   * Whether an operation will require this state, for example a read of that value, although no
   * open operation can produce it, and none that is called before the operation returns.
   */
  #isMissing(at: number, searchState: SearchState, state: number): boolean {
    if (this.#canBecome(searchState.state, state)) return false;
    const calls = this.#producerCalls.get(state) ?? [];
    const nextCall = calls[lowerBound(calls, at + 1)] ?? Number.POSITIVE_INFINITY;
    const returns = this.#returnsRequiring.get(state) ?? [];
    for (let index = lowerBound(returns, at); index < returns.length; index++) {
      if (nextCall <= returns[index]!) return false;
      const { slot, calledAt } = this.#completed[returns[index]!]!;
      const isOpen = calledAt <= at;
      if (isOpen && (hasBit(searchState.free, slot) || hasBit(searchState.used, slot))) continue;
      return !this.#isAvailable(at, searchState, state);
    }
    return false;
  }

  #isAvailable(at: number, searchState: SearchState, state: number): boolean {
    const isOpen = this.#open[at]!.some((operation) => {
      const { type, slot } = this.#completed[operation]!;
      return this.#canProduce(type, state) && !hasBit(searchState.used, slot);
    });
    return isOpen || this.#pendingAt(at, searchState).some((type) => this.#canProduce(type, state));
  }

  #mostExpensiveFirst(at: number, states: readonly SearchState[]): readonly SearchState[] {
    if (states.length < 2) return states;
    return states
      .map((searchState) => ({ searchState, cost: this.#cost(at, searchState) }))
      .sort((a, b) => b.cost - a.cost)
      .map(({ searchState }) => searchState);
  }

  /**
   * Estimates how much a state still has to do. Operations that require a state count most, and a
   * used write could have been useful later.
   */
  #cost(at: number, { free, used }: SearchState): number {
    let cost = 0;
    for (const operation of this.#open[at] ?? []) {
      const { type, slot } = this.#completed[operation]!;
      if (hasBit(free, slot)) continue;
      const isWrite = type.kind === "overwrites";
      if (!hasBit(used, slot)) cost += isWrite ? 2 : 8;
      else if (isWrite) cost += 1;
    }
    return cost;
  }
}

/** Search states at one return, none of which dominates another. */
class StateSet {
  hasOverflowed = false;
  readonly #statesMax: number;
  readonly #onFull: "forget" | "merge";
  readonly #byState = new Map<number, SearchState[]>();

  /** At most `statesMax` states are kept per state of the register. */
  constructor(statesMax: number, onFull: "forget" | "merge") {
    this.#statesMax = statesMax;
    this.#onFull = onFull;
  }

  /** Returns the state that was added, or null if one that dominates it is known. */
  add(searchState: SearchState): SearchState | null {
    const group = this.#byState.get(searchState.state) ?? [];
    if (group.some((known) => dominates(known, searchState))) return null;
    const others = group.filter((known) => !dominates(searchState, known));
    this.#byState.set(searchState.state, others);
    if (others.length === this.#statesMax) {
      this.hasOverflowed = true;
      const oldest = must(others.shift(), "the group is full");
      if (this.#onFull === "merge") return this.add(mergeStates(oldest, searchState));
    }
    others.push(searchState);
    return searchState;
  }

  all(): readonly SearchState[] {
    return [...this.#byState.values()].flat();
  }
}

/**
 * Whether every continuation of `worse` is also possible for `better`. Both have the same register
 * and position.
 */
function dominates(better: SearchState, worse: SearchState): boolean {
  for (let word = 0; word < better.free.length; word++) {
    const free = better.free[word]!;
    if ((worse.free[word]! & ~free) !== 0) return false;
    if (((better.used[word]! ^ worse.used[word]!) & ~free) !== 0) return false;
  }
  if (better.usedPending === worse.usedPending) return true;
  // Starts at the end, because the latest classes are the most likely to differ.
  for (let index = better.usedPending.length - 1; index >= 0; index--) {
    if (better.usedPending[index]! > worse.usedPending[index]!) return false;
  }
  return true;
}

/** Returns the smallest state that dominates both. It may not be reachable. */
function mergeStates(one: SearchState, other: SearchState): SearchState {
  const free = one.free.map(
    (word, at) => word | other.free[at]! | (one.used[at]! ^ other.used[at]!),
  );
  return {
    state: one.state,
    free,
    used: one.used.map((word, at) => word & ~free[at]!),
    usedPending: one.usedPending.map((count, at) => Math.min(count, other.usedPending[at]!)),
  };
}

const hasBit = (bits: Int32Array, slot: number): boolean =>
  (bits[slot >> 5]! & (1 << (slot & 31))) !== 0;

function setBit(bits: Int32Array, slot: number): void {
  bits[slot >> 5]! |= 1 << (slot & 31);
}

function clearBit(bits: Int32Array, slot: number): void {
  bits[slot >> 5]! &= ~(1 << (slot & 31));
}

function addTo<Key>(lists: Map<Key, number[]>, key: Key, value: number): void {
  const list = lists.get(key);
  if (list === undefined) lists.set(key, [value]);
  else list.push(value);
}
