/**
 * Parses the text of a key file, in the format of `age-keygen`: one private key per line, and
 * comments that start with `#`. A password manager or a hosting platform may have joined the lines,
 * or put the text in quotes, so keys are also recognized in the middle of a line.
 */
import type { Age } from "./load-age.ts";

export type KeyText = {
  /** The private keys. The first one encrypts. */
  readonly identities: readonly string[];
  /** The first reason why the text is not a valid key file, or null. It never quotes the text. */
  readonly problem: string | null;
  /** True if the first key in the text is in a comment, and a later key is used to encrypt. */
  readonly skipsFirstKey: boolean;
};

/** Matches a private key, unless it has been commented out. */
const privateKey = /(?<!#\s{0,8})(AGE-SECRET-KEY-(?:PQ-)?1[0-9A-Z]{58})/;
/** Matches what can stand between joined lines, including a literal `\n`. */
const separators = /^(?:[\s"',;]|\\[rn])+/;

const encryptedFile = /age-encryption\.org\/v|-----BEGIN (?:AGE|PGP MESSAGE)/;
export const encryptedFileProblem =
  "the file is itself encrypted; decrypt it first, for example with `age -d`";

const otherKeys: readonly (readonly [RegExp, kind: string])[] = [
  [
    /-----BEGIN (?:OPENSSH|RSA) PRIVATE KEY|PuTTY-User-Key|\b(?:ssh-(?:ed25519|rsa)|ecdsa-sha2-\w+) /,
    "an SSH key",
  ],
  [/AGE-PLUGIN-|^age1(?!pq1|tag1|tagpq1)[a-z0-9-]{1,32}1[a-z0-9]{50}/, "a key for an age plugin"],
];

/** Names the kind of key in `text` if age supports that kind, but backups do not. */
export function explainOtherKey(text: string): string | null {
  const [, kind] = otherKeys.find(([pattern]) => pattern.test(text)) ?? [];
  return kind === undefined ? null : `${kind}, which backups do not support`;
}

export async function parseKeyText(text: string, age: Age): Promise<KeyText> {
  const keys: { readonly identity: string; readonly isInComment: boolean }[] = [];
  const problems = { inLines: null as string | null, inComments: null as string | null };
  for (const [at, line] of text.split(/\r\n?|\n/).entries()) {
    const isInComment = line.replace(separators, "").startsWith("#");
    for (const [index, piece] of line.split(privateKey).entries()) {
      const isKey = index % 2 === 1;
      // The library's error is dropped, because it can quote the key.
      if (isKey && (await age.identityToRecipient(piece).then(Boolean, () => false))) {
        keys.push({ identity: piece, isInComment });
        continue;
      }
      const rest = piece.replace(separators, "");
      const isComment = rest.startsWith("#");
      if (rest === "" || (isComment && !/AGE-(?:SECRET-KEY|PLUGIN)-/.test(rest))) continue;
      problems[isInComment || isComment ? "inComments" : "inLines"] ??= explain(rest, at + 1);
    }
  }
  // A key on a line of its own comes first, because a key in a comment may be a retired one.
  const sorted = keys.toSorted((a, b) => Number(a.isInComment) - Number(b.isInComment));
  const [first] = sorted;
  const needsComments = first === undefined || first.isInComment;
  const problem = problems.inLines ?? (needsComments ? problems.inComments : null);
  return {
    identities: sorted.map(({ identity }) => identity),
    problem: problem ?? (first === undefined ? "it contains no key" : null),
    skipsFirstKey: first !== keys[0],
  };
}

function explain(text: string, line: number): string {
  if (encryptedFile.test(text)) return encryptedFileProblem;
  const otherKey = explainOtherKey(text);
  if (otherKey !== null) return `line ${line} is ${otherKey}`;
  if (text.startsWith("age1"))
    return `line ${line} is a public key; pass additional public keys with --backup-recipient`;
  if (/#\s*AGE-SECRET-KEY-/.test(text)) return `the key on line ${line} is commented out`;
  return `line ${line} is not a valid key that starts with AGE-SECRET-KEY-`;
}
