/** Finds the error codes of the library and the CLI by scanning the source code. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { findFiles } from "./find-files.ts";

const src = join(import.meta.dir, "../../../src");

/** Patterns that capture a fragment of source code in which the string literals are error codes. */
const usesOfCodes = [
  // Matches `code: "a"`, `code = "a"`, `code: isX ? "a" : "b"`, and the columns of `errorTable`.
  // Skips disk errors, whose code is followed by an `operation` field.
  /\b(?:code|library|commandLine)(?::| =)\s((?:[^,;{}()]|\([^()]*\))*)(?=[,;})])(?!, operation:)/g,
  // Matches calls to the functions that take an error code after their other arguments.
  /\b(?:argumentError|fieldError|refuse)\([^;]*?,\s*("\w+(?:-\w+)+")(?:,\s*\w+)?,?\s*\);/g,
];

/** Matches the object literals whose keys are used as error codes. */
const tablesOfCodes =
  /const (?:invalidOperationReasons|operationProblems|refusalMessages)\b.*\{\n([\s\S]*?)\n\}/g;

/**
 * Extracts the error codes for replies from the source of client/failure.ts. A reply's kind is its
 * code, unless the reply has a reason or `errorTable` maps the kind to a different code.
 */
function replyCodes(failure: string): readonly string[] {
  const [, cases = ""] = /function explainReply\b([\s\S]*?)\n\}/.exec(failure)!;
  return [...cases.matchAll(/case "([\w-]+)":\n(?!.*reply\.reason)/g)]
    .map(([, kind = ""]) => kind)
    .filter((kind) => !failure.includes(`\n  "${kind}": {`));
}

/** Collects the error codes in the files whose path, relative to src, matches `folders`. */
export function errorCodes(folders = /^/): {
  /** Maps each error code to one of the files that use it. */
  readonly codes: ReadonlyMap<string, string>;
  readonly isInSource: (code: string) => boolean;
} {
  const files = findFiles("**/*.ts", src)
    .filter((file) => !/^(simulator|raft|protocol|page|gateway\/etcd)\//.test(file))
    .filter((file) => folders.test(file))
    .map((file) => [file, readFileSync(join(src, file), "utf8")] as const);
  // Node log events also have a `code` field, so their codes must be filtered out.
  const events = readFileSync(join(src, "base/node-event.ts"), "utf8");
  const codes = new Map<string, string>();
  for (const [file, text] of files) {
    const uses = usesOfCodes.flatMap((pattern) => [...text.matchAll(pattern)]);
    const found = [
      ...uses
        .flatMap(([, use = ""]) => [...use.matchAll(/(?<![=!]== |\[)"([a-z][a-z\d-]+)"(?! in )/g)])
        .filter(([quoted]) => !(file.startsWith("replica/") && events.includes(quoted))),
      ...[...text.matchAll(tablesOfCodes)].flatMap(([, rows = ""]) => [
        ...rows.matchAll(/^ {2}"?([\w-]+)"?:/gm),
      ]),
    ].map(([, code = ""]) => code);
    if (file === "client/failure.ts") found.push(...replyCodes(text));
    for (const code of found) codes.set(code, `src/${file}`);
  }
  const isInSource = (code: string): boolean =>
    codes.has(code) || files.some(([, text]) => text.includes(`"${code}"`));
  return { codes, isInSource };
}
