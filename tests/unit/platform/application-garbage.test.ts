/** Tests when a backup collects garbage on the application's thread. */
import { expect, test } from "bun:test";
import { ApplicationGarbage } from "../../../src/platform/application-garbage.ts";

const mib = 2 ** 20;

/** Returns the collections for the steps of work, in each of which `survivedMib` survive. */
function collections({ liveMib, survivedMib = 1, steps, work = [mib] }) {
  const garbage = new ApplicationGarbage();
  let [log, heapMib] = ["", liveMib];
  garbage.onWork(mib);
  garbage.start({
    collectYoung: () => ([log, heapMib] = [`${log}y`, heapMib + survivedMib]),
    collectAll: () => ([log, heapMib] = [`${log}F`, liveMib]),
    bytes: () => heapMib * mib,
  });
  for (let step = 0; step < steps; step++) garbage.onWork(...work);
  return log;
}

test.each([
  ["little work collects nothing", { liveMib: 6, steps: 3, work: [mib / 4] }, ""],
  ["small keys count as work", { liveMib: 6, steps: 8, work: [0, 1024] }, "yy"],
  ["young garbage needs no full collection", { liveMib: 6, survivedMib: 0, steps: 6 }, "yyyyyy"],
  ["a small heap may grow by 4 MiB", { liveMib: 6, steps: 9 }, "yyyyyFyyyyF"],
  ["a larger heap may grow by a third", { liveMib: 29, survivedMib: 5, steps: 5 }, "yyyyFy"],
  ["a large heap is never collected whole", { liveMib: 50, survivedMib: 9, steps: 5 }, "yyyyy"],
])("%s", (_, given, expected) => expect(collections(given)).toBe(expected));
