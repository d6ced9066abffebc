/** Tests reads at earlier revisions. */
import { describe, expect, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { logIndex, millis, nextRevision, revision as toRevision } from "../../../src/base/ids.ts";
import type { StoreLimits } from "../../../src/operations/command.ts";
import {
  type KeyVersion,
  type ListOperation,
  listAllKeys,
  type Operation,
  putOperation,
  type Reply,
  storeLimits,
} from "../../../src/operations/command.ts";
import { applyCommand, createStore, readStore } from "../../../src/store/store.ts";
import { fc } from "../../support/harness/properties.ts";

const put = (key: string, text: string): Operation => ({
  ...putOperation(key, encodeUtf8(text)),
});

/** Returns a store with one client session, which is registered by log entry 1. */
function newStore(limits: Partial<StoreLimits> = {}) {
  const store = createStore(limits);
  let index = 1;
  const entry = () => ({ index: logIndex(index), time: millis(index) });
  applyCommand(store, entry(), { kind: "register", nonce: 1 });
  const write = (operation: Operation): Reply => {
    index += 1;
    const names = { session: 1, sequence: index - 1, acknowledged: index - 1 };
    return applyCommand(store, entry(), { kind: "request", ...names, operation });
  };
  const page = (operation: Partial<ListOperation>): Reply =>
    readStore(store, { ...listAllKeys, ...operation });
  return { store, write, page, at: () => store.keys.revision };
}

type Listed = Extract<Reply, { kind: "listed" }>;

function listed(reply: Reply): Listed {
  if (reply.kind !== "listed") throw new Error(reply.kind);
  return reply;
}

const keysOf = (items: readonly KeyVersion[]): string => items.map(({ key }) => key).join("");

describe("a paginated list", () => {
  const letters = fc.constantFrom("a", "b", "c", "d", "e", "f", "g", "h", "");
  const change = fc.record({
    kind: fc.constantFrom("put" as const, "delete" as const, "both" as const),
    key: letters.filter((key) => key !== ""),
  });
  const changes = fc.array(change, { maxLength: 6 });

  test("stays at the first page's revision, whatever changes between pages [slow]", async () => {
    const scenario = fc.record({
      begin: changes,
      limit: fc.integer({ min: 1, max: 4 }),
      between: fc.array(changes, { minLength: 1, maxLength: 8 }),
      from: letters,
      to: letters,
      includeValues: fc.boolean(),
    });
    await fc.assert(
      fc.property(scenario, ({ begin, limit, between, from, to, includeValues }) => {
        const { write, page, at: now } = newStore();
        let written = 0;
        const perform = (all: typeof begin) => {
          for (const { kind, key } of all) {
            written += 1;
            if (kind !== "put") write({ kind: "delete", key });
            if (kind !== "delete") write(put(key, `${key} ${written}`));
          }
        };
        perform(begin);
        const range = { from, to, includeValues };
        const whole = listed(page(range)).items;
        const index = now();
        let turned = listed(page({ ...range, limit }));
        const items = [...turned.items];
        for (let turn = 0; turned.continueAfter !== null; turn++) {
          perform(between[turn % between.length] ?? []);
          const after = turned.continueAfter;
          turned = listed(page({ ...range, limit, after, revision: index }));
          items.push(...turned.items);
        }
        expect(items).toEqual([...whole]);
      }),
      { numRuns: 800 },
    );
  });

  test("skips only a limited number of newer keys per page", () => {
    const { write, page, at: now } = newStore();
    write(put("a", "old"));
    write(put("z", "old"));
    const then = now();
    const created = storeLimits.listSkippedKeysMax + 1;
    for (let at = 0; at < created; at++) write(put(`k${at}`, "new"));
    const first = listed(page({ revision: then }));
    expect(first.items.map((item) => item.key)).toEqual(["a"]);
    const second = listed(
      page({ revision: then, after: must(first.continueAfter, "there is a second page") }),
    );
    expect(second.items.map((item) => item.key)).toEqual(["z"]);
    expect(second.continueAfter).toBe(null);
  });

  test("can read an earlier revision even if it goes through the log", () => {
    const { write, page, at: now } = newStore();
    for (const key of "abc") write(put(key, "v"));
    const index = now();
    write({ kind: "delete", key: "b" });
    const reply = write({ ...listAllKeys, revision: index });
    expect(keysOf(listed(reply).items)).toBe("abc");
    expect(reply).toEqual(page({ revision: index }));
  });
});

test("a revision cannot be read if it has been compacted or this server has not applied it yet", () => {
  const { store, write, page, at: now } = newStore({ historyChangesMax: 3 });
  for (const key of "abcdef") write(put(key, "v"));
  const { compactRevision } = store.keys;
  expect(Number(compactRevision)).toBe(3);
  // A watch needs the changes made at its first revision, and the changes made at the compaction
  // revision are gone.
  expect(Number(store.keys.firstKnownRevision)).toBe(4);
  expect(keysOf(listed(page({ revision: compactRevision })).items)).toBe("ab");
  for (const revision of [toRevision(2), nextRevision(now())])
    expect(page({ revision })).toEqual({ kind: "revision-unavailable", revision });
});

test("a key's history excludes compacted versions, even if they are still in memory", () => {
  const { store, write } = newStore();
  for (const text of ["a", "b", "c", "d"]) write(put("k", text));
  write({ kind: "compact", revision: toRevision(4) });
  const revisionsBefore = (before: number): readonly number[] => {
    const reply = readStore(store, {
      kind: "history",
      key: "k",
      before: toRevision(before),
      limit: 9,
    });
    return reply.kind === "history" ? reply.items.map(({ revision }) => revision) : [];
  };
  expect([0, 5, 4].map(revisionsBefore)).toEqual([[5, 4], [4], []]);
});
