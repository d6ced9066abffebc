/** Divides a long text into parts that a browser lays out at once. */

/** The characters from `from` up to `to`, without that one. */
export type Part = { readonly from: number; readonly to: number };

export const partLimits = { characters: 50_000, lines: 2000 } as const;

/** Not between the halves of a surrogate pair. */
const toBoundary = (text: string, at: number): number =>
  /[\udc00-\udfff]/.test(text.charAt(at)) ? at - 1 : at;

/** It ends after a line, unless that is longer than a part. */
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

/** A part that begins shortly before this position. A short text is one part. */
export function partAround(text: string, at: number): Part {
  const first = partFrom(text, 0);
  if (at < first.to / 2 || first.to === text.length) return first;
  const start = Math.max(0, at - contextCharacters);
  const lineEnd = text.slice(start, at).indexOf("\n");
  return partFrom(text, lineEnd < 0 ? toBoundary(text, start) : start + lineEnd + 1);
}

/** Counts from 1. */
export function lineAt(text: string, position: number): number {
  let line = 1;
  for (let at = text.indexOf("\n"); at >= 0 && at < position; at = text.indexOf("\n", at + 1))
    line += 1;
  return line;
}
