/** Tests the data structures with which a replica shares its time and memory. */
import { describe, expect, test } from "bun:test";
import { seededRandom } from "../../../../src/base/random.ts";
import { FairQueue } from "../../../../src/replica/admission/fair-queue.ts";
import { requestLimits, workLimits } from "../../../../src/replica/admission/limits.ts";
import { RequestMemory } from "../../../../src/replica/admission/request-memory.ts";
import { TurnBudget } from "../../../../src/replica/admission/turn-budget.ts";

describe("the fair queue", () => {
  function createQueue() {
    const queue = new FairQueue();
    let number = 0;
    const add = (flow, workUs, count = 1, now = 0) => {
      for (let at = 0; at < count; at++) queue.add(flow, { flow, workUs, number: number++ }, now);
    };
    const take = () => {
      const item = queue.next;
      queue.removeNext(item.workUs);
      queue.endTurn();
      return item;
    };
    const flows = (count) => Array.from({ length: count }, () => take().flow).join("");
    return { queue, add, take, flows };
  }

  test("keeps each flow's order, and gives the flows equal work", () => {
    const random = seededRandom(1);
    const { add, take } = createQueue();
    const sizes = [20, 100, 300];
    for (const [flow, size] of sizes.entries())
      for (let at = 0; at < 500; at++) add(flow, 1 + random.below(size));
    const served = [0, 0, 0];
    const last = [-1, -1, -1];
    for (let at = 0; at < 500; at++) {
      const { flow, workUs, number } = take();
      expect(number).toBeGreaterThan(last[flow]);
      last[flow] = number;
      served[flow] += workUs;
      expect(Math.max(...served) - Math.min(...served)).toBeLessThanOrEqual(300);
    }
  });

  test("lets a small item pass the large items of forty flows at any point of a round", () => {
    const { add, take } = createQueue();
    for (let flow = 0; flow < 40; flow++) add(flow, 50_000, 2);
    for (let at = 0; at < 79; at++) {
      take();
      add("small", 10);
      expect(take().flow).toBe("small");
    }
  });

  test("does not starve a large item with a stream of new flows", () => {
    const { add, take } = createQueue();
    add("large", 1000);
    let passed = 0;
    do add(passed, 100);
    while (take().flow !== "large" && ++passed < 1000);
    expect(passed).toBeWithin(9, 200);
  });

  test("gives no credit to a flow that comes late", () => {
    const { add, flows } = createQueue();
    add("a", 100, 200);
    for (let at = 0; at < 100; at++) {
      add("s", 1);
      flows(2);
    }
    add("b", 100, 10);
    expect(flows(6)).toMatch(/^(ab|ba){3}$/);
  });

  test("remembers what a flow has used while that flow is empty", () => {
    const { queue, add, flows } = createQueue();
    add("b", 1);
    add("a", 100, 10);
    queue.removeNext(350);
    queue.endTurn();
    add("b", 1);
    expect(flows(4)).toBe("aaab");
  });

  test("knows which flows have waited without a break", () => {
    const { queue, add, flows } = createQueue();
    add("a", 1, 1, 10);
    add("b", 100, 2, 10);
    flows(2);
    add("a", 1, 1, 20);
    expect(queue.waitingSince(10).map(({ flow }) => flow)).toEqual(["b"]);
    expect(queue.waitingSince(9)).toEqual([]);
  });
});

describe("the memory for requests", () => {
  function fill(memory, client, bytes, isPreferred = false) {
    let count = 0;
    for (; memory.hasSpace(client, bytes, isPreferred); count++) memory.add(client, bytes);
    return count;
  }

  test("is all for one client, and becomes free again", () => {
    const memory = new RequestMemory({ count: 1000, bytes: requestLimits.writeBytesMax });
    expect(fill(memory, "a", 1 << 20)).toBe(64);
    expect(memory.hasSpace("a", 1)).toBe(false);
    for (let at = 0; at < 63; at++) memory.remove("a", 1 << 20);
    expect([memory.count, fill(memory, "b", 1 << 20)]).toEqual([1, 63]);
    memory.add("a", 1);
    memory.remove("a", 1 << 20);
    memory.add("b", 1 << 20);
    expect(memory.hasSpace("a", 1)).toBe(true);
  });

  test.each([1, 1000, 100_000])(
    "keeps space for a small client beside forty that send %d bytes",
    (bytes) => {
      const memory = new RequestMemory({ count: 16_384, bytes: 8 << 20 });
      let count = 0;
      for (let client = 0; client < 40; client++) count += fill(memory, client, bytes);
      expect(count).toBeLessThan(1.25 * 16_384);
      expect(count * bytes).toBeLessThan(12 << 20);
      expect(fill(memory, "small", 100)).toBeGreaterThan(20);
    },
  );

  test("admits one large request of another client while a burst fills it", () => {
    const memory = new RequestMemory({ count: 1000, bytes: 4 << 20 });
    const counts = ["a", "b", "c", "d"].map((client) => fill(memory, client, 1 << 20));
    expect(counts).toEqual([4, 1, 1, 0]);
  });

  test("has twice the bytes for a client's own renewals", () => {
    const memory = new RequestMemory({ count: 1000, bytes: 1000 });
    expect([fill(memory, "a", 100), fill(memory, "a", 100, true)]).toEqual([10, 10]);
  });
});

test("a task that exceeds a turn's budget waits for exactly one turn, and then ends the turn", () => {
  const budget = new TurnBudget();
  for (let task = 0; task < 2; task++) {
    budget.beginTurn();
    budget.spend(1);
    expect([budget.admit(workLimits.turnUs - 1), budget.admit(workLimits.turnUs)]).toEqual([
      true,
      false,
    ]);
    budget.beginTurn();
    expect(budget.admit(10 * workLimits.turnUs)).toBe(true);
    budget.spend(workLimits.turnUs);
    expect(budget.admit(0)).toBe(false);
  }
});
