/**
 * Bounds a follower's unapplied work. While the follower is behind with applying, it leaves new
 * appends unanswered, so the leader's in-flight window closes. Heartbeats are not affected. To
 * Raft, a held append is just a delayed message.
 */
import { estimatedEntryBytes } from "../../raft/log.ts";
import type { AppendRequest } from "../../raft/message.ts";

/** The memory of an append without its entries. */
const appendBytes = 256;

export class HeldAppends {
  readonly #bytesMax: number;
  readonly #appends: AppendRequest[] = [];
  #bytes = 0;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  get isEmpty(): boolean {
    return this.#appends.length === 0;
  }

  /** An append beyond the limit is dropped, and the leader sends it again. */
  add(append: AppendRequest): void {
    if (this.#bytes >= this.#bytesMax) return;
    this.#appends.push(append);
    this.#bytes += appendBytes;
    for (const entry of append.entries) this.#bytes += estimatedEntryBytes(entry);
  }

  drain(): readonly AppendRequest[] {
    this.#bytes = 0;
    return this.#appends.splice(0);
  }
}
