/** Finds the version that each change of a watch has replaced. It asks the cluster only if the watch has not shown it. */
import { previousRevision } from "../base/ids.ts";
import {
  type GetOperation,
  getOperation,
  type KeyVersion,
  type Reply,
  type StoredValue,
} from "../store/operations/command.ts";

/** null: the key did not exist. undefined: its version is compacted. */
export type PreviousValue = StoredValue | null | undefined;

/** The last version of this many keys is remembered, and as many reads are in flight. */
const keysMax = 256;
/** Larger values are read again. */
const valueBytesMax = 4096;

export class PreviousValues {
  readonly #read: (operation: GetOperation) => Promise<Reply>;
  /** The most recently changed key comes last. */
  readonly #last = new Map<string, StoredValue>();

  constructor(read: (operation: GetOperation) => Promise<Reply>) {
    this.#read = read;
  }

  /** Pass all events of the watch, in order. */
  async of(events: readonly KeyVersion[]): Promise<readonly PreviousValue[]> {
    const found: PreviousValue[] = [];
    for (let at = 0; at < events.length; at += keysMax) {
      const part = events.slice(at, at + keysMax);
      found.push(...(await Promise.all(part.map((event) => this.#replacedBy(event)))));
    }
    return found;
  }

  async #replacedBy(event: KeyVersion): Promise<PreviousValue> {
    const { key, value, revision, created } = event;
    const last = this.#last.get(key);
    this.#last.delete(key);
    // Any one value is kept, so a watch of one key reads once at most.
    if (value !== null && (value.length <= valueBytesMax || this.#last.size === 0))
      this.#last.set(key, { ...event, value });
    if (this.#last.size > keysMax) this.#last.delete(this.#last.keys().next().value!);
    if (last !== undefined) return last;
    if (created === revision) return null;
    const reply = await this.#read(getOperation(key, previousRevision(revision)));
    return reply.kind === "found" ? reply : reply.kind === "absent" ? null : undefined;
  }
}
