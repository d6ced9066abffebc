/**
 * Defines a seeded bug: a small source patch, stored as data. `bun run verify mutants`
 * (tests/support/mutants/run.ts) applies each one to a copy of the source tree and expects a test
 * to fail.
 */

export type Mutant = {
  /** Unique name, used in reports and by `--only`. */
  readonly name: string;
  /**
   * A one-sentence description of what the bug breaks. Invariant numbers refer to
   * docs/internals/verification.md.
   */
  readonly why: string;
  /** The file to patch, relative to src/. */
  readonly file: string;
  /** The code to replace. It must occur exactly once in the file. */
  readonly before: string;
  readonly after: string;
};

/** Returns the top-level folder in src/ that the mutant changes. */
export const areaOf = ({ file }: Mutant): string => file.slice(0, file.indexOf("/"));

/** The patched file, or the reason why the mutant does not apply. */
export type Patched =
  | { readonly kind: "patched"; readonly text: string }
  | { readonly kind: "does-not-apply"; readonly reason: string };

export function patch(text: string, { before, after }: Mutant): Patched {
  const found = [...text.matchAll(patternOf(before))];
  if (found.length === 1 && before !== after) {
    const [{ 0: matched, index }] = found as [RegExpExecArray];
    const patched = text.slice(0, index) + after + text.slice(index + matched.length);
    return { kind: "patched", text: patched };
  }
  const reason =
    before === after ? "it changes nothing" : `its text occurs ${found.length} times, not once`;
  return { kind: "does-not-apply", reason };
}

/**
 * Returns a regular expression that matches `source` regardless of whitespace and trailing commas,
 * so that reformatting does not break a patch.
 */
function patternOf(source: string): RegExp {
  const tokens = source.trim().match(/[\w$]+|\S/g) ?? [];
  const isWord = (token: string | undefined): boolean => /^[\w$]/.test(token ?? "");
  const parts = tokens.map((token, at) => {
    const space = isWord(token) && isWord(tokens[at - 1]) ? "\\s+" : "\\s*";
    const comma = /[)\]}]/.test(token) ? ",?\\s*" : "";
    return `${at === 0 ? "" : space + comma}${token.replace(/[^\w]/g, "\\$&")}`;
  });
  return new RegExp(parts.join(""), "g");
}
