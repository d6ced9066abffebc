/**
 * Runs each operation several times and drops a different datagram each time. The operation must
 * complete within one retry interval. If it takes longer, some message is not being retried, and a
 * longer timeout is hiding the bug.
 */
import { expect, test } from "bun:test";
import { putOperation } from "../../../src/operations/command.ts";
import { fetchTiming } from "../../../src/replica/repair/server.ts";
import type { SimServer } from "../../../src/simulator/server.ts";
import { damage, get, put, SteadyCluster } from "../../support/harness/steady-cluster.ts";
import { sampled, sweep } from "../../support/harness/sweep.ts";
import { idleProblem } from "../../support/simulator/checkers/liveness.ts";

const steady = new SteadyCluster(2);
const { cluster } = steady;
// The client's first round trip includes the handshake, and inflates its first retry timeouts.
steady.write(3);

/**
 * Starts a server that needs a repair. Returns a function that reports whether the repair has
 * finished.
 */
function startRepair(server: SimServer): () => boolean {
  server.start();
  expect(server.repairer).not.toBeNull();
  return () => server.replica !== null;
}

/**
 * The operations to test. `prepare` returns a function that starts the operation, which in turn
 * returns a function that reports whether it has completed. `first` is the number of the first
 * datagram to drop, and defaults to 1.
 */
const scenarios: readonly {
  readonly what: string;
  readonly prepare: () => () => () => boolean;
  readonly first?: number;
}[] = [
  { what: "a write", prepare: () => () => steady.request(put(10)) },
  { what: "a write that spans several datagrams", prepare: () => () => steady.request(put(5000)) },
  { what: "a read that spans several datagrams", prepare: () => () => steady.request(get) },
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
    what: "catching up a follower that is missing entries",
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
    what: "a snapshot transfer",
    prepare: () => {
      const { follower } = steady;
      steady.cutOff(follower);
      steady.write(20, 500);
      steady.heal();
      steady.until(() => follower.replica?.snapshots.inProgress.receiving !== null);
      return () => {
        // These writes make the leader take another snapshot before the current transfer has
        // finished.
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

/** Drops the nth datagram that is sent from now on, where n is `number`. */
function lose(number: number): void {
  let count = 0;
  cluster.network.rules.add(() => ++count === number);
}

const losses = sweep({ sample: 3, whole: 8 });
/** The longest that a client or server waits before it first retries a message. */
const retryMsMax = 250;

test.each(sampled([...scenarios], 5))(
  "$what completes within one retry interval if a datagram is lost",
  ({ prepare, first = 1 }) => {
    steady.until(steady.request(put(10)));
    const times: number[] = [];
    // The first run drops nothing and serves as the baseline.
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
