/** Compares the leader's write queue with a model that keeps a sorted list for each client. */
import { expect, test } from "bun:test";
import { seededRandom } from "../../../../src/base/random.ts";
import { WriteQueue } from "../../../../src/replica/admission/write-queue.ts";

test.each([1, 2, 3])(
  "large writes leave in their session's order, and a retry joins only a write that is still queued (seed %d)",
  (seed) => {
    const random = seededRandom(seed);
    const queue = new WriteQueue();
    const models = [0, 1, 2].map(() => ({ capacity: 2 + random.below(5), queued: [] }));
    const describe = ({ sequence, origin }) => ({ sequence, attempt: origin.attempt });
    let exchanges = 0;

    function receive(session: number, sequence: number, attempt: number): void {
      const { capacity, queued } = models[session];
      const id = { session, sequence };
      const write = {
        ...id,
        client: `client ${session}`,
        origin: { attempt, from: { holder: "key" } },
        isUnchecked: true,
        workUs: 1000 + random.below(10 ** random.below(6)),
      };
      const earlier = queued.find((one) => one.sequence === sequence);
      expect(queue.attachRetry(write, id)).toBe(earlier !== undefined);
      if (earlier !== undefined) {
        earlier.attempt = attempt;
        return;
      }
      const isOverdue = queued.some((one) => one.sequence > sequence);
      expect(queue.isOverdue(write, id)).toBe(isOverdue);
      const isFull = queued.length === capacity;
      if (isFull && !isOverdue) return;
      queued.push({ sequence, attempt });
      queued.sort((a, b) => a.sequence - b.sequence);
      if (isFull) {
        exchanges += 1;
        expect(describe(queue.exchange(write, id))).toEqual(queued.pop());
      } else queue.add(write, id, attempt);
    }

    function propose(count: number): void {
      for (let left = count; left > 0 && !queue.isEmpty; left--) {
        const write = queue.removeNext(queue.next.workUs);
        expect(describe(write)).toEqual(models[write.session].queued.shift());
      }
      queue.endTurn();
    }

    for (let step = 0; step < 500; step++)
      if (random.below(8) === 0) propose(random.below(6));
      else receive(random.below(models.length), Math.floor(step / 20) + random.below(12), step);
    propose(Infinity);
    expect(models.flatMap(({ queued }) => queued)).toEqual([]);
    expect(exchanges).toBeGreaterThan(10);
  },
);
