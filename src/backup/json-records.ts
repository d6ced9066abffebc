/**
 * Splits the text of an import into JSON objects. They may stand one per line or over several lines, by themselves, in an array,
 * or in the field `kvs` of a response of etcd. Only one object is in memory at a time, even if the whole file is one line.
 */
import { JsonNesting } from "../base/json-text.ts";

export type JsonRecord = {
  /** The text is not checked; it may be cut off, or no object at all. */
  readonly text: string;
  /** The line on which it begins. */
  readonly line: number;
  /** The list that contains it, and its position there, from 1. */
  readonly list: { readonly kind: "array" | "kvs"; readonly item: number } | null;
};

/** Enough for a value of 1 MiB whose bytes are all escaped: `\u0001`. */
export const recordCharactersMax = 20 << 20;

/** A response of etcd up to its list of keys. `jq --sort-keys` moves `count` to the front. */
const beforeKvs =
  /^\{(?:\s*"(?:header|count|more)"\s*:\s*(?:\{[^{}]*\}|"?\w+"?)\s*,)*\s*"kvs"\s*:\s*$/;
const beforeKvsCharactersMax = 1000;

type OpenRecord = { text: string; readonly line: number; readonly nesting: JsonNesting };
/** `response` is the object whose field the list is. It is yielded after its keys, with an empty list. */
type OpenList = { items: number; readonly response: OpenRecord | null };

export class JsonRecords {
  /** Whether there was an array, even an empty one. */
  hasList = false;
  #line = 1;
  #isLineEmpty = true;
  #previous = "";
  #record: OpenRecord | null = null;
  readonly #lists: OpenList[] = [];

  /** The number of lines so far. */
  get lines(): number {
    return this.#isLineEmpty ? this.#line - 1 : this.#line;
  }

  /** Whether a list has begun and not ended. */
  get isInList(): boolean {
    return this.#lists.length > 0;
  }

  /** Yields the records that end in this text. After an invalid record, the following ones have no meaning. */
  *push(text: string): Generator<JsonRecord> {
    const notPlain = /["\\\r\n]/g;
    let from = 0;
    for (let at = 0; at < text.length; at++) {
      const character = text.charAt(at);
      const record = this.#record;
      const isLineEnd = this.#countLines(character);
      if (record === null) {
        from = at + 1;
        if (!this.#readBetweenRecords(character)) yield this.#finish(character, this.#line);
        continue;
      }
      const { nesting } = record;
      nesting.read(character);
      if (nesting.depth === 0 || (isLineEnd && nesting.isInString)) {
        yield this.#finish(record.text + text.slice(from, at + 1), record.line);
      } else if (nesting.isInString && character !== "\\") {
        // Nearly all of an import is the plain text of its values, which a search passes many times faster.
        notPlain.lastIndex = at + 1;
        at = (notPlain.exec(text)?.index ?? text.length) - 1;
      } else if (character === "[" && nesting.depth === 2 && !nesting.isInString) {
        record.text += text.slice(from, at);
        from = at;
        if (record.text.length > beforeKvsCharactersMax || !beforeKvs.test(record.text)) continue;
        this.#lists.push({ items: 0, response: record });
        this.#record = null;
      }
    }
    if (this.#record === null) return;
    this.#record.text += text.slice(from);
    if (this.#record.text.length > recordCharactersMax) yield* this.end();
  }

  /** Yields the record that is cut off, if there is one. */
  *end(): Generator<JsonRecord> {
    if (this.#record !== null) yield this.#finish(this.#record.text, this.#record.line);
  }

  /** Returns whether the character ends a line: LF, CR, or both. */
  #countLines(character: string): boolean {
    const isLineEnd = character === "\n" || character === "\r";
    if (isLineEnd && !(character === "\n" && this.#previous === "\r")) this.#line += 1;
    this.#isLineEmpty = isLineEnd;
    this.#previous = character;
    return isLineEnd;
  }

  /** Returns false if the character cannot stand here. Commas are optional, so that lines can be cut out of an array. */
  #readBetweenRecords(character: string): boolean {
    if (character === "{") {
      this.#record = { text: character, line: this.#line, nesting: new JsonNesting() };
      this.#record.nesting.read(character);
    } else if (character === "[" && !this.isInList) {
      this.#lists.push({ items: 0, response: null });
      this.hasList = true;
    } else if (character === "]" && this.isInList) {
      this.#record = this.#lists.pop()!.response;
      if (this.#record === null) return true;
      this.#record.text += "[]";
      this.#record.nesting.read(character);
    } else return /[\s,]/.test(character);
    return true;
  }

  #finish(text: string, line: number): JsonRecord {
    this.#record = null;
    const list = this.#lists.at(-1);
    if (list === undefined) return { text, line, list: null };
    list.items += 1;
    return {
      text,
      line,
      list: { kind: list.response === null ? "array" : "kvs", item: list.items },
    };
  }
}
