/** Shared helpers for the recipe tests. Each test gets a simulated cluster and two clients. */
import { afterEach, beforeEach, expect, spyOn } from "bun:test";
import { tracingChannel } from "node:diagnostics_channel";
import type { Boat } from "../../../src/index.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import type { SimServer } from "../../../src/simulator/server.ts";
import { type TestCluster, testCluster } from "../../../src/testing.ts";

export type Bench = {
  cluster: TestCluster;
  boat: Boat;
  other: Boat;
  /** Replaces the cluster. `prepare` is called for each server before it starts. */
  restart(options: { nodes?: number; prepare?: (server: SimServer) => void }): Promise<void>;
};

export function useBench(): Bench {
  const bench = {} as Bench;
  bench.restart = async ({ nodes = 1, prepare }) => {
    bench.cluster?.close();
    const { start } = SimCluster.prototype;
    const spy = spyOn(SimCluster.prototype, "start").mockImplementation(function (
      this: SimCluster,
    ) {
      for (const server of this.servers.values()) prepare?.(server);
      start.call(this);
    });
    bench.cluster = await testCluster({ nodes }).finally(() => spy.mockRestore());
    [bench.boat, bench.other] = [await bench.cluster.connect(), await bench.cluster.connect()];
  };
  beforeEach(() => bench.restart({}));
  afterEach(() => bench.cluster.close());
  return bench;
}

export const errorOf = (call: Promise<unknown> | (() => unknown)) =>
  (typeof call === "function" ? Promise.resolve().then(call) : call).then(
    () => expect.unreachable(),
    (error) => error,
  );

export const times = <T>(count: number, make: (at: number) => T): T[] =>
  Array.from({ length: count }, (_, at) => make(at));

/** Returns a promise, `opened`, that the test resolves by calling `open`. */
export function gate(): { opened: Promise<void>; open: () => void } {
  const { promise, resolve } = Promise.withResolvers<void>();
  return { opened: promise, open: resolve };
}

/** Returns the names of the operations that any client sends while `work` runs. */
export async function requestsOf(work: () => Promise<unknown>): Promise<string[]> {
  const names: string[] = [];
  const subscribers = { start: ({ attributes }) => names.push(attributes["db.operation.name"]) };
  const channel = tracingChannel("rusty-boat:call");
  channel.subscribe(subscribers as never);
  await work().finally(() => channel.unsubscribe(subscribers as never));
  return names;
}
