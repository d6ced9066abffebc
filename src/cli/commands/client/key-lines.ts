/**
 * Formats the text output of `ls`. Piped output has one line per key. On a terminal, the lines also
 * show TTLs, and the keys of each queue are collapsed into a single line.
 */

import { formatRoughly } from "../../../base/duration.ts";
import { type KeyMetadata, type KeyVersion, noLease } from "../../../operations/command.ts";
import { queueNameOf, queuePrefixOf } from "../../../operations/queues/names-in-keys.ts";
import { formatKey, formatValue, pluralize } from "../../output/format-values.ts";
import type { Colors, Output } from "../../output/output.ts";

export const formatItem = ({ key, value }: KeyVersion, { dim }: Colors): string =>
  value === null ? formatKey(key) : `${formatKey(key)} ${dim("=")} ${formatValue(value)}`;

/** Describes when a key expires, or returns null if it does not expire. */
export function describeExpiry({ lease, expiresAt }: KeyMetadata): string | null {
  if (expiresAt === undefined) return lease === noLease ? null : `expires with lease ${lease}`;
  const remainingMs = expiresAt - Date.now();
  // The expiry can be in the past if the key was read at an earlier revision, or if this machine's
  // clock is ahead.
  if (remainingMs <= 0) return `expires at ${new Date(expiresAt).toISOString()}`;
  return `expires in ${formatRoughly(remainingMs)}`;
}

export class KeyLines {
  readonly #output: Output;
  readonly #foldsQueues: boolean;
  /**
   * The queue whose keys are being collapsed into one line, and the number of keys seen so far in
   * that queue. A queue's keys can span several pages, so this state has to persist between calls
   * to `format`.
   */
  #queue: { readonly name: string; keys: number } | null = null;

  /**
   * `prefix` is the prefix being listed. If it points inside a queue, the queue's keys are printed
   * individually instead of being collapsed into one line.
   */
  constructor(output: Output, prefix: string) {
    this.#output = output;
    this.#foldsQueues = queueNameOf(prefix) === undefined;
  }

  format(items: readonly KeyVersion[], { isLast }: { readonly isLast: boolean }): string {
    const { colors, isTerminal } = this.#output;
    if (!isTerminal) return items.map((item) => formatItem(item, colors)).join("\n");
    const lines: string[] = [];
    for (const item of items) {
      const name = this.#foldsQueues ? queueNameOf(item.key) : undefined;
      if (name !== this.#queue?.name) lines.push(...this.#endQueue());
      if (name === undefined) {
        const expiry = describeExpiry(item);
        lines.push(formatItem(item, colors) + (expiry === null ? "" : this.#note(expiry)));
      } else {
        this.#queue ??= { name, keys: 0 };
        this.#queue.keys += 1;
      }
    }
    return [...lines, ...(isLast ? this.#endQueue() : [])].join("\n");
  }

  #endQueue(): readonly string[] {
    if (this.#queue === null) return [];
    const { name, keys } = this.#queue;
    this.#queue = null;
    const note = this.#note(`${pluralize(keys, "key")} of a queue; see client queue`);
    return [formatKey(queuePrefixOf(name)) + note];
  }

  #note(text: string): string {
    return `  ${this.#output.colors.dim(`(${text})`)}`;
  }
}
