/** Tests that RowQueue behaves like an array of rows from which the oldest rows are dropped. */
import { expect, test } from "bun:test";
import { seededRandom } from "../../../src/base/random.ts";
import { RowQueue } from "../../../src/store/keys/row-queue.ts";

test("rows keep their positions and contents while the queue grows and shrinks", () => {
  const random = seededRandom(1);
  const queue = new RowQueue(2);
  for (let round = 0; round < 20; round++) {
    for (let count = random.below(3000); count > 0; count--) {
      queue.push([queue.end, 0]);
      queue.set(queue.end - 1, 1, -queue.end);
    }
    const kept = round % 3 === 0 ? 0 : random.below(2000);
    while (queue.end - queue.begin > kept) {
      const { begin } = queue;
      expect([queue.get(begin, 0), queue.get(begin, 1)]).toEqual([begin, -begin - 1]);
      queue.dropBefore(begin + 1);
    }
  }
  expect(() => queue.get(queue.begin - 1, 0)).toThrow();
  expect(() => queue.get(queue.end, 0)).toThrow();
});
