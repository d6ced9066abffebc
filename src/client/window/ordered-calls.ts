/** A queue of calls that can also leave from the middle. All methods take amortized constant time. */

export class OrderedCalls<Call, Details = null> {
  readonly #calls = new Map<Call, Details>();
  /** A new iterator for each call would step over all the deleted entries again. */
  #later: Iterator<Call, undefined> = this.#calls.keys();
  #first: Call | null = null;

  get first(): Call | null {
    return this.#first;
  }

  entries(): Iterable<[Call, Details]> {
    return this.#calls.entries();
  }

  add(call: Call, details: Details): void {
    this.#calls.set(call, details);
    if (this.#first !== null) return;
    this.#later = this.#calls.keys();
    this.#first = this.#later.next().value ?? null;
  }

  /** Returns undefined if the call is not in this queue. */
  remove(call: Call): Details | undefined {
    const details = this.#calls.get(call);
    this.#calls.delete(call);
    if (call === this.#first) this.#first = this.#later.next().value ?? null;
    return details;
  }
}
