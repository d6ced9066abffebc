/** Tests the simulator's clocks, network faults, partitions and fault plans. */
import { describe, expect, test } from "bun:test";
import { millis } from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { LocalClock, SimClock } from "../../../src/simulator/clock.ts";
import {
  createPartition,
  FaultyDelivery,
  type NetworkFaultRates,
  partitionKinds,
} from "../../support/simulator/faults/network-faults.ts";
import { activeFaultKinds, drawPlan, faultKinds } from "../../support/simulator/plan.ts";

const noNetworkFaults: NetworkFaultRates = {
  lossMax: 0,
  duplicate: 0,
  staleCopy: 0,
  delayMsMean: 0,
  longDelay: 0,
  clog: 0,
  clogMsMean: 0,
  fragmentLoss: 0,
  corrupt: 0,
};

describe("a local clock", () => {
  test("shows the simulation time by default", () => {
    const world = new SimClock();
    const own = new LocalClock(world);
    world.advance(123.25);
    expect(own.now()).toBe(world.now());
  });

  test("never goes backward, even when its rate changes or it jumps", () => {
    const world = new SimClock();
    const own = new LocalClock(world);
    const random = seededRandom(1);
    let before = own.now();
    for (let time = 0; time < 200; time++) {
      if (random.below(3) === 0) own.setRate(0.5 + random.below(100) / 66);
      if (random.below(5) === 0) own.jump(random.below(1000));
      world.advance(random.below(50));
      expect(own.now()).toBeGreaterThanOrEqual(before);
      before = own.now();
    }
  });

  test("fires an alarm at the scheduled local time, and never earlier", () => {
    const random = seededRandom(2);
    for (let time = 0; time < 300; time++) {
      const world = new SimClock();
      const own = new LocalClock(world);
      world.advance(random.below(1000));
      own.setRate(0.5 + random.below(1000) / 666);
      own.jump(random.below(1000) / 7);
      const moment = millis(own.now() + random.below(100_000) / 13);
      let woken = Number.NaN;
      own.scheduleAt(moment, () => {
        woken = own.now();
      });
      world.advance(20_000);
      expect(woken).toBeGreaterThanOrEqual(moment);
      expect(woken).toBeLessThan(moment + 0.01);
    }
  });
});

describe("network faults", () => {
  const sent = { from: "a:1", to: "b:1", bytes: new Uint8Array(3000) };

  test("without faults, every datagram arrives after one millisecond", () => {
    const delivery = new FaultyDelivery(noNetworkFaults, seededRandom(1));
    for (let time = 0; time < 100; time++) {
      const arrivals = delivery.planDeliveries(sent, millis(time));
      expect(arrivals).toEqual([{ delayMs: 1, bytes: sent.bytes, isDuplicate: false }]);
    }
  });

  test("each link has its own loss rate", () => {
    const delivery = new FaultyDelivery({ ...noNetworkFaults, lossMax: 0.8 }, seededRandom(1));
    const lost = (to: string): number => {
      let count = 0;
      for (let time = 0; time < 1000; time++) {
        if (delivery.planDeliveries({ ...sent, to }, millis(time)).length === 0) count += 1;
      }
      return count;
    };
    const counts = ["b:1", "b:2", "b:3", "b:4"].map(lost);
    for (const count of counts) expect(count).toBeLessThan(900);
    expect(Math.max(...counts) - Math.min(...counts)).toBeGreaterThan(100);
  });

  test("datagrams with many fragments are lost more often", () => {
    const delivery = new FaultyDelivery({ ...noNetworkFaults, fragmentLoss: 0.1 }, seededRandom(1));
    const arrived = (bytes: Uint8Array): number => {
      let count = 0;
      for (let at = 0; at < 500; at++)
        count += delivery.planDeliveries({ ...sent, bytes }, millis(0)).length;
      return count;
    };
    expect(arrived(new Uint8Array(100))).toBeGreaterThan(arrived(new Uint8Array(30_000)) + 200);
  });

  test("a clogged link holds back datagrams for a while, and then delivers them all", () => {
    const plan = { ...noNetworkFaults, clog: 1, clogMsMean: 1000 };
    const delivery = new FaultyDelivery(plan, seededRandom(4));
    const [first] = delivery.planDeliveries(sent, millis(0));
    delivery.rates = noNetworkFaults;
    const [second] = delivery.planDeliveries(sent, millis(10));
    expect(first?.delayMs).toBeGreaterThan(10);
    expect(second?.delayMs).toBe((first?.delayMs ?? 0) - 10);
  });

  test("a link loses nothing if both ends are reliable, or if one end is fully reliable", () => {
    const delivery = new FaultyDelivery({ ...noNetworkFaults, lossMax: 1 }, seededRandom(1));
    const arrived = () =>
      Array.from({ length: 100 }, () => delivery.planDeliveries(sent, millis(0))).flat().length;
    expect(arrived()).toBeLessThan(100);
    delivery.reliableEnds = new Set(["a:1"]);
    expect(arrived()).toBeLessThan(100);
    delivery.reliableEnds = new Set(["a:1", "b:1"]);
    expect(arrived()).toBe(100);
    delivery.reliableEnds = new Set();
    delivery.fullyReliableEnds = new Set(["b:1"]);
    expect(delivery.planDeliveries(sent, millis(0))).toHaveLength(1);
  });
});

describe("a partition", () => {
  const all = ["1", "2", "3", "4", "5"];

  test.each([...partitionKinds])(
    "blocks links between servers in both directions, but never blocks clients: %s",
    (shape) => {
      for (let seed = 1; seed <= 30; seed++) {
        const rule = createPartition(shape, { all, leaders: ["2"] }, seededRandom(seed));
        const stops = (from: string, to: string): boolean => rule?.({ from, to }, null) ?? false;
        const pairs = all.flatMap((a) => all.map((b) => [a, b] as const));
        expect(pairs.some(([a, b]) => stops(a, b))).toBe(true);
        for (const [a, b] of pairs) expect(stops(a, b)).toBe(stops(b, a));
        for (const one of all) expect(stops(one, "client")).toBe(false);
      }
    },
  );

  test("connects one server to all others in a bridge, and each server to a majority in a ring", () => {
    const reachableFrom = (shape: "bridge" | "ring"): readonly number[] => {
      const rule = createPartition(shape, { all, leaders: [] }, seededRandom(1));
      return all.map((to) => all.filter((from) => !rule?.({ from, to }, null)).length);
    };
    expect(Math.max(...reachableFrom("bridge"))).toBe(5);
    expect(reachableFrom("ring")).toEqual([3, 3, 3, 3, 3]);
  });
});

describe("a fault plan", () => {
  test("depends only on the seed, and leaving out one kind of fault does not change the others", () => {
    for (let seed = 1; seed <= 50; seed++) {
      const plan = drawPlan(seed);
      expect(drawPlan(seed)).toEqual(plan);
      for (const kind of activeFaultKinds(plan)) {
        const smaller = drawPlan(seed, { without: new Set([kind]) });
        expect(activeFaultKinds(smaller)).toEqual(
          activeFaultKinds(plan).filter((other) => other !== kind),
        );
        expect(smaller.mix).toEqual(plan.mix);
      }
    }
  });

  test("includes each kind of fault for some seeds, but not for all seeds", () => {
    const plans = Array.from({ length: 200 }, (_, at) => activeFaultKinds(drawPlan(at + 1)));
    for (const kind of faultKinds) {
      const count = plans.filter((kinds) => kinds.includes(kind)).length;
      expect(count, kind).toBeGreaterThan(5);
      expect(count, kind).toBeLessThan(195);
    }
  });
});
