/**
 * Determines which characters are safe to print unescaped. The character ranges are hard-coded
 * because the runtime's Unicode tables change between versions.
 */

/**
 * Matches characters that a terminal would interpret, hide or use to reorder text: control
 * characters, zero-width and bidirectional marks, surrogates and tag characters. Regional flag
 * emoji, such as the flag of Scotland, are made up of tag characters. The first alternative in the
 * pattern matches such a flag as a whole.
 */
const invisible =
  /\u{1f3f4}[\u{e0030}-\u{e007a}]{3,6}\u{e007f}|[\p{Cc}\xad\u061c\u180e\u200b-\u200f\u2028-\u202e\u2060-\u206f\ud800-\udfff\ufeff\ufff9-\ufffb\ufffe\uffff\u{1bca0}-\u{1bca3}\u{1d173}-\u{1d17a}\u{e0000}-\u{e0fff}]/gu;

/**
 * Matches joiners, word separators and variation selectors, which are part of normal spelling in
 * Persian, Hindi, Thai, Japanese and emoji.
 */
const spellingMark = /[\u180e\u200b-\u200d\u2060\u{1bca0}-\u{1bca3}]|[\u{e0100}-\u{e01ef}]/u;
/**
 * Matches one UTF-16 code unit from an emoji or from a script that uses the marks in
 * `spellingMark`. Latin, Greek and Cyrillic letters do not match.
 */
const usesSpellingMarks = /[\u0590-\u1dff\u2190-\ufe0f\ufe70-\ufefc\uff00-\uffef]/;
const directionMark = /[\u061c\u200e\u200f]/;
const rightToLeft = /[\u0590-\u061b\u061d-\u08ff\ufb1d-\ufdff\ufe70-\ufefc\u{1e900}-\u{1e95f}]/u;
const softHyphen = "\xad";
const hyphenatedLetter = /[a-zA-Z\xc0-\u1fff]/;

/**
 * Replaces characters that would be invisible to a reader, unless they are normal in the
 * surrounding text. For example, a zero-width joiner is kept inside a Persian word but replaced if
 * it appears inside the word `admin`.
 */
export function replaceInvisible(text: string, replace: (character: string) => string): string {
  let hasRightToLeft: boolean | undefined;
  const isOrdinary = (found: string, at: number): boolean => {
    if (found.length > 2) return true;
    const neighbours = [text.charAt(at - 1), text.charAt(at + found.length)];
    if (found === softHyphen) return neighbours.every((one) => hyphenatedLetter.test(one));
    if (spellingMark.test(found)) return neighbours.some((one) => usesSpellingMarks.test(one));
    if (!directionMark.test(found)) return false;
    hasRightToLeft ??= rightToLeft.test(text);
    return hasRightToLeft;
  };
  return text.replace(invisible, (found, at) => (isOrdinary(found, at) ? found : replace(found)));
}
