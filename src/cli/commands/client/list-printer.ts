/**
 * Prints the pages of a list as one JSON object or s-expression. They are spooled until the last one, so the list is printed
 * completely or not at all, and a slow reader does not delay the reads. Without a temporary file, it is printed page by page.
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
  /** Whether a part of the list was printed, so that it cannot be read again from its beginning. */
  hasPrinted = false;
  readonly #output: Output;
  readonly #format: keyof typeof syntaxes;
  readonly #spool = new Spool();
  #itemCount = 0;
  /** The last page without its items, and with the staleness of all pages. */
  #last: ListResult | null = null;

  constructor(output: Output, format: keyof typeof syntaxes) {
    this.#output = output;
    this.#format = format;
  }

  async add(page: ListResult): Promise<void> {
    let text = this.#last === null ? this.#textAroundItems(page).before : "";
    this.#last = { ...page, items: [], ageMs: highestAge(this.#last?.ageMs, page.ageMs) };
    const { first, next } = syntaxes[this.#format];
    for (const item of this.#dataOf(page).items)
      text += (this.#itemCount++ === 0 ? first : next) + formatData(item, this.#format);
    if (this.hasPrinted) return this.#print(text);
    try {
      this.#spool.append(encodeUtf8(text));
    } catch (error) {
      if (!(error instanceof TemporaryFileError)) throw error;
      await this.#print(text);
    }
  }

  /** Call it after the last page. */
  async end(): Promise<void> {
    if (this.#last !== null) await this.#print(`${this.#textAroundItems(this.#last).after}\n`);
  }

  [Symbol.dispose](): void {
    this.#spool[Symbol.dispose]();
  }

  /** Prints the text after all that is spooled. */
  async #print(text: string): Promise<void> {
    const spooled = this.hasPrinted ? [] : this.#spool.chunks();
    this.hasPrinted = true;
    for (const chunk of spooled) await this.#output.write(chunk);
    await this.#output.write(text);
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
