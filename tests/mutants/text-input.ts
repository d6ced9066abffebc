/** Seeded bugs in the reading and printing of text: encodings, JSON in scripts, imports from other stores. */
import type { Mutant } from "./mutant.ts";

export const textInputMutants: readonly Mutant[] = [
  {
    name: "invalid-text-is-replaced",
    why: "A file in Windows-1252 is imported with U+FFFD instead of its accents.",
    file: "base/text-file.ts",
    before: "fatal: true",
    after: "fatal: false",
  },
  {
    name: "invalid-json-loses-its-quotes",
    why: "`put k {'port':80}` stores `{port:80}`.",
    file: "cli/repl/parse-line.ts",
    before: "losesQuotes ||= depth > 0 &&",
    after: "losesQuotes ||= depth < 0 &&",
  },
  {
    name: "cut-off-array-is-imported",
    why: "The import of half an export of Consul succeeds.",
    file: "cli/commands/client/export-import.ts",
    before: "if (records.isInList) throw",
    after: "if (records.isInList && keys < 0) throw",
  },
  {
    name: "damaged-base64-switches-to-text",
    why: "After one damaged record, the base64 of all others is stored as text.",
    file: "backup/import-parser.ts",
    before: "this.remarks[format] > 0",
    after: "this.remarks[format] < 0",
  },
  {
    name: "joiner-hides-in-a-latin-word",
    why: "Two different keys are both printed as `admin`.",
    file: "base/printable.ts",
    before: "return neighbours.some((one) => usesSpellingMarks.test(one));",
    after: "return true;",
  },
];
