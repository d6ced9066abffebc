/** Tests the comparison of a backup's keys with a cluster's keys. */
import { expect, test } from "bun:test";
import { compareKeys } from "../../../src/backup/difference.ts";
import { leaseBytes, sizeRulesAt } from "../../../src/operations/sizes/size-rules.ts";
import { keyVersion } from "../../support/harness/key-versions.ts";
import { version } from "./key-versions.ts";

test("a group of differences ends at 256 KiB and after each page of the cluster's keys", async () => {
  const saved = [..."abcefg"].map((key) => version(key, (128 << 10) - 1));
  const groups = await Array.fromAsync(compareKeys([saved], [{ items: [version("d", 0)] }]));
  const shown = groups.map((group) =>
    group.map(({ version, grows }) => (grows ? "+" : "-") + version.key),
  );
  expect(shown.join(" ")).toBe("+a,+b +c,-d +e,+f +g");
});

test.each([
  [{}, { lease: 4 }, 0, "changed"],
  [{ lease: 4 }, { lease: 4 }, 0, "unchanged"],
  [{ lease: 4 }, {}, leaseBytes, "changed"],
  [{ lease: 4, expiresAt: 1 }, {}, sizeRulesAt(6).ttlBytes, "changed"],
])(
  "writing a key with %j over a key with %j needs %d extra bytes",
  async (saved, current, bytes, kind) => {
    const compare = async (length) =>
      (
        await compareKeys(
          [[version("k", 1, saved)]],
          [{ items: [version("k", length, current)] }],
        ).next()
      ).value[0];
    expect([await compare(bytes), await compare(bytes + 1)]).toMatchObject([
      { grows: true },
      { kind, grows: false },
    ]);
  },
);

test("the comparison reports each key from either side exactly once", async () => {
  const versions = (text: string) => text.split(" ").map((word) => keyVersion(word[0]!, 2, word));
  async function* current() {
    for (const items of [versions("b1 c1"), [], versions("d2 f1")]) yield { items };
  }
  const groups = await Array.fromAsync(
    compareKeys([versions("a1 b1"), versions("d1 e1 g1")], current()),
  );
  expect(groups.flat().map(({ kind, version }) => `${version.key} ${kind}`)).toEqual([
    "a added",
    "b unchanged",
    "c deleted",
    "d changed",
    "e added",
    "f deleted",
    "g added",
  ]);
});

test("whether a shorter value makes up for a new TTL depends on the feature level", async () => {
  const growsAt = async (level: number) => {
    const saved = version("k", 1, { lease: 4, expiresAt: 1 });
    const groups = compareKeys([[saved]], [{ items: [version("k", 60)] }], { level });
    return (await groups.next()).value[0].grows;
  };
  expect([await growsAt(5), await growsAt(6)]).toEqual([false, true]);
});
