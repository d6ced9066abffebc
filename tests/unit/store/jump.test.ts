/** Tests the revision jump, which raises revisions and lease IDs after a restore. */
import { expect, test } from "bun:test";
import { revision } from "../../../src/base/ids.ts";
import { getOperation, storeLimits } from "../../../src/operations/command.ts";
import { chooseJump } from "../../../src/operations/revision-jump.ts";
import { validateOperation } from "../../../src/operations/validation.ts";
import { readStore } from "../../../src/store/store.ts";
import { put, SessionStore } from "./session-store.ts";

const jump = (target: number, compactsAlways = false) =>
  ({ kind: "jump", revision: revision(target), compactsAlways }) as const;
const grant = { kind: "lease-grant", ttlMs: 1000, lease: 0 } as const;
const unixMs = Date.UTC(2027, 0, 1);

test("after a jump, new revisions and lease IDs are above its target, even after a restart from a snapshot", () => {
  const bench = new SessionStore();
  expect(bench.write(jump(2 ** 40))).toMatchObject({ kind: "jumped", revision: 2 ** 40 });
  bench.restart();
  expect(bench.write(grant)).toMatchObject({ lease: 2 ** 40 + 1 });
  expect(bench.write(put("k", 1))).toMatchObject({ revision: 2 ** 40 + 1 });
});

test("a jump never lowers the revision or the lease IDs", () => {
  const bench = new SessionStore();
  bench.write(jump(1000));
  expect(bench.write(jump(500))).toMatchObject({ revision: 1000 });
  expect(bench.write(grant)).toMatchObject({ lease: 1002 });
});

test.each([
  { hasKey: false, compactsAlways: false, expected: "revision-unavailable" },
  { hasKey: true, compactsAlways: true, expected: "revision-unavailable" },
  { hasKey: true, compactsAlways: false, expected: "found" },
])(
  "a read at a skipped revision succeeds only if the jump did not compact the store: %o",
  ({ hasKey, compactsAlways, expected }) => {
    const bench = new SessionStore();
    if (hasKey) bench.write(put("k", 1));
    bench.write(jump(1000, compactsAlways));
    expect(readStore(bench.store, getOperation("k", revision(999))).kind).toBe(expected);
  },
);

test("a later restore jumps above any revision that an earlier restore could have issued, whichever backup it uses", () => {
  const first = chooseJump({ unixMs, knownRevision: 503 }).revision;
  for (const knownRevision of [0, 503, first + 10]) {
    const second = chooseJump({ unixMs: unixMs + 1000, knownRevision }).revision;
    expect(second - first).toBe(200_000);
  }
});

test("if the clock is wrong, the jump still lands above the backup and leaves room for further revisions", () => {
  expect<number>(chooseJump({ unixMs: 0, knownRevision: 503 }).revision).toBe(503 + 2 ** 32);
  const late = chooseJump({ unixMs: Date.UTC(2200, 0), knownRevision: 503 });
  expect([late.revision, validateOperation(late)]).toEqual([storeLimits.jumpRevisionMax, null]);
  expect(validateOperation(jump(2 ** 48 - 1))).toBe("number-out-of-range");
});
