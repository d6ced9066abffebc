/**
 * Locates JSON values inside a larger string. `JSON.parse` alone cannot do the job, because its
 * input must be exactly one value. `JSON.parse` also rounds large numbers.
 */

/** Parses JSON. Returns undefined if the text is not valid JSON. */
export function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/**
 * Tracks the bracket depth of a JSON object or array as the text is read one character at a time.
 * This class also tracks whether the current character is inside a string. It does not validate the
 * JSON.
 */
export class JsonNesting {
  depth = 0;
  isInString = false;
  #isEscaped = false;

  read(character: string): void {
    if (this.#isEscaped) this.#isEscaped = false;
    else if (character === '"') this.isInString = !this.isInString;
    else if (this.isInString) this.#isEscaped = character === "\\";
    else if (character === "{" || character === "[") this.depth += 1;
    else if (character === "}" || character === "]") this.depth -= 1;
  }
}

/** Matches the characters that can appear in JSON outside of strings. */
const structure = /[ \t\r\n\d{}[\]",:+\-.Eaeflnrstu]/;

/**
 * The result of `jsonAt`. `end` is the offset at which scanning stopped. The kind `open` means that
 * the text ended before the closing bracket. Text that ends in the middle of a string counts as
 * `invalid` instead.
 */
type JsonSpan = { readonly kind: "json" | "open" | "invalid"; readonly end: number };

/** Finds the end of the JSON object or array that starts at offset `from`. */
export function jsonAt(text: string, from: number): JsonSpan {
  const nesting = new JsonNesting();
  for (let at = from; at < text.length; at++) {
    const character = text.charAt(at);
    if (!nesting.isInString && !structure.test(character)) return { kind: "invalid", end: at };
    nesting.read(character);
    if (nesting.depth > 0) continue;
    const end = at + 1;
    return { kind: parseJson(text.slice(from, end)) === undefined ? "invalid" : "json", end };
  }
  return { kind: nesting.isInString ? "invalid" : "open", end: text.length };
}

/**
 * Returns the value of one field of a valid JSON object as JSON text, or "" if the field does not
 * exist. The result matches the output of `JSON.stringify`, except that all digits of numbers and
 * the order of fields are preserved.
 */
export function fieldText(object: string, name: string): string {
  const nesting = new JsonNesting();
  const prefix = `${JSON.stringify(name)}:`;
  let field = "";
  let found = "";
  let stringStart = 0;
  for (let at = object.indexOf("{"); at < object.length; at++) {
    const character = object.charAt(at);
    const { isInString, depth } = nesting;
    nesting.read(character);
    if (nesting.isInString) stringStart = isInString ? stringStart : at;
    else if (isInString) field += JSON.stringify(JSON.parse(object.slice(stringStart, at + 1)));
    else if (depth === 1 && (character === "," || character === "}")) {
      if (field.startsWith(prefix)) found = field.slice(prefix.length);
      field = "";
    } else if (depth > 0 && character > " ") field += character;
  }
  return found;
}

const scalar = /-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?|true|false|null/y;
const escapeSequence = /\\(?:["\\/bfnrt]|u[\da-fA-F]{4})/y;
const whitespace = /[ \t\r\n]*/y;

/**
 * Returns the offset of the first syntax error in JSON text, or null if the text is valid. If the
 * text ends too early, the offset is its length. Bun's `JSON.parse` does not report a position.
 */
export function findJsonError(text: string): number | null {
  let at = 0;
  const skip = (pattern: RegExp): boolean => {
    pattern.lastIndex = at;
    if (!pattern.test(text)) return false;
    at = pattern.lastIndex;
    return true;
  };
  const take = (character: string): boolean => {
    skip(whitespace);
    if (text[at] !== character) return false;
    at += 1;
    return true;
  };
  const finishString = (): boolean => {
    while (text[at] !== '"') {
      if (text.charAt(at) >= " " && text[at] !== "\\") at += 1;
      else if (!skip(escapeSequence)) return false;
    }
    return take('"');
  };
  /** The closing brackets of the open objects and arrays. */
  const closers: string[] = [];
  for (;;) {
    if (closers.at(-1) === "}" && !(take('"') && finishString() && take(":"))) return at;
    const closer = take("{") ? "}" : take("[") ? "]" : null;
    if (closer === null) {
      const isValue = take('"') ? finishString() : skip(scalar);
      if (!isValue) return at;
    } else if (!take(closer)) {
      closers.push(closer);
      continue;
    }
    while (closers.length > 0 && take(closers.at(-1)!)) closers.pop();
    if (closers.length === 0) break;
    if (!take(",")) return at;
  }
  skip(whitespace);
  return at === text.length ? null : at;
}
