/**
 * Fuzz targets for text written by people and other programs: s-expressions, lines typed at the
 * interactive prompt, and import files.
 */
import {
  ImportParser,
  type ImportRecord,
  importFormats,
} from "../../../../src/backup/import/import-parser.ts";
import { JsonRecords } from "../../../../src/backup/import/json-records.ts";
import { assert } from "../../../../src/base/assert.ts";
import { concat } from "../../../../src/base/bytes.ts";
import type { Random } from "../../../../src/base/random.ts";
import {
  formatSexp,
  listFrom,
  parseSexp,
  type Sexp,
  SexpError,
} from "../../../../src/base/sexpr.ts";
import { EncodingError, TextFileDecoder } from "../../../../src/base/text-file.ts";
import { endsWithBracket, parseLine, toOneLine } from "../../../../src/cli/repl/parse-line.ts";
import { parseNodeStatus, parseStoreStatus } from "../../../../src/client/status/node-status.ts";
import { putOperation } from "../../../../src/operations/command.ts";
import { operationSchema } from "../../../../src/operations/encoding.ts";
import { operationToSexp, parseOperation } from "../../../../src/operations/sexpr.ts";
import { validateOperation } from "../../../../src/operations/validation.ts";
import { anySexp } from "../../../unit/base/arbitrary.ts";
import { savedForms } from "../../harness/encodings.ts";
import { generateField } from "../fields.ts";
import { jsonTokens, stringifyWithDamage } from "../json.ts";
import {
  anyOf,
  anySize,
  cut,
  mutateBytes,
  mutateText,
  oneIn,
  pick,
  sampleOf,
  times,
} from "../mutate.ts";
import { checkEqual, type Target } from "../target.ts";

const sexpTokens = [
  ..."() \n\";\\.#'",
  " . ",
  '#x"',
  "\\u{",
  "\\x",
  "-",
  "9007199254740992",
  "(not ",
  "(do ",
  "(a . ",
];
const atoms = [
  "0",
  "-1",
  "9007199254740991",
  '""',
  '"a"',
  '"\\u{d800}"',
  '#x"ff"',
  "()",
  "(a . b)",
  "constructor",
  "(__proto__ 1)",
  "(ttl 1)",
  "(limit 0)",
].map(parseSexp);

const status =
  parseSexp(`(node 1 (role leader) (term 2) (leader 1) (commit 3) (applied 3) (log (last 3)) (level 2) (supported-level 2)
  (members (voters 1 2) (outgoing 1) (learners 3)) (addresses (1 "a:1") (2 "[::1]:2")) (client-urls (1 "http://a:1")) (followers (2 (match 3)))
  (store (revision 1) (hash "00")) (snapshot (last 1 1) (bytes 9)) (secrets "0a") (space (used 1) (capacity (memory 1) (disk 2))))`);

function mutateSexp(random: Random, value: Sexp): Sexp {
  if (value.kind !== "list" || value.items.length === 0) return pick(random, atoms);
  const { items } = value;
  const at = random.below(items.length);
  if (!oneIn(random, 3)) return listFrom(items.with(at, mutateSexp(random, items[at]!)));
  return listFrom(
    items.toSpliced(
      at,
      random.below(2),
      ...times(random.below(3), () => pick(random, [...items, ...atoms])),
    ),
  );
}

function anyOperationSexp(random: Random): Sexp {
  const operation = operationSchema.fromField(generateField(random, operationSchema));
  return operation === undefined ? status : operationToSexp(operation);
}

function generateSexpText(random: Random): string {
  const value = oneIn(random, 4)
    ? pick(random, [status, sampleOf(random, anySexp)])
    : anyOperationSexp(random);
  const text = formatSexp(oneIn(random, 2) ? mutateSexp(random, value) : value);
  if (!oneIn(random, 20)) return oneIn(random, 3) ? mutateText(random, text, sexpTokens) : text;
  const [before, after] = pick(random, [
    ["(do ", ")"],
    ["(if (and) ", ")"],
    ["(a . ", ")"],
    ["(txn ", ")"],
  ] as const);
  const depth = anySize(random, 1000);
  return before.repeat(depth) + text + after.repeat(depth);
}

export const sexpr: Target = {
  name: "sexpr",
  reaches: ["incomplete", "malformed", "parsed", "refused", "status"],
  generate(random) {
    const text = generateSexpText(random);
    return {
      input: [text],
      check(note) {
        if (parseNodeStatus(text) !== null) note("status");
        parseStoreStatus(text);
        let value: Sexp;
        try {
          value = parseSexp(text);
        } catch (error) {
          if (!(error instanceof SexpError)) throw error;
          return note(error.details.kind);
        }
        checkEqual(parseSexp(formatSexp(value)), value, "formatting keeps a value");
        const parsed = parseOperation(value);
        note(parsed.kind);
        if (parsed.kind === "parsed" && validateOperation(parsed.operation) === null)
          assert(
            operationSchema.decode(operationSchema.encode(parsed.operation)) !== null,
            "a node decodes a valid operation",
          );
      },
    };
  },
};

const words = [
  "put",
  "lock",
  "a",
  "'a b'",
  '"a\\n"',
  '#x"00"',
  '{"a": [1, "b"]}',
  "[1, 2]",
  "a[1]",
  "{",
  "[",
  "]",
  "\\\n",
  "--ttl",
  "rusty-boat client",
];

export const prompt: Target = {
  name: "prompt",
  reaches: ["words", "expression", "unfinished", "open-quote", "malformed"],
  generate(random) {
    const line = oneIn(random, 8)
      ? generateSexpText(random)
      : times(random.below(6), () => pick(random, words)).join(" ");
    const text = oneIn(random, 4) ? line : mutateText(random, line, [...jsonTokens, ...sexpTokens]);
    return {
      input: [text],
      // The three calls below parse the text four times in total.
      extraBytes: 3 * text.length,
      check(note) {
        note(parseLine(text).kind);
        toOneLine(text);
        endsWithBracket(text);
      },
    };
  },
};

function generateImport(random: Random): string {
  const base64 = (): string =>
    Buffer.from(
      oneIn(random, 200)
        ? "v".repeat(anySize(random, 1 << 20))
        : pick(random, ["a", "color", "\0"]),
    ).toString("base64");
  const some = (create: () => object): object[] => times(random.below(4), create);
  const etcdKey = () => ({
    key: base64(),
    create_revision: 2,
    mod_revision: 3,
    value: base64(),
    lease: 5,
  });
  const ownKey = () => ({
    key: pick(random, ["a", { b64: base64() }]),
    value: pick(random, ["b", 1, { b64: base64() }, { a: ["b"] }]),
    revision: 7,
    lease: 5,
    ttlMs: 10_000,
  });
  const records = anyOf<readonly unknown[]>(
    random,
    () => [
      { export: "rusty-boat", version: 1, prefix: "", revision: 42, cluster: "0a" },
      ...some(ownKey),
      { end: "rusty-boat", checksum: "00", keys: 2 },
    ],
    () => [{ header: { revision: 3 }, kvs: some(etcdKey), more: true, count: 2 }],
    () => some(etcdKey),
    () => [some(() => ({ key: "a", flags: 0, value: base64(), namespace: "n" }))],
    () => [some(() => ({ LockIndex: 0, Key: "a", Flags: 1, Value: base64(), Session: "s" }))],
  );
  const text = records.map((record) => stringifyWithDamage(random, record, 12)).join("\n");
  return oneIn(random, 3) ? mutateText(random, text, jsonTokens) : text;
}

/**
 * Parses an import file into records. Like `client import`, it stops at the first invalid record.
 */
function readImport(
  chunks: readonly Uint8Array[],
  parser: ImportParser,
): readonly (ImportRecord | { kind: "encoding" })[] {
  const [decoder, records] = [new TextFileDecoder(), new JsonRecords()];
  function* read() {
    for (const chunk of chunks) for (const piece of decoder.push(chunk)) yield* records.push(piece);
    for (const piece of decoder.end()) yield* records.push(piece);
    yield* records.end();
  }
  const parsed: ImportRecord[] = [];
  try {
    for (const record of read()) {
      parsed.push(parser.parse(record));
      if (parsed.at(-1)!.kind === "malformed") break;
    }
    return parsed;
  } catch (error) {
    if (!(error instanceof EncodingError)) throw error;
    return [{ kind: "encoding" }];
  }
}

export const imports: Target = {
  name: "import",
  reaches: ["first", "key", "last", "response", "malformed", "encoding"],
  generate(random) {
    const [, save] = oneIn(random, 4) ? pick(random, savedForms) : savedForms[0]!;
    const file = new Uint8Array(save(generateImport(random)));
    const chunks = cut(random, oneIn(random, 10) ? mutateBytes(random, file) : file);
    const format = oneIn(random, 4) ? pick(random, importFormats) : undefined;
    return {
      input: chunks,
      check(note) {
        const records = readImport(chunks, new ImportParser(format));
        const atOnce = readImport([concat(chunks)], new ImportParser(format));
        // If the file has both an encoding error and a malformed record, the chunk boundaries
        // determine which is reported first.
        if (atOnce[0]?.kind !== "encoding")
          checkEqual(records, atOnce, "chunks do not change the records");
        for (const record of records) {
          note(record.kind);
          if (record.kind !== "key") continue;
          const { key, value, lease } = record;
          const put = putOperation(
            key,
            value,
            lease && { expiry: { kind: "ttl", ttlMs: lease.ttlMs } },
          );
          if (validateOperation(put) === null)
            assert(
              operationSchema.decode(operationSchema.encode(put)) !== null,
              "a node decodes a valid key",
            );
        }
      },
    };
  },
};
