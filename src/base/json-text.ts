/** Finds JSON values in text. `JSON.parse` needs the exact text of one value, and it rounds large numbers. */

/** Returns undefined if the text is not JSON. */
export function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/** Follows the strings and brackets of one object or array, character by character. It checks nothing else. */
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

/** The characters that JSON has outside of strings. */
const structure = /[ \t\r\n\d{}[\]",:+\-.Eaeflnrstu]/;

/** `open`: the text ends before the last bracket, outside of a string. `end`: how far the text was read. */
type JsonSpan = { readonly kind: "json" | "open" | "invalid"; readonly end: number };

/** Finds the end of the object or array that begins at `from`. */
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
 * Returns a field of a valid JSON object as `JSON.stringify` would write it, except that numbers keep their digits and fields
 * their order. Returns "" if there is no such field.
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
