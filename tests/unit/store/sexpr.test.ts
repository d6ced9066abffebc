/**
 * Tests how operations and replies are formatted and parsed as s-expressions, including syntax
 * errors.
 */
import { expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { millis, revision as toRevision } from "../../../src/base/ids.ts";
import { formatSexp, parseSexp } from "../../../src/base/sexpr.ts";
import { getOperation, type Reply, type StoreCommand } from "../../../src/operations/command.ts";
import {
  commandToSexp,
  operationToSexp,
  parseOperation,
  replyToSexp,
} from "../../../src/operations/sexpr.ts";
import { fc } from "../../support/harness/properties.ts";
import { anyOperation } from "./arbitrary.ts";

test("every formatted operation parses back to the same operation", async () => {
  await fc.assert(
    fc.property(anyOperation, (operation) => {
      const parsed = parseOperation(parseSexp(formatSexp(operationToSexp(operation))));
      expect(parsed).toEqual({ kind: "parsed", operation });
    }),
    { numRuns: 500 },
  );
});

const accepted: readonly (readonly [text: string, canonical: string])[] = [
  ['(Set "k" "v")', '(put "k" "v")'],
  ['(Get . "k")', '(get "k")'],
  ['(Delete "k")', '(delete "k")'],
  ["(Noop)", "(noop)"],
  ['(del "k")', '(delete "k")'],
  ['(ls "p")', '(list "p")'],
  ["(list)", "(list)"],
  ["(list (values) (limit 3))", "(list (limit 3) (values))"],
  ['(list "p" (after "pa"))', '(list "p" (after "pa"))'],
  ['(ls (to "m") (from "a"))', '(list (from "a") (to "m"))'],
  ['(list "p" (after "pa") (at 42))', '(list "p" (after "pa") (at 42))'],
  ['(put "k" "v" (if-absent))', '(put "k" "v" (if-absent))'],
  ['(put "k" "v" (if-revision 3))', '(put "k" "v" (if-revision 3))'],
  ['(cas "k" "old" "new")', '(cas "k" "old" "new")'],
  ['(put #x"00ff" "grün")', '(put #x"00ff" "grün")'],
  ['(incr "k")', '(incr "k")'],
  ['(incr "k" +1)', '(incr "k")'],
  ['(incr "k" -5)', '(incr "k" -5)'],
  [
    '(if (= (revision "k") 3) (put "k" "v") (get "k"))',
    '(if (= (revision "k") 3) (put "k" "v") (get "k"))',
  ],
  ['(If (absent "k") (Set "k" "v"))', '(if (not (exists "k")) (put "k" "v"))'],
  [
    '(if (or (!= (value "a") "x") (>= (revision "b") 1)) (do (delete "a") (incr "n")) (do))',
    '(if (or (!= (value "a") "x") (>= (revision "b") 1)) (do (delete "a") (incr "n")))',
  ],
  ['(txn (do (put "a" "1") (put "b" "2")))', '(do (put "a" "1") (put "b" "2"))'],
  ['(if (and) (do (get "a")))', '(do (get "a"))'],
  ['(if (and) (get "a") (get "b"))', '(if (and) (get "a") (get "b"))'],
  ["(do)", "(do)"],
  ['(do (list "p") (do (delete-range "p")))', '(do (list "p") (do (delete-range "p")))'],
  [
    '(if (= (version (range "p" (from "pa"))) 1) (get "k"))',
    '(if (= (version (range "p" (from "pa"))) 1) (get "k"))',
  ],
  ['(if (exists (range "p")) (get "k"))', '(if (exists (range "p")) (get "k"))'],
  ['(get "k" (at 42))', '(get "k" (at 42))'],
  ['(history "k" (limit 3) (before 9))', '(history "k" (before 9) (limit 3))'],
  ["(compact 42)", "(compact 42)"],
  ["(lease-grant 5000 (lease 12))", "(lease-grant 5000 (lease 12))"],
  ['(put "k" "v" (ttl 5000) (if-absent))', '(put "k" "v" (if-absent) (ttl 5000))'],
  ['(put "k" "v" (lease 12))', '(put "k" "v" (lease 12))'],
  ["(lease-grant 5000)", "(lease-grant 5000)"],
  ["(lease-revoke 12)", "(lease-revoke 12)"],
  ["(lease-keep-alive 12)", "(lease-keep-alive 12)"],
  ["(leases (limit 3) (after 12))", "(leases (after 12) (limit 3))"],
];

for (const [text, canonical] of accepted) {
  test(`the prompt accepts ${text}`, () => {
    const parsed = parseOperation(parseSexp(text));
    if (parsed.kind !== "parsed") throw new Error(parsed.problem);
    expect(formatSexp(operationToSexp(parsed.operation))).toBe(canonical);
  });
}

const refused: readonly (readonly [text: string, problem: string])[] = [
  ["7", "is not an operation: an operation is a list that begins with its name"],
  ["()", "is not an operation: an operation is a list that begins with its name"],
  ['("put" "k")', "is not an operation: an operation is a list that begins with its name"],
  ['(frob "k")', 'is not an operation: the name "frob" is unknown'],
  ['(SET "k" "v")', 'is not an operation: the name "SET" is unknown'],
  ["(get)", "lacks the key"],
  ["(get color)", 'needs the key in double quotes: "color"'],
  ['(put "k" 5)', 'needs the value in double quotes: "5"'],
  ['(put "k")', "lacks the value"],
  ['(put "k" (a))', "has (a) instead of the value"],
  ['(put "k" "v" (if-new))', "has (if-new) instead of an option"],
  ['(put "k" "v" (ttl 5))', "has no TTL from 100 to 9000000000000 ms in (ttl 5)"],
  ['(put "k" "v" (ttl 500) (lease 12))', "has an unexpected argument (lease 12)"],
  ['(put "k" "v" (if-absent) (if-revision 3))', "has an unexpected argument (if-revision 3)"],
  ['(put "k" "v" (lease))', "has no lease id in (lease)"],
  ["(lease-grant)", "has no TTL from 100 to 9000000000000 ms"],
  ["(lease-grant 5000 (ttl 12))", "has (ttl 12) instead of an option"],
  ["(lease-grant 5s)", "has no TTL from 100 to 9000000000000 ms"],
  ["(lease-revoke)", "has no lease id"],
  ["(lease-keep-alive 1 2)", "has an unexpected argument 2"],
  ["(leases (limit 0))", "has no limit from 1 to 1000 in (limit 0)"],
  ["(leases 5)", "has 5 instead of an option"],
  ['(put "k" "v" (if-revision))', "has no revision in (if-revision)"],
  ['(put "k" "v" (if-revision -1))', "has no revision in (if-revision -1)"],
  ['(put "k" "v" (if-absent) "x")', 'has "x" instead of an option'],
  ['(get "a" "b")', 'has "b" instead of an option'],
  ['(cas "k" "old")', "lacks the new value"],
  ['(list "p" (limit 0))', "has no limit from 1 to 1000 in (limit 0)"],
  ['(list "p" (at))', "has no revision in (at)"],
  ['(list "p" (from a))', 'needs the key in (from a) in double quotes: "a"'],
  ['(list "p" "q")', 'has "q" instead of an option'],
  ['(incr "k" "5")', "has no whole number"],
  ["(if)", "is missing a condition"],
  ['(if (exists "k"))', "is missing an operation"],
  ['(if (exists "k") (do) (do) (do))', "has an unexpected argument (do)"],
  ['(if (get "k") (do))', 'has (get "k") instead of a comparison'],
  ['(if (= (revision "k")) (do))', 'does not compare two values in (= (revision "k"))'],
  ['(if (= (revision "k") "3") (do))', 'has no revision in (= (revision "k") "3")'],
  ['(if (= (value "k") 3) (do))', 'needs the value in (= (value "k") 3) in double quotes: "3"'],
  ['(if (= (key "k") 3) (do))', 'has (key "k") instead of (revision "key") or (value "key")'],
  ["(if (not) (do))", "has (not) without a condition"],
  ["(do (noop))", "has (noop), which is not allowed in a transaction"],
  ['(do (get "k" (at 3)))', 'has (get "k" (at 3)), which is not allowed in a transaction'],
  ["(do 5)", "has 5 instead of an operation"],
  [
    '(do (put "k" "v" (if-absent)))',
    'has a condition in (put "k" "v" (if-absent)): in a transaction, use (if …)',
  ],
  ["(txn)", "is missing its operation"],
  ['(txn (get "k"))', 'has (get "k") instead of (if …) or (do …)'],
];

for (const [text, problem] of refused) {
  test(`the prompt rejects ${text}`, () => {
    const parsed = parseOperation(parseSexp(text));
    expect(
      parsed.kind === "refused" ? parsed.problem : formatSexp(operationToSexp(parsed.operation)),
    ).toBe(problem);
  });
}

const revision = toRevision(42);
const leaseItem = { lease: 42, origin: "put", ttlMs: 500, deadline: millis(700), keys: 1 } as const;
const metadata = { revision, created: toRevision(41), version: 2, lease: 0 };
const item = { key: "a", ...metadata, value: null };
const replies: readonly (readonly [reply: Reply, text: string])[] = [
  [{ kind: "registered", session: 42 }, "(registered (session 42))"],
  [{ kind: "written", revision, lease: 0 }, "(written (revision 42))"],
  [{ kind: "written", revision, lease: 7 }, "(written (revision 42) (lease 7))"],
  [{ kind: "deleted", revision }, "(deleted (revision 42))"],
  [{ kind: "done" }, "(done)"],
  [{ kind: "absent" }, "(absent)"],
  [
    { kind: "found", ...metadata, lease: 7, value: encodeUtf8("v") },
    '(found (revision 42) (created 41) (version 2) (lease 7) (value "v"))',
  ],
  [
    { kind: "listed", revision, items: [item], continueAfter: null },
    '(listed (revision 42) (item (key "a") (revision 42) (created 41) (version 2)) end)',
  ],
  [{ kind: "condition-failed", revision }, "(condition-failed (revision 42))"],
  [{ kind: "revision-unavailable", revision }, "(revision-unavailable 42)"],
  [{ kind: "incremented", revision, value: -7 }, "(incremented (revision 42) (value -7))"],
  [
    { kind: "not-incremented", reason: "not-an-integer", revision },
    "(not-incremented not-an-integer (revision 42))",
  ],
  [
    { kind: "transacted", revision, branch: "else", replies: [{ kind: "absent" }] },
    "(transacted (revision 42) (else (absent)))",
  ],
  [
    { kind: "txn-refused", reason: "reply-too-large", operationIndex: 3 },
    "(txn-refused reply-too-large (operation 3))",
  ],
  [{ kind: "lease-granted", revision, lease: 42 }, "(lease-granted (revision 42) (lease 42))"],
  [{ kind: "lease-renewed", lease: 42, ttlMs: 500 }, "(lease-renewed (lease 42) (ttl 500))"],
  [
    { kind: "lease-revoked", revision, lease: 42, keys: 2 },
    "(lease-revoked (revision 42) (lease 42) (keys 2))",
  ],
  [{ kind: "lease-unknown", lease: 42 }, "(lease-unknown (lease 42))"],
  [{ kind: "lease-limit", of: "keys" }, "(lease-limit keys)"],
  [
    { kind: "leases-listed", now: millis(9), items: [leaseItem], hasMore: false },
    "(leases-listed (now 9) (lease (id 42) (put) (ttl 500) (deadline 700) (keys 1)) end)",
  ],
  [{ kind: "expired", leases: [12, 42], keys: 3 }, "(expired (leases 12 42) (keys 3))"],
  [{ kind: "session-unknown" }, "(session-unknown)"],
  [{ kind: "already-acknowledged" }, "(already-acknowledged)"],
  [{ kind: "window-exceeded" }, "(window-exceeded)"],
];

for (const [reply, text] of replies) {
  test(`a reply is printed as ${text}`, () => expect(formatSexp(replyToSexp(reply))).toBe(text));
}

test("a command is printed with its session and its acknowledged sequence number", () => {
  const operation = getOperation("\xff");
  const command: StoreCommand = {
    kind: "request",
    session: 12,
    sequence: 3,
    acknowledged: 2,
    operation,
  };
  expect(formatSexp(commandToSexp(command))).toBe(
    '(request (session 12) (sequence 3) (acknowledged 2) (get #x"ff"))',
  );
  expect(formatSexp(commandToSexp({ kind: "register", nonce: 7 }))).toBe("(register (nonce 7))");
  expect(formatSexp(commandToSexp({ kind: "expire", leases: [12, 15] }))).toBe("(expire 12 15)");
});
