/**
 * Records the calls on cache entries, and checks that no read returns an outdated value (I35). It
 * knows nothing about windows or holds, and uses only what the callers have seen.
 *
 * Every value is unique, so a value that has been replaced never returns. The history numbers the
 * beginnings and ends of all calls, because many of them share one simulated time.
 */
import { Violation } from "../checkers/invariants.ts";

export type Span = { readonly client: string; readonly began: number };

type Ended = Span & { readonly ended: number; readonly key: string };

/** `value` is null for a delete. An invalidation has a `tag`, and deletes only the values with it. */
type Write = Ended & { readonly value: string | null; readonly tag?: string };

export type Seen = {
  /** Null for a miss. */
  readonly value: string | null;
  /** Omitted for `getOrLoad`, whose value may never have been stored. */
  readonly revision?: number;
  /** Set for an event of a watch, which binds only the later reads of the same client. */
  readonly isEvent?: boolean;
};

type Read = Ended & Seen;

export class CacheHistory {
  readonly #writes: Write[] = [];
  readonly #reads: Read[] = [];
  /** When each load began. */
  readonly #loads = new Map<string, number>();
  /** When the store was replaced by one whose revisions start again. */
  readonly #reinstalls: number[] = [];
  /** The tags of each value that has any. */
  readonly tags = new Map<string, readonly string[]>();
  #count = 0;

  get readCount(): number {
    return this.#reads.length;
  }

  begin(client: string): Span {
    return { client, began: ++this.#count };
  }

  newValue(): string {
    return `${++this.#count}`;
  }

  /** Returns the value of a load that begins now. */
  beginLoad(): string {
    const value = this.newValue();
    this.#loads.set(value, this.#count);
    return value;
  }

  /** Records a write that has resolved. */
  onWritten(span: Span, keys: readonly string[], value: string | null): void {
    const ended = ++this.#count;
    for (const key of keys) this.#writes.push({ ...span, ended, key, value });
  }

  /** Records an invalidation that has resolved. `keys` are all keys of its cache. */
  onInvalidated(span: Span, keys: readonly string[], tag: string): void {
    const ended = ++this.#count;
    for (const key of keys) this.#writes.push({ ...span, ended, key, value: null, tag });
  }

  onRead(span: Span, key: string, seen: Seen): void {
    this.#reads.push({
      ...span,
      ended: ++this.#count,
      key,
      ...seen,
      value: seen.value?.trimEnd() ?? null,
    });
  }

  onReinstall(): void {
    this.#reinstalls.push(++this.#count);
  }

  check(): void {
    const writesByKey = Map.groupBy(this.#writes, ({ key }) => key);
    for (const [key, reads] of Map.groupBy(this.#reads, (read) => read.key))
      for (const [value, returns] of Map.groupBy(reads, (read) => read.value))
        if (value !== null)
          this.#checkValue(returns, { reads, writes: writesByKey.get(key) ?? [] });
  }

  /** `returns` are the reads that have returned one value, in the order in which they ended. */
  #checkValue(
    returns: readonly Read[],
    calls: { reads: readonly Read[]; writes: readonly Write[] },
  ): void {
    const value = returns[0]!.value!;
    const stored = returns.find(
      ({ revision, isEvent }) => revision !== undefined && isEvent !== true,
    );
    const put = calls.writes.find((write) => write.value === value);
    const storedBy = Math.min(stored?.ended ?? Infinity, put?.ended ?? Infinity);
    const madeBy = Math.min(storedBy, this.#loads.get(value) ?? Infinity);
    const tags = this.tags.get(value) ?? [];
    const laterWrites = calls.writes.filter(
      ({ began, tag }) => began > madeBy && (tag === undefined || tags.includes(tag)),
    );
    const isSameStore = (read: Read): boolean =>
      !this.#reinstalls.some(
        (at) => at > Math.min(read.began, storedBy) && at < Math.max(read.ended, storedBy),
      );
    const laterReads = calls.reads.filter((read) => {
      if (read.value === value || read.revision === undefined) return false;
      const isNewer = stored !== undefined && read.revision > stored.revision! && isSameStore(read);
      return isNewer || (read.began > storedBy && read.isEvent !== true);
    });
    for (const read of returns) {
      if (read.isEvent === true) continue;
      // A client's own write comes first even if it was not awaited.
      const write = laterWrites.find(
        ({ client, began, ended }) => (client === read.client ? began : ended) < read.began,
      );
      const other = laterReads.find(
        ({ client, ended, isEvent }) =>
          ended < read.began && (isEvent !== true || client === read.client),
      );
      if (write === undefined && other === undefined) continue;
      const reason =
        write === undefined
          ? `the read ${JSON.stringify(other)}`
          : `the write ${JSON.stringify(write)}`;
      throw new Violation("I35", `${JSON.stringify(read)} is outdated by ${reason}`);
    }
  }
}
