/**
 * Prints the pages of a list as one JSON object or s-expression. The beginning is held back, so that a list of a usual
 * size is printed completely or not at all. The rest is printed page by page, so that memory use is bounded.
 */
import { formatData, type Output } from "../../output/output.ts";
import { type ListResult, listJson } from "./print-results.ts";

/** Characters that are held back. */
export const heldLengthMax = 8 << 20;

const syntaxes = {
  json: { opening: '"items":[', first: "", next: "," },
  sexpr: { opening: "(items", first: " ", next: " " },
} as const;

export class ListPrinter {
  /** Whether a part of the list was printed, so that it cannot be read again from its beginning. */
  hasPrinted = false;
  readonly #output: Output;
  readonly #format: keyof typeof syntaxes;
  #held = "";
  #itemCount = 0;
  /** The last page without its items, and with the staleness of all pages. */
  #last: ListResult | null = null;

  constructor(output: Output, format: keyof typeof syntaxes) {
    this.#output = output;
    this.#format = format;
  }

  async add(page: ListResult): Promise<void> {
    if (this.#last === null) this.#held = this.#textAroundItems(page).before;
    this.#last = { ...page, items: [], ageMs: highestAge(this.#last?.ageMs, page.ageMs) };
    const { first, next } = syntaxes[this.#format];
    for (const item of this.#dataOf(page).items)
      this.#held += (this.#itemCount++ === 0 ? first : next) + formatData(item, this.#format);
    if (this.hasPrinted || this.#held.length > heldLengthMax) await this.#printHeld();
  }

  /** Call it after the last page. */
  async end(): Promise<void> {
    if (this.#last !== null) this.#held += `${this.#textAroundItems(this.#last).after}\n`;
    await this.#printHeld();
  }

  async #printHeld(): Promise<void> {
    this.hasPrinted = true;
    await this.#output.write(this.#held);
    this.#held = "";
  }

  #dataOf(page: ListResult): { readonly items: readonly object[] } {
    return this.#output.withOldFields(listJson(page)) as { readonly items: readonly object[] };
  }

  #textAroundItems(page: ListResult): { readonly before: string; readonly after: string } {
    const text = formatData(this.#dataOf({ ...page, items: [] }), this.#format);
    const { opening } = syntaxes[this.#format];
    // The prefix can contain the same text. No field after the items is a string.
    const at = text.lastIndexOf(opening) + opening.length;
    return { before: text.slice(0, at), after: text.slice(at) };
  }
}

type AgeMs = ListResult["ageMs"];

/** null: unknown. undefined: the read is not stale. */
function highestAge(before: AgeMs, page: AgeMs): AgeMs {
  if (before === null || page === null) return null;
  return page === undefined ? undefined : Math.max(before ?? 0, page);
}
