/**
 * Limits the number and the size of the requests that a server holds. At the limit, a reserve
 * remains for the clients that hold little, so the clients that hold the most are refused first.
 * No client loses an accepted request to another, because that would reorder its writes.
 */
import { must } from "../../base/assert.ts";

type Amount = { count: number; bytes: number };

/** The reserve beyond each limit, as a fraction of that limit. */
const reserveShares = { count: 1 / 4, bytes: 1 } as const;
/**
 * A client may use the reserve if it then holds at most this fraction of what is left of the
 * reserve. The threshold falls as the reserve fills, so dozens of connections cannot exhaust it.
 */
const clientShare = 1 / 64;

/** Up to this many clients keep their entry when they hold nothing, which saves work for each put. */
const keptClientsMax = 256;

export class RequestMemory {
  readonly #max: Readonly<Amount>;
  readonly #total: Amount = { count: 0, bytes: 0 };
  readonly #byClient = new Map<string, Amount>();

  constructor(max: Readonly<Amount>) {
    this.#max = max;
  }

  get count(): number {
    return this.#total.count;
  }

  /**
   * A preferred request, such as a lease renewal, may use the whole reserve of bytes, so that its
   * own client's other requests cannot crowd it out.
   */
  hasSpace(client: string, bytes: number, isPreferred = false): boolean {
    const total = this.#total;
    const max = this.#max;
    const bytesMax = isPreferred ? (1 + reserveShares.bytes) * max.bytes : max.bytes;
    return (
      (total.count < max.count || this.#fitsReserve(client, "count", 1)) &&
      (total.bytes < bytesMax || this.#fitsReserve(client, "bytes", bytes))
    );
  }

  #fitsReserve(client: string, unit: keyof Amount, added: number): boolean {
    const left = (1 + reserveShares[unit]) * this.#max[unit] - this.#total[unit];
    const held = this.#byClient.get(client)?.[unit] ?? 0;
    if (held + added <= clientShare * left) return true;
    // A client's only request may be larger, if it leaves half of the reserve.
    return held === 0 && left - added >= (reserveShares[unit] * this.#max[unit]) / 2;
  }

  add(client: string, bytes: number): void {
    this.#total.count += 1;
    this.#total.bytes += bytes;
    const held = this.#byClient.get(client);
    if (held === undefined) return void this.#byClient.set(client, { count: 1, bytes });
    held.count += 1;
    held.bytes += bytes;
  }

  remove(client: string, bytes: number): void {
    this.#total.count -= 1;
    this.#total.bytes -= bytes;
    const held = must(this.#byClient.get(client), "the client holds the request");
    held.count -= 1;
    held.bytes -= bytes;
    if (this.#byClient.size <= keptClientsMax + 2 * this.#total.count) return;
    for (const [name, { count }] of this.#byClient) if (count === 0) this.#byClient.delete(name);
  }
}
