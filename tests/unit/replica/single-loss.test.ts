/**
 * One datagram is lost, each time another one. The operation must end after a single retry interval. Otherwise a message is
 * not repeated, and only a later timeout hides it.
 */
import { expect, test } from "bun:test";
import { fetchTiming } from "../../../src/replica/repair/server.ts";
import type { SimServer } from "../../../src/simulator/server.ts";
import { putOperation } from "../../../src/store/operations/command.ts";
import { damage, get, put, SteadyCluster } from "../../harness/steady-cluster.ts";
import { idleProblem } from "../../simulator/checkers/liveness.ts";

const steady = new SteadyCluster(2);
const { cluster } = steady;

/** Returns whether the repair has ended. */
function startRepair(server: SimServer): () => boolean {
  server.start();
  expect(server.repairer).not.toBeNull();
  return () => server.replica !== null;
}

/**
 * `prepare` returns what begins the operation, which returns whether it has ended. `first`: number of the first datagram that
 * is lost; by default the first one.
 */
const scenarios: readonly {
  readonly what: string;
  readonly prepare: () => () => () => boolean;
  readonly first?: number;
}[] = [
  { what: "a write", prepare: () => () => steady.request(put(10)) },
  { what: "a write in several datagrams", prepare: () => () => steady.request(put(5000)) },
  { what: "a read in several datagrams", prepare: () => () => steady.request(get) },
  {
    what: "a read at any server",
    prepare: () => () => steady.request(get, { consistency: "anywhere" }),
  },
  {
    what: "a leadership transfer",
    prepare: () => () => {
      const { leader } = steady;
      leader.push({ kind: "transfer-leadership", target: null });
      return () => cluster.leaders().some((one) => one !== leader);
    },
  },
  {
    what: "the return of a follower that lacks entries",
    prepare: () => {
      const { follower } = steady;
      follower.kill();
      steady.write(2);
      return () => {
        follower.start();
        return () => steady.hasCaughtUp(follower);
      };
    },
  },
  {
    what: "the transfer of a snapshot",
    prepare: () => {
      const { follower } = steady;
      steady.cutOff(follower);
      steady.write(20, 500);
      steady.heal();
      steady.until(() => follower.replica?.snapshots.inProgress.receiving !== null);
      return () => {
        // The leader takes the next snapshot before this one has arrived.
        for (let count = 0; count < 20; count++) steady.request(put(10));
        return () => steady.hasCaughtUp(follower);
      };
    },
  },
  {
    what: "a repair with entries",
    prepare: () => {
      const { follower } = steady;
      steady.until(steady.request(putOperation("damaged", new Uint8Array(10))));
      steady.write(1);
      follower.kill();
      damage(follower, "damaged");
      return () => startRepair(follower);
    },
  },
  {
    what: "a repair with a snapshot",
    first: 16,
    prepare: () => {
      const { follower } = steady;
      steady.until(steady.request(putOperation("damaged", new Uint8Array(10))));
      steady.write(1);
      follower.kill();
      damage(follower, "damaged");
      steady.write(30, 500);
      return () => startRepair(follower);
    },
  },
];

/** Loses the datagram with this number, counted from now on. */
function lose(number: number): void {
  let count = 0;
  cluster.network.rules.add(() => ++count === number);
}

const losses = 8;
/** The longest interval at which a client or a server repeats a message for the first time. */
const retryMsMax = 250;

test.each([...scenarios])(
  "$what ends after a retry if one datagram is lost",
  ({ prepare, first = 1 }) => {
    steady.until(steady.request(put(10)));
    const times: number[] = [];
    // The first time, no datagram is lost.
    for (let count = 0; count <= losses; count++) {
      const start = prepare();
      if (count > 0) lose(first + count - 1);
      times.push(steady.costOf(start).ms);
      cluster.network.rules.clear();
      cluster.clock.advance(1000);
    }
    const [lossless = 0] = times;
    expect(lossless).toBeLessThan(retryMsMax);
    expect(Math.max(...times) - lossless, times.join(" ")).toBeLessThan(retryMsMax);
    cluster.clock.advance(fetchTiming.keepAfterRequestMs);
    for (const server of steady.members) expect(idleProblem(server, 0)).toBeNull();
  },
);
