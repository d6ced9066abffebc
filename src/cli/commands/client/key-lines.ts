/** The lines of `ls`. A pipe gets one for each key. A terminal also gets TTLs, and one for a queue. */
import { formatRoughly } from "../../../base/duration.ts";
import { type KeyMetadata, type KeyVersion, noLease } from "../../../store/operations/command.ts";
import { queueKeysOf, queueNameOf } from "../../../store/operations/queue-keys.ts";
import { formatKey, formatValue, pluralize } from "../../output/format-values.ts";
import type { Colors, Output } from "../../output/output.ts";

export const formatItem = ({ key, value }: KeyVersion, { dim }: Colors): string =>
  value === null ? formatKey(key) : `${formatKey(key)} ${dim("=")} ${formatValue(value)}`;

/** Returns null for a key that does not expire. */
export function describeExpiry({ lease, expiresAt }: KeyMetadata): string | null {
  if (expiresAt === undefined) return lease === noLease ? null : `expires with lease ${lease}`;
  const remainingMs = expiresAt - Date.now();
  // The key is of an earlier revision, or the clock of this machine is ahead.
  if (remainingMs <= 0) return `expires at ${new Date(expiresAt).toISOString()}`;
  return `expires in ${formatRoughly(remainingMs)}`;
}

export class KeyLines {
  readonly #output: Output;
  readonly #foldsQueues: boolean;
  /** The keys of a queue can continue on the next page. */
  #queue: { readonly name: string; keys: number } | null = null;

  /** A prefix inside a queue asks for the keys of that queue. */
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
    return [formatKey(queueKeysOf(name).all) + note];
  }

  #note(text: string): string {
    return `  ${this.#output.colors.dim(`(${text})`)}`;
  }
}
