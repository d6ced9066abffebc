/**
 * Searches for an ordering of one key's operations in which each has its observed outcome (Wing &
 * Gong).
 *
 * The search moves from one return event to the next and linearizes operations as late as possible
 * (Lowe's just-in-time linearization). An operation is forced to take effect only when it returns,
 * and other operations are placed before it only at that point. This still covers every ordering.
 *
 * The problem is NP-complete, and the best strategy depends on the history, so two strategies
 * alternate with growing limits. Depth-first search finds a valid ordering quickly. Breadth-first
 * search, which merges similar states, quickly proves that no such ordering exists.
 */
import { assert, must } from "../../../../src/base/assert.ts";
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

/**
 * A class of operations that have the same effect and outcome in every register state. States are
 * represented by numbers.
 */
type OperationClass = {
  readonly action: RegisterAction;
  readonly kind: OperationTraits["kind"];
  readonly requiredState: number | null;
  readonly resultState: number | null;
  /** A cache that maps each register state to the state after the operation. */
  readonly transitions: Map<number, number>;
  /**
   * For each operation of this class that never returned, the index of the first return at which it
   * can be used. Sorted in ascending order.
   */
  readonly pendingFrom: number[];
};

/** An operation that returned. These operations are numbered in the order of their returns. */
type CompletedOperation = {
  readonly type: OperationClass;
  /** The index of the first return after this operation's call. */
  readonly calledAt: number;
  /**
   * The operation's bit position in a `SearchState` while it is open. The slot is reused after the
   * operation returns.
   */
  readonly slot: number;
};

/**
 * The state of the search between two returns. It consists of the register's state and the status
 * of each open operation (one that has been called but has not returned yet):
 *
 * - Required: The operation must still take effect before it returns.
 * - Used: The operation has taken effect and changed the state.
 * - Free: At some point, the operation could have taken effect without changing the state. It can
 *   either count as done or be used later, so this status is better than the other two.
 */
type SearchState = {
  readonly state: number;
  /** `free` and `used` are bit sets with one bit per slot. An unoccupied slot is 0 in both. */
  readonly free: Int32Array;
  readonly used: Int32Array;
  /**
   * The number of never-returning operations that have been used, per class in `#pendingClasses`.
   */
  readonly usedPending: Uint16Array;
};

type SearchResult = "linearizable" | "not-linearizable" | "undecided";

/**
 * The limits for the first round of the search. Each further round multiplies them by `growth`.
 * Step limits are per operation.
 */
const searchEffort = { depthSteps: 4, breadthSteps: 30, operationsMin: 5_000, growth: 4 } as const;
/** The number of recently visited states that the depth-first search compares a new state with. */
const comparedMax = 24;

/**
 * Returns true if the operations on one key are linearizable. Throws if the search needs more than
 * `roundsMax` rounds.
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
   * The classes that contain operations that never returned and may change the state, ordered by
   * the first such call.
   */
  readonly #pendingClasses: readonly OperationClass[];
  /** The operations that returned, in the order of their returns. */
  readonly #completed: CompletedOperation[] = [];
  /** The operations that are open at each return. The operation that is returning comes first. */
  readonly #open: (readonly number[])[] = [];
  readonly #start: SearchState;
  /**
   * For each register state, the returns whose operations require it. `#producerCalls` lists, for
   * each of these states, the first return after each call that can produce it.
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

  /**
   * Runs a depth-first search, which is fast if the history is linearizable. Gives up after
   * `stepsMax` states.
   */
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
      // The state that is pushed last is tried first. We prefer states that get past this return,
      // and then states with a low cost.
      for (const next of this.#mostExpensiveFirst(at, beforeReturn))
        stack.push({ at, searchState: next, isEarly: true });
      for (const next of this.#mostExpensiveFirst(at + 1, afterReturn))
        stack.push({ at: at + 1, searchState: next, isEarly: false });
    }
    return "not-linearizable";
  }

  /**
   * Runs a breadth-first search, which walks through the history once and keeps all search states
   * that are possible at each return.
   *
   * At most `statesMax` search states are kept per register state. Beyond that, two states are
   * merged into one that allows everything that either of them allows. Merging only adds
   * possibilities, so running out of states still proves that the history is not linearizable.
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

  /**
   * Fills `#completed` and `#open`, and assigns a slot to each operation. Returns the number of
   * slots.
   */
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

  /** Returns true if the state `from` equals `to` or can become `to` through appends. */
  #canBecome(from: number, to: number): boolean {
    if (from === to || !this.#hasAppends) return from === to;
    const [start, end] = [this.#states[from]!, this.#states[to]!];
    return typeof end === "string" && typeof start !== "symbol" && end.startsWith(start ?? "");
  }

  /** Returns true if the operation can produce `state`, either directly or followed by appends. */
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

  /** Returns the register state after an operation of this class, or `illegalStep`. */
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
   * Returns the successors of a search state. `afterReturn` holds the possible states at the next
   * return. `beforeReturn` holds the states that stay at this return and have one more operation
   * applied. States that cannot succeed are omitted.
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
    // Among equivalent operations, we use the one that returns earliest.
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
   * Returns a predicate that tests whether another operation could take effect in a register state.
   * If none could, an operation that produces this state can be postponed.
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
      // A required update is legal in every state, so states other than its `requiredState` can be
      // useful for it too.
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
   * Returns the classes that still have an unused, never-returning operation that was called before
   * the return `at`.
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
   * Applies an operation and returns the new search state. `slot` is null for an operation that
   * never returned. Returns null if the step is illegal, achieves nothing, or discards a register
   * state that is still required.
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
    // Operations that would not change the new state become free. After an overwrite, so does every
    // operation that is legal in all states, because it could have taken effect just before the
    // overwrite.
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
    // Once an operation has returned, it can no longer produce its state for a later operation.
    if (type.resultState !== null && this.#isMissing(at + 1, next, type.resultState)) return;
    afterReturn.push(next);
  }

  /**
   * Opens the operations that were called since the previous return. Modifies `searchState` in
   * place, so it must be a fresh copy.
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
   * Returns true if an operation will require `state` (for example, a read of that value) but
   * nothing can produce it in time. The possible producers are the open operations, and the
   * operations that are called before the requiring operation returns.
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
   * Estimates how much work remains in a search state. Outstanding operations that depend on the
   * register's state weigh the most. A used write has a small cost, because it could have been
   * useful later.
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

/** A set of search states at one return, in which no state dominates another. */
class StateSet {
  hasOverflowed = false;
  readonly #statesMax: number;
  readonly #onFull: "forget" | "merge";
  readonly #byState = new Map<number, SearchState[]>();

  /** Creates a set that keeps at most `statesMax` search states per register state. */
  constructor(statesMax: number, onFull: "forget" | "merge") {
    this.#statesMax = statesMax;
    this.#onFull = onFull;
  }

  /**
   * Adds a state and returns it, possibly merged with an older one. Returns null if a state in the
   * set already dominates it.
   */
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
 * Returns true if every continuation from `worse` is also possible from `better`. Both must have
 * the same register state and position in the history.
 */
function dominates(better: SearchState, worse: SearchState): boolean {
  for (let word = 0; word < better.free.length; word++) {
    const free = better.free[word]!;
    if ((worse.free[word]! & ~free) !== 0) return false;
    if (((better.used[word]! ^ worse.used[word]!) & ~free) !== 0) return false;
  }
  if (better.usedPending === worse.usedPending) return true;
  // We start at the end, because the latest classes are the most likely to differ.
  for (let index = better.usedPending.length - 1; index >= 0; index--) {
    if (better.usedPending[index]! > worse.usedPending[index]!) return false;
  }
  return true;
}

/** Returns the weakest state that dominates both arguments. The result may not be reachable. */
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
