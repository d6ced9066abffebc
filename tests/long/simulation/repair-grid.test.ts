/**
 * Runs the corruption grid with servers that repair their journals. It covers every combination of
 * damage to 4 entries on 3 servers, and to 2 entries on 5 servers. Outside a soak run, the 3
 * servers have only 2 entries, and the 5 servers only 1.
 */
import { expect, test } from "bun:test";
import { writeJournals } from "../../simulation/corruption-grid.ts";
import { playRepair, type RepairSize } from "../../simulation/repair-grid.ts";
import { isSoak } from "../../support/harness/real-cluster.ts";

function tallyOf(size: RepairSize): Record<string, number> {
  const journals = writeJournals(size);
  const tally: Record<string, number> = {};
  for (let of = 0; of < 2 ** (size.present * size.entries); of++) {
    const outcome = playRepair(journals, of, size);
    tally[outcome] = (tally[outcome] ?? 0) + 1;
  }
  return tally;
}

const entries = isSoak ? 4 : 2;

test(`three servers repair themselves if every entry has an intact copy (${8 ** entries} combinations)`, () => {
  // Each entry has a good copy in 7 of 8 combinations.
  expect(tallyOf({ servers: 3, present: 3, entries })).toEqual({
    repaired: 7 ** entries,
    refused: 8 ** entries - 7 ** entries,
  });
});

const entriesOnFive = isSoak ? 2 : 1;

test(`five servers repair themselves if every entry has an intact copy (${32 ** entriesOnFive} combinations)`, () => {
  expect(tallyOf({ servers: 5, present: 5, entries: entriesOnFive })).toEqual({
    repaired: 31 ** entriesOnFive,
    refused: 32 ** entriesOnFive - 31 ** entriesOnFive,
  });
});

test(`two of three servers wait for the third only if it may have the only intact copy (${4 ** entries} combinations)`, () => {
  expect(tallyOf({ servers: 3, present: 2, entries })).toEqual({
    repaired: 3 ** entries,
    waiting: 4 ** entries - 3 ** entries,
  });
});
