/** Tests when a node that is stopping has waited long enough for its backlog. */
import { expect, test } from "bun:test";
import { startDrain } from "../../../src/replica/failover/drain.ts";

test.each([
  ["continues while writes are queued", {}, false],
  ["continues while committed writes are being applied", { isEmpty: true, applied: 13 }, false],
  ["ends with the backlog", { isEmpty: true }, true],
  ["does not include later writes", { applied: 15 }, true],
  ["ends if the disk hangs", { isStalled: true }, true],
  ["is skipped in a cluster", { voters: [1, 2] }, true],
])("the wait %s", (_, changes, isDone) => {
  const { voters = [1], applied = 14, isEmpty = false, isStalled = false } = changes;
  const applier = { applied: 10 };
  const isDrained = startDrain({
    state: { commitIndex: 14, membership: { current: { voters, outgoing: [], learners: [] } } },
    applier,
    persister: { isStalled: () => isStalled },
    clientService: { admission: { writeCount: 5, writes: { isEmpty } } },
  });
  applier.applied = applied;
  expect(isDrained()).toBe(isDone);
});
