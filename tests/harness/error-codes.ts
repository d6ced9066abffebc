/** The error codes of the library and the command line, found in the text of the source. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { findFiles } from "./find-files.ts";

const src = join(import.meta.dir, "../../src");

/** Each pattern captures a piece of source whose strings are codes. */
const usesOfCodes = [
  // `code: "a"`, `code = "a"`, `code: isX ? "a" : "b"`, and the columns of `errorTable`. An error
  // of a disk has an `operation`.
  /\b(?:code|library|commandLine)(?::| =)\s((?:[^,;{}()]|\([^()]*\))*)(?=[,;})])(?!, operation:)/g,
  // The functions that take a code after their other arguments.
  /\b(?:argumentError|fieldError|refuse)\([^;]*?,\s*("\w+(?:-\w+)+")(?:,\s*\w+)?,?\s*\);/g,
];

/** Objects whose keys become codes. */
const tablesOfCodes =
  /const (?:invalidOperationReasons|operationProblems|refusalMessages)\b.*\{\n([\s\S]*?)\n\}/g;

/**
 * The kind of a reply is its code, unless the reply has a reason or `errorTable` has another code.
 */
function replyCodes(failure: string): readonly string[] {
  const [, cases = ""] = /function explainReply\b([\s\S]*?)\n\}/.exec(failure)!;
  return [...cases.matchAll(/case "([\w-]+)":\n(?!.*reply\.reason)/g)]
    .map(([, kind = ""]) => kind)
    .filter((kind) => !failure.includes(`\n  "${kind}": {`));
}

/** `folders` selects the files below src. */
export function errorCodes(folders = /^/): {
  /** Each code with a file that has it. */
  readonly codes: ReadonlyMap<string, string>;
  readonly isInSource: (code: string) => boolean;
} {
  const files = findFiles("**/*.ts", src)
    .filter((file) => !/^(simulator|raft|protocol|page|gateway\/etcd)\//.test(file))
    .filter((file) => folders.test(file))
    .map((file) => [file, readFileSync(join(src, file), "utf8")] as const);
  // The events in the log of a node have codes too.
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
