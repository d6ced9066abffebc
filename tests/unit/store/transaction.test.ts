/**
 * Tests transactions and `incr`. store.test.ts also compares them with the simulator's reference
 * model.
 */

import { describe, expect, test } from "bun:test";
import { decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import { logIndex, millis, revision as toRevision } from "../../../src/base/ids.ts";
import { parseSexp } from "../../../src/base/sexpr.ts";
import {
  firstLevelLimits,
  type Operation,
  putOperation,
  type Reply,
} from "../../../src/operations/command.ts";
import { parseOperation } from "../../../src/operations/sexpr.ts";
import { applyCommand, createStore } from "../../../src/store/store.ts";
import { storedValue } from "../../support/harness/key-versions.ts";

/**
 * Returns a client whose requests become log entries 2, 3 and so on. `say` accepts a request as an
 * s-expression.
 */
function newClient() {
  const store = createStore();
  const at = (index: number) => ({ index: logIndex(index), time: millis(index) });
  applyCommand(store, at(1), { kind: "register", nonce: 1 });
  let index = 1;
  const operate = (operation: Operation): Reply => {
    index += 1;
    const names = { session: 1, sequence: index - 1, acknowledged: index - 1 };
    return applyCommand(store, at(index), { kind: "request", ...names, operation });
  };
  const say = (text: string): Reply => {
    const parsed = parseOperation(parseSexp(text));
    if (parsed.kind === "refused") throw new Error(parsed.problem);
    return operate(parsed.operation);
  };
  const value = (key: string) => decodeUtf8(store.keys.get(key)?.value ?? encodeUtf8("(absent)"));
  return { store, say, operate, value };
}

describe("incr", () => {
  test("starts at 0, adds positive and negative amounts, and stores the result as a decimal string", () => {
    const { say, value, store } = newClient();
    expect(say('(incr "n")')).toEqual({ kind: "incremented", revision: toRevision(2), value: 1 });
    expect(say('(incr "n" -43)')).toMatchObject({ value: -42 });
    expect(value("n")).toBe("-42");
    expect(store.keys.get("n")?.revision).toBe(toRevision(3));
    expect(say('(incr "n" 42)')).toMatchObject({ value: 0 });
    expect(value("n")).toBe("0");
  });

  const refused = [
    "",
    " 7",
    "7 ",
    "07",
    "-0",
    "+7",
    "7.0",
    "1e3",
    "0x7",
    "seven",
    "9007199254740992",
  ];
  for (const text of refused) {
    test(`rejects the value ${JSON.stringify(text)} as not an integer and leaves it unchanged`, () => {
      const { say, value } = newClient();
      say(`(put "n" "${text}")`);
      const reply = { kind: "not-incremented", reason: "not-an-integer", revision: toRevision(2) };
      expect(say('(incr "n")')).toEqual(reply as Reply);
      expect(value("n")).toBe(text);
    });
  }

  test("is limited to safe integers", () => {
    const { say, value } = newClient();
    say('(put "n" "9007199254740990")');
    expect(say('(incr "n")')).toMatchObject({ kind: "incremented", value: 9007199254740991 });
    const over = { kind: "not-incremented", reason: "out-of-range", revision: toRevision(3) };
    expect(say('(incr "n")')).toEqual(over as Reply);
    expect(value("n")).toBe("9007199254740991");
    say('(put "m" "-9007199254740991")');
    expect(say('(incr "m" -1)')).toMatchObject({ reason: "out-of-range" });
  });
});

describe("a transaction", () => {
  test("executes the branch that its condition selects", () => {
    const { say, value } = newClient();
    const swap = '(if (= (revision "k") 2) (put "k" "new") (get "k"))';
    say('(put "k" "old")');
    expect(say(swap)).toMatchObject({ branch: "then", replies: [{ kind: "written" }] });
    expect(value("k")).toBe("new");
    const found = { kind: "found", revision: toRevision(3), value: encodeUtf8("new") } as const;
    expect(say(swap)).toMatchObject({ branch: "else", replies: [found] });
  });

  test("gives all written keys the same revision", () => {
    const { say, store } = newClient();
    say('(do (put "a" "1") (put "b" "2") (incr "c"))');
    for (const key of ["a", "b", "c"]) expect(store.keys.get(key)?.revision).toBe(toRevision(2));
  });

  test("sees its own writes, in order", () => {
    const { say, value } = newClient();
    const reply = say(
      '(do (get "k") (put "k" "5") (incr "k") (get "k") (delete "k") (get "k") (incr "k"))',
    );
    const revision = toRevision(2);
    expect(reply).toEqual({
      ...{ kind: "transacted", revision, branch: "then" },
      replies: [
        { kind: "absent" },
        { kind: "written", revision, lease: 0 },
        { kind: "incremented", revision, value: 6 },
        { kind: "found", ...storedValue(2, "6") },
        { kind: "deleted", revision },
        { kind: "absent" },
        { kind: "incremented", revision, value: 1 },
      ],
    });
    expect(value("k")).toBe("1");
  });

  test("has no effect if one of its operations fails, and reports which one", () => {
    const { say, value, store } = newClient();
    say('(put "word" "blue")');
    const reply = say(
      '(do (put "a" "1") (delete "word") (put "word" "x") (incr "word") (put "b" "2"))',
    );
    expect(reply).toEqual({ kind: "txn-refused", reason: "not-an-integer", operationIndex: 3 });
    expect(value("word")).toBe("blue");
    expect([...store.keys.keysFrom("")]).toEqual(["word"]);
  });

  test("has no effect if it deletes a range with too many keys [slow]", () => {
    const { say, operate, store } = newClient();
    for (let at = 0; at <= firstLevelLimits.rangeKeysMax; at++)
      operate(putOperation(`p${at}`, new Uint8Array(0)));
    expect(say('(do (put "a" "1") (delete-range "p"))')).toEqual({ kind: "range-too-large" });
    expect(store.keys.has("a")).toBe(false);
    expect(say('(do (delete "p0") (delete-range "p"))')).toMatchObject({ kind: "transacted" });
    expect(store.keys.size).toBe(0);
  });

  test("has no effect if its reply would be too large", () => {
    const { say, operate, store } = newClient();
    const half = new Uint8Array(firstLevelLimits.txnReplyBytesMax / 2 - 100);
    operate(putOperation("half", half));
    expect(say('(do (get "half") (get "half"))')).toMatchObject({ kind: "transacted" });
    operate(putOperation("one", new Uint8Array(1)));
    const much = say('(do (put "x" "y") (get "half") (get "half") (get "one"))');
    expect(much).toEqual({ kind: "txn-refused", reason: "reply-too-large", operationIndex: 3 });
    expect(store.keys.has("x")).toBe(false);
  });

  test("takes effect once and returns the same reply if it is sent twice", () => {
    const { store, value } = newClient();
    const operation = parseOperation(parseSexp('(do (incr "n") (get "n"))'));
    if (operation.kind === "refused") throw new Error(operation.problem);
    const names = { session: 1, sequence: 1, acknowledged: 1 };
    const command = { kind: "request", ...names, operation: operation.operation } as const;
    const first = applyCommand(store, { index: logIndex(2), time: millis(2) }, command);
    expect(applyCommand(store, { index: logIndex(3), time: millis(3) }, command)).toBe(first);
    expect(value("n")).toBe("1");
  });
});

/** In these tests, `k` was set to "m" at revision 2, and `none` does not exist. */
const comparisons: readonly (readonly [compare: string, branch: "then" | "else"])[] = [
  ['(exists "k")', "then"],
  ['(exists "none")', "else"],
  ['(absent "none")', "then"],
  ['(= (revision "k") 2)', "then"],
  ['(!= (revision "k") 2)', "else"],
  ['(< (revision "k") 3)', "then"],
  ['(< (revision "k") 2)', "else"],
  ['(<= (revision "k") 2)', "then"],
  ['(> (revision "k") 2)', "else"],
  ['(>= (revision "k") 2)', "then"],
  ['(= (revision "none") 0)', "then"],
  ['(= (value "k") "m")', "then"],
  ['(= (value "k") "mm")', "else"],
  ['(< (value "k") "mm")', "then"],
  ['(> (value "k") "")', "then"],
  ['(< (value "k") #x"ff")', "then"],
  ['(>= (value "k") "n")', "else"],
  // When the value is missing, only != is true.
  ['(= (value "none") "")', "else"],
  ['(!= (value "none") "")', "then"],
  ['(< (value "none") "z")', "else"],
  ['(>= (value "none") "")', "else"],
  ['(= (created "k") 2)', "then"],
  ['(= (version "k") 1)', "then"],
  ['(= (lease "k") 0)', "then"],
  ['(= (version "none") 0)', "then"],
  ['(exists (range "k"))', "then"],
  ['(exists (range "k" (from "l")))', "else"],
  ['(= (revision (range "k")) 2)', "then"],
  ['(= (revision (range "")) 2)', "then"],
  ['(= (revision (range "none")) 0)', "then"],
  ['(= (value (range "")) "m")', "then"],
  ["(and)", "then"],
  ["(or)", "else"],
  ['(and (exists "k") (exists "none"))', "else"],
  ['(or (exists "none") (exists "k"))', "then"],
  ['(not (or (exists "none") (= (revision "k") 9)))', "then"],
];

for (const [compare, branch] of comparisons) {
  test(`${compare} selects the "${branch}" branch`, () => {
    const { say } = newClient();
    say('(put "k" "m")');
    expect(say(`(if ${compare} (do) (do))`)).toMatchObject({ kind: "transacted", branch });
  });
}

// Otherwise, listing a thousand keys could copy a gigabyte of values that were not requested.
test("values are not copied for a keys-only list or for operations that do not return them", () => {
  const { store, say } = newClient();
  for (const key of ["a", "b", "n"]) say(`(put "${key}" "7")`);
  store.keys.get = () => {
    throw new Error("a value was copied");
  };
  expect(say('(list "")')).toMatchObject({ kind: "listed", items: [{}, {}, {}] });
  const steps = '(do (put "a" "8") (delete "b") (incr "n"))';
  expect(say(`(if (= (value "a") "7") ${steps} (do))`)).toMatchObject({ branch: "then" });
});
