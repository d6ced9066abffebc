/**
 * Tests that the usage examples that the prompt shows are parsed as written. Also tests the
 * formatting of commands and replies that are only ever printed.
 */
import { expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { formatSexp, list, parseSexp, symbol, tagged } from "../../../src/base/sexpr.ts";
import { operationSchema } from "../../../src/operations/encoding.ts";
import {
  commandToSexp,
  operationToSexp,
  parseOperation,
  replyToSexp,
} from "../../../src/operations/sexpr.ts";

const parse = (text: string) => parseOperation(parseSexp(text));
const names = parse("(unknown)").usage.replace("valid names are ", "").split(" ");

test.each(names)(
  "the usage examples of %s are unchanged after parsing, encoding and printing",
  (name) => {
    const { usage } = parse(`(${name} wrong wrong)`);
    expect(usage).toContain(`(${name}`);
    for (const text of usage.split("  ").filter((one) => !one.includes("…"))) {
      const { operation } = parse(text);
      const sent = operationSchema.decode(operationSchema.encode(operation));
      expect(sent).toEqual(operation);
      expect(formatSexp(operationToSexp(sent))).toBe(
        text.replace('(absent "key")', '(not (exists "key"))').replace(/^\(txn (.*"\)\))\)$/, "$1"),
      );
    }
  },
);

test.each(names)("the error for an invalid argument of %s identifies that argument", (name) => {
  for (const text of parse(`(${name} wrong wrong)`).usage.split("  ")) {
    for (const { 0: part, index } of text.includes("…") ? [] : text.matchAll(/"[^"]*"|-?\d+/g)) {
      const wrong = `${text.slice(0, index)}wrong${text.slice(index + part.length)}`;
      const named = part.startsWith('"')
        ? /^needs the \w.* in double quotes: "wrong"$/
        : /^has (no \w|wrong instead)/;
      expect(parse(wrong).problem, wrong).toMatch(named);
    }
  }
});

const [value, always] = [encodeUtf8("v"), { kind: "always" }];
const all = { from: "", to: "" };
test.each([
  ['(update "k")', { key: "k", value: null, condition: always, expiry: null }],
  [
    '(update "k" "v" (keep-lease) (if-absent))',
    { key: "k", value, condition: { kind: "absent" }, expiry: { kind: "keep" } },
  ],
  ['(delete-range "p" (unbounded))', { prefix: "p", ...all, isUnbounded: true }],
  ["(count)", { prefix: "", ...all, after: "", revision: 0 }],
  ['(count "p" (after "a") (at 3))', { prefix: "p", ...all, after: "a", revision: 3 }],
  ['(incr "k" -9007199254740991 (ttl 100))', { key: "k", by: -(2 ** 53 - 1), ttlMs: 100 }],
  ['(schedule "p" "c" "v")', { prefix: "p", clock: "c", value, delayMs: 0, unique: "" }],
  ['(take "p" "c" "n")', { prefix: "p", clock: "c", into: "n", delayMs: 0, limit: 1 }],
  ['(admit "k" 1 100)', { key: "k", limit: 1, windowMs: 100, cost: 1 }],
  ["(jump 7)", { revision: 7, compactsAlways: false }],
  ["(keep-history 281474976710655)", { durationMs: 2 ** 48 - 1 }],
  ["(lease-grant 100 (tag 1))", { ttlMs: 100, lease: 0, leaseTag: 1 }],
  ["(lease-keys 7)", { lease: 7, after: "" }],
  ["(leases-keep-alive)", { leases: [] }],
  ["(leases)", { after: 0, limit: 1000 }],
])("%s is parsed with the expected fields and defaults", (text, fields) => {
  expect(parse(text).operation).toMatchObject({ kind: /[\w-]+/.exec(text)[0], ...fields });
});

test.each([
  ['(list (to ""))', 'has an empty key in (to "")'],
  ["(list (values 1))", "has an unexpected argument 1"],
  ["(list (limit 1 2))", "has an unexpected argument 2"],
  ["(lease-grant 100 (tag 0))", "has no tag of a lease in (tag 0)"],
  ["(compact 281474976710656)", "has no revision"],
  ['(get ("k" . "l"))', 'has ("k" . "l") instead of the key'],
  ["(txn (do) (other))", "has an unexpected argument (other)"],
  ["(txn (do) (unbounded) 1)", "has an unexpected argument 1"],
  ['(if (exists "a" "b") (do))', 'has an unexpected argument "b"'],
  ["(if (exists) (do))", "lacks the key in (exists)"],
  ['(if (= (revision "a" "b") 1) (do))', 'has an unexpected argument "b"'],
  [
    '(if (= (revision "k") 1 (tag 1)) (do))',
    'does not compare two values in (= (revision "k") 1 (tag 1))',
  ],
  [
    '(if (= (lease "k") 1 (tag 1) 2) (do))',
    'does not compare two values in (= (lease "k") 1 (tag 1) 2)',
  ],
  ["(if (=) (do))", "does not compare two values in (=)"],
  [
    '(do (update "k" (if-absent)))',
    'has a condition in (update "k" (if-absent)): in a transaction, use (if …)',
  ],
])("%s is rejected with an explanation", (text, problem) =>
  expect(parse(text).problem).toBe(problem),
);

test.each([
  '(if (= (lease "k") 1 (tag 2)) (do))',
  '(if (> (count (range "p")) 1) (do))',
  "(list (reverse))",
])("%s is printed exactly as it was written", (text) =>
  expect(formatSexp(operationToSexp(parse(text).operation))).toBe(text),
);

const item = { key: "k", revision: 4, created: 0, version: 0, lease: 0, value: null };
const lease = { lease: 7, origin: "grant", leaseTag: 2, ttlMs: 5, deadline: 9, keys: 0 };
test.each([
  [
    { kind: "found", ...item, lease: 7, leaseTag: 2, value },
    '(found (revision 4) (lease 7) (tag 2) (value "v"))',
  ],
  [{ kind: "listed", revision: 0, items: [], continueAfter: "k" }, "(listed (revision 0) more)"],
  [
    { kind: "history", revision: 5, items: [{ ...item, value, author: "app" }], hasMore: true },
    '(history (revision 5) (item (key "k") (revision 4) (author "app") (value "v")) more)',
  ],
  [
    { kind: "leases-listed", now: 1, items: [lease], hasMore: true },
    "(leases-listed (now 1) (lease (id 7) (grant) (tag 2) (ttl 5) (deadline 9) (keys 0)) more)",
  ],
  [
    { kind: "counted", revision: 5, keys: 3, continueAfter: null },
    "(counted (revision 5) (keys 3) end)",
  ],
  [
    { kind: "counted", revision: 5, keys: 3, continueAfter: "k" },
    "(counted (revision 5) (keys 3) more)",
  ],
  [
    { kind: "scheduled", revision: 5, nextMs: 8, items: [item] },
    '(scheduled (revision 5) (nextMs 8) (key "k"))',
  ],
  [
    { kind: "admitted", remaining: 0, retryAfterMs: 8 },
    "(admitted (remaining 0) (retryAfterMs 8))",
  ],
  [{ kind: "access", answer: { kind: "users" } }, "(access users)"],
  [{ kind: "denied", denial: { name: "app", kind: "expired" } }, '(denied "app" expired)'],
  [{ kind: "store-full", resource: "disk", quotaBytes: 9 }, "(store-full disk (quota 9))"],
  [{ kind: "leases-renewed", unknown: [1, 2] }, "(leases-renewed (unknown 1 2))"],
  [{ kind: "lease-keys-listed", keys: ["a"], hasMore: true }, '(lease-keys-listed "a" more)'],
  [{ kind: "lease-keys-listed", keys: [], hasMore: false }, "(lease-keys-listed end)"],
])("reply %# is printed as the expected s-expression", (reply, text) =>
  expect(formatSexp(replyToSexp(reply))).toBe(text),
);

const author = (fields: object) => ({
  kind: "register",
  nonce: 1,
  author: { name: "app", child: null, ...fields },
});
test.each([
  [author({}), '(register (nonce 1) (author "app"))'],
  [author({ child: value }), '(register (nonce 1) (author "app" child))'],
  [author({ isOnBehalf: true }), '(register (nonce 1) (author "app" on-behalf))'],
  [
    { kind: "client-urls", members: [{ id: 1, urls: ["a", "b"] }] },
    '(client-urls (node 1 "a" "b"))',
  ],
  [
    { kind: "quota", quota: { memoryBytes: 3, diskBytes: 2, historyBytes: 1 } },
    "(quota (memory 3) (disk 2) (history 1))",
  ],
])("command %# is printed as the expected s-expression", (command, text) =>
  expect(formatSexp(commandToSexp(command))).toBe(text),
);

const change = (fields: object) => ({ kind: "access", change: fields });
const users = (fields: object) => change({ kind: "users", change: fields });
const keys = { key: "a", rangeEnd: "b" };
test.each([
  [{ kind: "access-read", query: { kind: "users" } }, "(access-read users)"],
  [
    change({
      kind: "create-key",
      name: "app",
      id: "7",
      grants: [{ access: "read", from: "a", to: "b" }],
    }),
    '(create-key "app" (read "a" "b"))',
  ],
  [change({ kind: "reissue-key", id: "7", secret: 1 }), '(reissue-key "7")'],
  [
    change({ kind: "set-key-quota", name: "app", quotaBytes: 9 }),
    '(set-key-quota "app" (quota 9))',
  ],
  [users({ kind: "enable-auth" }), "(enable-auth)"],
  [users({ kind: "grant-role", name: "al", role: "team" }), '(grant-role "al" "team")'],
  [
    users({ kind: "grant-permission", role: "team", permission: { access: "read", ...keys } }),
    '(grant-permission "team" read "a" "b")',
  ],
  [
    users({ kind: "revoke-permission", role: "team", ...keys }),
    '(revoke-permission "team" "a" "b")',
  ],
])("access control operation %# is printed as the expected s-expression", (operation, text) =>
  expect(formatSexp(operationToSexp(operation))).toBe(text),
);

test("a nested transaction is not parsed again at each level of nesting", () => {
  const readsAt = (depth: number): number => {
    let reads = 0;
    const value = Object.defineProperty({ kind: "string" }, "text", { get: () => `${++reads}` });
    let form = tagged("put", "key", value);
    for (let level = 0; level < depth; level++) form = tagged("if", list(symbol("and")), form);
    expect(parseOperation(form).kind).toBe("parsed");
    return reads;
  };
  expect(readsAt(50)).toBe(readsAt(1));
});

test("a page of jobs is printed like a page of keys", () => {
  const page = { revision: 7, items: [], continueAfter: "a" };
  expect(replyToSexp({ ...page, kind: "jobs-listed" })).toEqual(
    replyToSexp({ ...page, kind: "listed" }),
  );
});
