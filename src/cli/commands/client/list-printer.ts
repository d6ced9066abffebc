/**
 * Prints a paginated list of keys as a single JSON object or s-expression.
 *
 * The output is spooled until the last page arrives. As a result, the list is printed either
 * completely or not at all, and a slow consumer does not delay the reads. If the spool cannot use a
 * temporary file, each page is printed as it arrives.
 */
import { Spool, TemporaryFileError } from "../../../backup/spool.ts";
import { encodeUtf8 } from "../../../base/bytes.ts";
import { formatData, type Output } from "../../output/output.ts";
import { type ListResult, listJson } from "./print-results.ts";

const syntaxes = {
  json: { opening: '"items":[', first: "", next: "," },
  sexpr: { opening: "(items", first: " ", next: " " },
} as const;

export class ListPrinter implements Disposable {
  /**
   * Whether any part of the list has been printed. If so, it is too late to restart the list from
   * the beginning.
   */
  hasPrinted = false;
  readonly #output: Output;
  readonly #format: keyof typeof syntaxes;
  readonly #spool = new Spool();
  #itemCount = 0;
  /**
   * The metadata of the most recent page, with `items` left empty. `ageMs` is the highest staleness
   * of any page so far.
   */
  #last: ListResult | null = null;

  constructor(output: Output, format: keyof typeof syntaxes) {
    this.#output = output;
    this.#format = format;
  }

  async add(page: ListResult): Promise<void> {
    let text = this.#last === null ? this.#textAroundItems(page).before : "";
    this.#last = { ...page, items: [], ageMs: highestAge(this.#last?.ageMs, page.ageMs) };
    const { first, next } = syntaxes[this.#format];
    for (const item of listJson(page).items)
      text += (this.#itemCount++ === 0 ? first : next) + formatData(item, this.#format);
    if (this.hasPrinted) return this.#print(text);
    try {
      this.#spool.append(encodeUtf8(text));
    } catch (error) {
      if (!(error instanceof TemporaryFileError)) throw error;
      await this.#print(text);
    }
  }

  /** Prints the rest of the list. Call this after adding the last page. */
  async end(): Promise<void> {
    if (this.#last !== null) await this.#print(`${this.#textAroundItems(this.#last).after}\n`);
  }

  [Symbol.dispose](): void {
    this.#spool[Symbol.dispose]();
  }

  /** Prints any spooled output, followed by `text`. */
  async #print(text: string): Promise<void> {
    const spooled = this.hasPrinted ? [] : this.#spool.chunks();
    this.hasPrinted = true;
    for (const chunk of spooled) await this.#output.write(chunk);
    await this.#output.write(text);
  }

  #textAroundItems(page: ListResult): { readonly before: string; readonly after: string } {
    const text = formatData(listJson({ ...page, items: [] }), this.#format);
    const { opening } = syntaxes[this.#format];
    // `opening` marks the start of the items array. However, the same text could also occur inside
    // the key prefix, a string field that comes before the items. No string fields follow the
    // items, so the last match is always the start of the array.
    const at = text.lastIndexOf(opening) + opening.length;
    return { before: text.slice(0, at), after: text.slice(at) };
  }
}

type AgeMs = ListResult["ageMs"];

/**
 * Returns the higher of two staleness values. Null means that the staleness is unknown, and
 * undefined means that the read was not a stale read.
 */
function highestAge(before: AgeMs, page: AgeMs): AgeMs {
  if (before === null || page === null) return null;
  return page === undefined ? undefined : Math.max(before ?? 0, page);
}
