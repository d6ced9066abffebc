/**
 * A map for sequentially allocated integer keys whose values are removed soon, such as log indexes. Each key has a slot
 * in a ring buffer, which is ten times cheaper than a `Map` and creates no garbage. If the slot is still in use when another
 * key needs it, the old value moves to an overflow `Map`.
 */
const slotsMin = 2;
const slotsMax = 1024;

export class SequentialMap<Value extends object> {
  /** The length of both arrays is a power of two. */
  #keys = new Float64Array(slotsMin);
  #values = new Array<Value | null>(slotsMin).fill(null);
  readonly #overflow = new Map<number, Value>();
  #size = 0;

  get size(): number {
    return this.#size;
  }

  /** For tests. */
  get slotCount(): number {
    return this.#keys.length;
  }

  /** The map must not contain `key`. */
  add(key: number, value: Value): void {
    this.#size += 1;
    if (2 * this.#size > this.#keys.length && this.#keys.length < slotsMax)
      this.#resize(2 * this.#keys.length);
    const slot = this.#slotOf(key);
    const previous = this.#values[slot]!;
    if (previous !== null) this.#overflow.set(this.#keys[slot]!, previous);
    this.#keys[slot] = key;
    this.#values[slot] = value;
  }

  get(key: number): Value | null {
    const slot = this.#slotOf(key);
    if (this.#keys[slot] === key) return this.#values[slot]!;
    return this.#overflow.size === 0 ? null : (this.#overflow.get(key) ?? null);
  }

  /** Removes the value and returns it, or null if the key has none. */
  remove(key: number): Value | null {
    const slot = this.#slotOf(key);
    const isInSlot = this.#keys[slot] === key;
    const value = isInSlot ? this.#values[slot]! : this.get(key);
    if (value === null) return null;
    if (isInSlot) this.#values[slot] = null;
    else this.#overflow.delete(key);
    this.#size -= 1;
    return value;
  }

  /** All keys with their values, sorted by key. */
  entries(): (readonly [key: number, value: Value])[] {
    const entries: (readonly [number, Value])[] = [...this.#overflow];
    for (const [slot, value] of this.#values.entries())
      if (value !== null) entries.push([this.#keys[slot]!, value]);
    return entries.sort(([a], [b]) => a - b);
  }

  /** All values, in the order of their keys. The caller may remove values during the iteration. */
  *[Symbol.iterator](): Generator<Value> {
    for (const [key, value] of this.entries()) if (this.get(key) === value) yield value;
  }

  /** Frees the slots of a map that has had far more values than now. */
  shrink(): void {
    let slots = slotsMin;
    while (slots < 2 * this.#size) slots *= 2;
    if (4 * slots <= this.#keys.length) this.#resize(slots);
  }

  /** `&` also works for keys above 2^32. */
  #slotOf(key: number): number {
    return key & (this.#keys.length - 1);
  }

  #resize(slots: number): void {
    const entries = this.entries();
    this.#keys = new Float64Array(slots);
    this.#values = new Array<Value | null>(slots).fill(null);
    this.#overflow.clear();
    this.#size -= entries.length;
    for (const [key, value] of entries) this.add(key, value);
  }
}
