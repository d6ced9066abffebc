/** Splits a long text into parts that are small enough for a browser to lay out quickly. */

/** A range of characters, from `from` (inclusive) to `to` (exclusive). */
export type Part = { readonly from: number; readonly to: number };

export const partLimits = { characters: 50_000, lines: 2000 } as const;

/** Moves `at` back by one if it would split a UTF-16 surrogate pair. */
const toBoundary = (text: string, at: number): number =>
  /[\udc00-\udfff]/.test(text.charAt(at)) ? at - 1 : at;

/**
 * Returns the part that starts at `from`. The part ends at a line break, unless a very long line
 * forces a split in the middle of the line.
 */
export function partFrom(text: string, from: number): Part {
  const limit = Math.min(text.length, from + partLimits.characters);
  const window = text.slice(from, limit);
  let length = 0;
  for (let lines = 0; lines < partLimits.lines; lines++) {
    const end = window.indexOf("\n", length) + 1;
    if (end === 0) {
      const isCut = limit === text.length || length < partLimits.characters / 2;
      return { from, to: isCut ? toBoundary(text, limit) : from + length };
    }
    length = end;
  }
  return { from, to: from + length };
}

const contextCharacters = 200;

/**
 * Returns a part of `text` that starts shortly before offset `at`. If `text` fits in one part, or
 * `at` lies in the first half of the first part, the first part is returned.
 */
export function partAround(text: string, at: number): Part {
  const first = partFrom(text, 0);
  if (at < first.to / 2 || first.to === text.length) return first;
  const start = Math.max(0, at - contextCharacters);
  const lineEnd = text.slice(start, at).indexOf("\n");
  return partFrom(text, lineEnd < 0 ? toBoundary(text, start) : start + lineEnd + 1);
}

/** Returns the 1-based number of the line that contains `position`. */
export function lineAt(text: string, position: number): number {
  let line = 1;
  for (let at = text.indexOf("\n"); at >= 0 && at < position; at = text.indexOf("\n", at + 1))
    line += 1;
  return line;
}
