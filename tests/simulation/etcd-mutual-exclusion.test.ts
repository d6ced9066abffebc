/**
 * Checks that etcd's Lock and Election services never have two holders. Callers cancel their calls
 * and retry them with the same lease at any gateway, while nodes stall and gateways lag.
 */
import { expect, onTestFinished, test } from "bun:test";
import { encodeUtf8 } from "../../src/base/bytes.ts";
import { seededRandom } from "../../src/base/random.ts";
import { Client } from "../../src/connection/client.ts";
import { grantLease, revokeLease } from "../../src/gateway/etcd/leases/leases.ts";
import { Call, methodsByJsonPath } from "../../src/gateway/etcd/services.ts";
import { EtcdStore } from "../../src/gateway/etcd/store.ts";
import { ChangeFeed } from "../../src/gateway/etcd/watches/change-feed.ts";
import { sweep } from "../support/harness/sweep.ts";
import { simulatedEtcd } from "../unit/gateway/simulated-etcd.ts";

const seeds = Array.from({ length: sweep({ sample: 1, whole: 6 }) }, (_, at) => at + 1);
const [callerCount, roundCount, attemptsMax] = [3, 6, 500];

test.each(seeds)(
  "a lock has one holder despite stalls and retries (seed %d) [slow]",
  async (seed) => {
    const { cluster, store, target, boat } = await simulatedEtcd(3, undefined, seed);
    const random = seededRandom(seed);
    const pick = (choices) => choices[random.below(choices.length)];
    const violations: string[] = [];
    const holders = new Set<number>();
    let lastToken = 0;
    let canceledCount = 0;

    async function startGateway() {
      const client = await Client.open(target);
      const services = {
        store: new EtcdStore(client, target.cluster),
        feed: new ChangeFeed(client),
      };
      const request = services.store.request.bind(services.store);
      services.store.request = (...sent) =>
        cluster.advance(pick([1, 1, 1, 20, 200])).then(() => request(...sent));
      onTestFinished(() => services.feed.close());
      return services;
    }
    const gateways = [await startGateway(), await startGateway()];

    /** Resolves with the lock's key, or with null if the caller has given up. */
    function attempt(lease: number): Promise<string | null> {
      const { promise, resolve } = Promise.withResolvers<string | null>();
      const call = new Call({ url: "", requiresLeader: false });
      let isWaiting = true;
      methodsByJsonPath
        .get(pick(["/v3/lock/lock", "/v3/election/campaign"]))
        .open(pick(gateways), call, {
          send: async ({ key, leader }) => resolve(key ?? leader.key),
          end: (error) => {
            if (error !== null && isWaiting) violations.push(`lease ${lease}: ${error.message}`);
          },
        })
        .receive({ name: "job", lease, value: encodeUtf8(pick(["a", "b"])) });
      void cluster.advance(pick([5, 30, 100, 600])).then(async () => {
        isWaiting = false;
        resolve(null);
        // The gateway can learn of the cancellation after the retry has begun.
        await cluster.advance(pick([1, 1, 100]));
        call.cancel();
      });
      return promise;
    }

    async function holdOnce(): Promise<void> {
      const { ID: lease } = await grantLease(store, { TTL: 3600, ID: 0 });
      let key = await attempt(lease);
      for (let attempts = 1; key === null; attempts++) {
        expect(attempts).toBeLessThan(attemptsMax);
        canceledCount += 1;
        key = await attempt(lease);
      }
      if (holders.add(lease).size > 1) violations.push(`leases ${[...holders]} hold the lock`);
      await cluster.advance(pick([10, 300]));
      const [held] = (await store.list({ prefix: "", from: key, to: `${key}\0` })).items;
      if (held === undefined) violations.push(`lease ${lease} has lost its key`);
      else if (held.created <= lastToken)
        violations.push(`lease ${lease} has an old fencing token`);
      lastToken = held?.created ?? lastToken;
      holders.delete(lease);
      await revokeLease(store, lease);
    }

    let isRunning = true;
    const callers = Promise.all(
      Array.from({ length: callerCount }, async () => {
        for (let round = 0; round < roundCount; round++) await holdOnce();
      }),
    ).finally(() => {
      isRunning = false;
    });
    while (isRunning) {
      const stalled = pick([[1], [2], [3], [1, 2], [2, 3]]);
      for (const node of stalled) cluster.pause(node);
      await cluster.advance(pick([100, 1000]));
      for (const node of stalled) cluster.resume(node);
      await cluster.advance(1500);
    }
    await callers;
    expect(violations).toEqual([]);
    expect(canceledCount).toBeGreaterThan(callerCount * roundCount);
    expect(await boat.count()).toBe(0);
  },
);
