/** Checks the `ErrorCode` type, which editors use to autocomplete error codes. */
import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { errorCodes } from "../../support/harness/error-codes.ts";

const root = join(import.meta.dir, "../../..");

test("`ErrorCode` lists every code that the library uses, and each listed code is in the manual", () => {
  const read = (path: string): string => readFileSync(join(root, path), "utf8");
  const [union] = /type ErrorCode =[^;]+/.exec(read("src/library/errors.ts"))!;
  const listed = [...union.matchAll(/"(.+)"/g)].map(([, code]) => code!);
  const named = [...errorCodes(/^(library|embedded)\//).codes.keys()];
  expect(named.length).toBeGreaterThan(35);
  expect(named.filter((code) => !listed.includes(code))).toEqual([]);
  const manual = read("docs/reference/errors.md") + read("docs/reference/command-errors.md");
  expect(listed.filter((code) => !manual.includes(`\`${code}\``))).toEqual([]);
});
