/**
 * Splits the text of an import into JSON objects. An object can span any number of lines. It can
 * appear at the top level, in an array, or in the `kvs` field of an etcd response. Only one object
 * is held in memory at a time, even if the whole file is a single line.
 */
import { findJsonError, JsonNesting } from "../../base/json-text.ts";

/** The line and column in the input at which the character at `offset` of a record stands. */
type Anchor = { readonly offset: number; readonly line: number; readonly column: number };

export type JsonRecord = {
  /**
   * The raw text of the record. It is not validated, so it may be truncated or not be an object at
   * all.
   */
  readonly text: string;
  /** The line number on which the record starts. */
  readonly line: number;
  /** Where the text starts, and where it continues after the keys of an etcd response. */
  readonly anchors: readonly Anchor[];
  /**
   * The kind of array that contains the record, and the record's 1-based position in it. Null for a
   * top-level record.
   */
  readonly list: { readonly kind: "array" | "kvs"; readonly item: number } | null;
};

/**
 * Maximum length of a record. It is enough for a 1 MiB value in which every byte is escaped, as in
 * `\u0001`.
 */
export const recordCharactersMax = 20 << 20;

/**
 * Matches the start of an etcd response, up to its array of keys. The fields can be in any order,
 * because `jq --sort-keys` moves `count` to the front.
 */
const beforeKvs =
  /^\{(?:\s*"(?:header|count|more)"\s*:\s*(?:\{[^{}]*\}|"?\w+"?)\s*,)*\s*"kvs"\s*:\s*$/;
const beforeKvsCharactersMax = 1000;

type OpenRecord = { text: string; readonly anchors: Anchor[]; readonly nesting: JsonNesting };
/**
 * A JSON array that is being read. If the array is the `kvs` field of an etcd response, `response`
 * is the enclosing object. That object is yielded after the array's items, with `kvs` left empty.
 */
type OpenList = { items: number; readonly response: OpenRecord | null };

export class JsonRecords {
  /** Whether the input contained a top-level array, even an empty one. */
  hasList = false;
  #line = 1;
  /** The offset of the current line, relative to the chunk that is being read. */
  #lineStart = 0;
  #isLineEmpty = true;
  #previous = "";
  #record: OpenRecord | null = null;
  readonly #lists: OpenList[] = [];

  /** The number of lines read so far. */
  get lines(): number {
    return this.#isLineEmpty ? this.#line - 1 : this.#line;
  }

  /** Whether an array has been opened but not yet closed. */
  get isInList(): boolean {
    return this.#lists.length > 0;
  }

  /**
   * Consumes the next chunk of input and yields every record that ends in this chunk. After an
   * invalid record, any further records are unreliable.
   */
  *push(text: string): Generator<JsonRecord> {
    const notPlain = /["\\\r\n]/g;
    let from = 0;
    for (let at = 0; at < text.length; at++) {
      const character = text.charAt(at);
      const record = this.#record;
      const isLineEnd = this.#countLines(character);
      if (isLineEnd) this.#lineStart = at + 1;
      if (record === null) {
        from = at + 1;
        const here = { offset: 0, line: this.#line, column: at + 1 - this.#lineStart };
        if (!this.#readBetweenRecords(character, here)) yield this.#finish(character, [here]);
        continue;
      }
      const { nesting } = record;
      nesting.read(character);
      if (nesting.depth === 0 || (isLineEnd && nesting.isInString)) {
        yield this.#finish(record.text + text.slice(from, at + 1), record.anchors);
      } else if (nesting.isInString && character !== "\\") {
        // Most of the input is ordinary text inside strings. A regex search skips that text many
        // times faster than this loop would.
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
    this.#lineStart -= text.length;
    if (this.#record === null) return;
    this.#record.text += text.slice(from);
    if (this.#record.text.length > recordCharactersMax) yield* this.end();
  }

  /**
   * Called at the end of the input. If the last record is incomplete, yields the part that was
   * read.
   */
  *end(): Generator<JsonRecord> {
    if (this.#record !== null) yield this.#finish(this.#record.text, this.#record.anchors);
  }

  /**
   * Updates the line count, and returns whether the character is a line break. LF, CR and CRLF each
   * count as one line.
   */
  #countLines(character: string): boolean {
    const isLineEnd = character === "\n" || character === "\r";
    if (isLineEnd && !(character === "\n" && this.#previous === "\r")) this.#line += 1;
    this.#isLineEmpty = isLineEnd;
    this.#previous = character;
    return isLineEnd;
  }

  /**
   * Handles a character between two records. Returns false if the character is not allowed there.
   * Commas are optional, so lines copied from the middle of a JSON array are valid input.
   */
  #readBetweenRecords(character: string, here: Anchor): boolean {
    if (character === "{") {
      this.#record = { text: character, anchors: [here], nesting: new JsonNesting() };
      this.#record.nesting.read(character);
    } else if (character === "[" && !this.isInList) {
      this.#lists.push({ items: 0, response: null });
      this.hasList = true;
    } else if (character === "]" && this.isInList) {
      this.#record = this.#lists.pop()!.response;
      if (this.#record === null) return true;
      this.#record.text += "[]";
      this.#record.anchors.push({ ...here, offset: this.#record.text.length - 1 });
      this.#record.nesting.read(character);
    } else return /[\s,]/.test(character);
    return true;
  }

  #finish(text: string, anchors: readonly Anchor[]): JsonRecord {
    const { line } = anchors[0]!;
    this.#record = null;
    const list = this.#lists.at(-1);
    if (list === undefined) return { text, line, anchors, list: null };
    list.items += 1;
    return {
      text,
      line,
      anchors,
      list: { kind: list.response === null ? "array" : "kvs", item: list.items },
    };
  }
}

/** Says where in the input a record stops being a JSON object. Returns null if it has no error. */
export function describeSyntaxError({ text, anchors }: JsonRecord): string | null {
  const found = text.startsWith("{") ? findJsonError(text) : 0;
  const isAtEnd = found === text.length;
  // A record that exceeds the limit was cut off by us, not by the end of the input.
  if (found === null || (isAtEnd && text.length > recordCharactersMax)) return null;
  const offset = isAtEnd ? text.trimEnd().length : found;
  const anchor = anchors.findLast((one) => one.offset <= offset)!;
  const lines = text.slice(anchor.offset, offset).split(/\r\n?|\n/);
  const column = lines.at(-1)!.length + (lines.length === 1 ? anchor.column : 1);
  const what = isAtEnd
    ? "end of the input"
    : JSON.stringify(String.fromCodePoint(text.codePointAt(offset)!));
  return `unexpected ${what} at line ${anchor.line + lines.length - 1}, column ${column}`;
}
