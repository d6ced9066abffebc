/**
 * A map for short-lived entries with sequential integer keys, such as log indexes. Each key
 * corresponds to a slot in a ring buffer. The ring buffer is ten times faster than a `Map` and
 * creates no garbage. If a new key's slot is still in use, the old value moves to an overflow
 * `Map`.
 */
const slotsMin = 2;

export class SequentialMap<Value extends object> {
  /** The ring buffer, as parallel arrays of keys and values. Their length is a power of two. */
  #keys = new Float64Array(slotsMin);
  #values = new Array<Value | null>(slotsMin).fill(null);
  readonly #overflow = new Map<number, Value>();
  readonly #slotsMax: number;
  #size = 0;

  constructor(slotsMax = 1024) {
    this.#slotsMax = slotsMax;
  }

  get size(): number {
    return this.#size;
  }

  /** The current capacity of the ring buffer. Exposed for tests. */
  get slotCount(): number {
    return this.#keys.length;
  }

  /** Adds a value. The key must not already be in the map. */
  add(key: number, value: Value): void {
    this.#size += 1;
    if (2 * this.#size > this.#keys.length && this.#keys.length < this.#slotsMax)
      this.#resize(2 * this.#keys.length);
    // Masking with `&` is correct even for keys above 2^32.
    const slot = key & (this.#keys.length - 1);
    const previous = this.#values[slot]!;
    if (previous !== null) this.#overflow.set(this.#keys[slot]!, previous);
    this.#keys[slot] = key;
    this.#values[slot] = value;
  }

  get(key: number): Value | null {
    const slot = key & (this.#keys.length - 1);
    if (this.#keys[slot] === key) return this.#values[slot]!;
    return this.#overflow.size === 0 ? null : (this.#overflow.get(key) ?? null);
  }

  /** Removes a key and returns its value, or null if the key is not in the map. */
  remove(key: number): Value | null {
    const slot = key & (this.#keys.length - 1);
    const isInSlot = this.#keys[slot] === key;
    const value = isInSlot ? this.#values[slot]! : this.get(key);
    if (value === null) return null;
    if (isInSlot) this.#values[slot] = null;
    else this.#overflow.delete(key);
    this.#size -= 1;
    return value;
  }

  /** Returns all key-value pairs, sorted by key. */
  entries(): (readonly [key: number, value: Value])[] {
    const entries: (readonly [number, Value])[] = [...this.#overflow];
    for (const [slot, value] of this.#values.entries())
      if (value !== null) entries.push([this.#keys[slot]!, value]);
    return entries.sort(([a], [b]) => a - b);
  }

  /** Iterates over the values in key order. It is safe to remove values while iterating. */
  *[Symbol.iterator](): Generator<Value> {
    for (const [key, value] of this.entries()) if (this.get(key) === value) yield value;
  }

  /** Shrinks the ring buffer if it is much larger than the current entries require. */
  shrink(): void {
    let slots = slotsMin;
    while (slots < 2 * this.#size) slots *= 2;
    if (4 * slots <= this.#keys.length) this.#resize(slots);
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
