/**
 * Reads a channel's kept messages (operations/kept-messages.ts) from a subscription's position up to
 * the revision at which its watch starts.
 *
 * The kept messages are always the channel's newest. If one of them still exists, all later ones do
 * too. The first page therefore starts with the message that the subscriber has received last, and
 * each later page with the previous page's last entry. A replay holds at most two pages.
 */

import { must } from "../../base/assert.ts";
import { nextRevision, noRevision, type Revision } from "../../base/ids.ts";
import type { ListedReply } from "../../client/pages.ts";
import type { StorePin } from "../../client/stores/known-store.ts";
import { type KeyVersion, type ListOperation, listAllKeys } from "../../operations/command.ts";
import { splitMessages } from "../../operations/joined-messages.ts";
import { keptBoundOf, keptPrefixOf, parseKeptKey } from "../../operations/kept-messages.ts";
import type { ReceivedWrite } from "./message.ts";
import { type MessageId, originOf } from "./message-id.ts";

/** @internal The point after which a subscription continues. */
export type Position =
  | { readonly kind: "oldest" }
  | ({ readonly kind: "message" } & MessageId)
  /** No kept message has been received since this revision, so no entry can rule out a gap. */
  | { readonly kind: "revision"; readonly revision: Revision };

/** @internal What a subscription passes on next. "missed" stands for a possible gap. */
export type Delivery = readonly ReceivedWrite[] | "missed";

type Source = {
  readonly channel: string;
  readonly channelKey: string;
  /** Ties the reads to one store. */
  readonly pin: StorePin;
  readonly list: (operation: ListOperation) => Promise<ListedReply>;
};

/** A page does not repeat a larger entry. Joined messages stay below this size. */
const repeatedBytesMax = 128 << 10;

/** @internal Returns the read for the first page of a replay. */
export function firstPageOf(channelKey: string, position: Position): ListOperation {
  const prefix = keptPrefixOf(channelKey);
  const from = keptBoundOf(prefix, position.kind === "oldest" ? noRevision : position.revision);
  return { ...listAllKeys, prefix, from, includeValues: true };
}

/** @internal */
export class Replay {
  readonly #source: Source;
  readonly #start: Position;
  readonly #prefix: string;
  readonly #origin: string;
  /** The last revision to replay. The watch reports the later ones. */
  readonly #revision: Revision;
  /** The page that is delivered next, or null after the last one. */
  #page: ListedReply | null;

  /** `page` is the reply to `firstPageOf`. */
  constructor(source: Source, start: Position, page: ListedReply) {
    this.#source = source;
    this.#start = start;
    this.#prefix = keptPrefixOf(source.channelKey);
    this.#origin = originOf(source.pin, source.channelKey);
    this.#revision = page.revision;
    this.#page = page;
  }

  /** Returns true if the start is proof that no kept message is missing. Call it before `pages`. */
  get isContinuous(): boolean {
    const start = this.#start;
    if (start.kind !== "message") return start.kind === "oldest";
    const first = this.#page?.items[0];
    const write = first === undefined ? null : parseKeptKey(this.#prefix, first.key);
    return (
      start.origin === this.#origin &&
      write?.revision === start.revision &&
      start.index < write.count
    );
  }

  /**
   * Yields the messages after the start. With `reportsHoles`, it also reports a gap if messages
   * without `keepMs` were published among them.
   */
  async *pages({ reportsHoles }: { readonly reportsHoles: boolean }): AsyncGenerator<Delivery> {
    let mustReportHole = reportsHoles;
    let deliveredUntil = "";
    while (this.#page !== null) {
      const { items, continueAfter } = this.#page;
      this.#page = null;
      const reading = continueAfter === null ? null : this.#readNextPage(items);
      // The error is thrown below, unless the subscription is closed first.
      reading?.catch(() => undefined);
      if (mustReportHole && items.some(({ key }) => this.#isHole(key))) {
        mustReportHole = false;
        yield "missed";
      }
      yield this.#writesIn(items.filter(({ key }) => key > deliveredUntil));
      deliveredUntil = continueAfter ?? "";
      if (reading !== null && !(await reading)) yield "missed";
    }
  }

  #isHole(key: string): boolean {
    return parseKeptKey(this.#prefix, key)?.count === 0;
  }

  /** Returns false if entries may have disappeared between `previous` and the new page. */
  async #readNextPage(previous: readonly KeyVersion[]): Promise<boolean> {
    const { list } = this.#source;
    const { key, value } = must(previous.at(-1), "a page of live keys that continues is not empty");
    const to = keptBoundOf(this.#prefix, nextRevision(this.#revision));
    const rest = { ...listAllKeys, prefix: this.#prefix, from: key, to, includeValues: true };
    if (previous.length > 1 && value!.length <= repeatedBytesMax) {
      this.#page = await list(rest);
      return this.#page.items[0]?.key === key;
    }
    // Repeating the entry could leave no space for the next one, so its key is looked up afterward.
    this.#page = await list({ ...rest, after: key });
    const { items } = await list({ ...rest, to: `${key}\0`, includeValues: false });
    return items.length > 0;
  }

  #writesIn(items: readonly KeyVersion[]): readonly ReceivedWrite[] {
    const writes: ReceivedWrite[] = [];
    const origin = this.#origin;
    const { channel, channelKey } = this.#source;
    const start = this.#start;
    for (const { key, value } of items) {
      const write = parseKeptKey(this.#prefix, key);
      const views = write && splitMessages(channelKey, { count: write.count, value: value! });
      // A hole has no messages, and neither has a key that a client has written by hand.
      if (write === null || views === null) continue;
      const { revision } = write;
      let firstIndex = 0;
      if (start.kind !== "oldest" && revision === start.revision)
        firstIndex = start.kind === "message" ? start.index + 1 : views.length;
      if (firstIndex >= views.length) continue;
      writes.push({
        channel,
        views: views.slice(firstIndex),
        isShared: views.length > 1,
        revision,
        firstIndex,
        origin,
      });
    }
    return writes;
  }
}
