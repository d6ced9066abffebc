/**
 * Measures puts and gets of 1 MiB values, using the CLI of the executable under test as the client.
 */
import { randomBytes } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { type Load, temporaryFolder, usualLoad } from "../../shared/cluster.ts";
import type { Conditions, LinkedNetwork } from "../../shared/hosts.ts";
import { say } from "../../shared/programs.ts";
import { type Row, row } from "../footprint/row.ts";
import { median } from "../statistics.ts";
import { etcdPeer, type Figures, figuresOf, type Generator } from "../systems.ts";
import { counted, number } from "../table.ts";
import { bytesSent, type Group, type Testbed, waitUntilQuiet } from "./testbed.ts";

type Case = {
  readonly name: string;
  readonly run: (testbed: Testbed, name: string) => Promise<readonly Row[]>;
};

const valueBytes = 1 << 20;
const largePuts: Load = { ...usualLoad, clients: 1, valueBytes, keys: 1 };
const smallPuts: Load = { ...usualLoad, clients: 1 };
/**
 * Number of puts on one connection. It is large enough that the slow first put is not the median.
 */
const laterPuts = 5;
/** A generous timeout, so that a slow put is measured instead of failing. */
const timeoutMs = 30_000;
const narrowPath: Conditions = { roundTripMs: 2, packetBytesMax: 1280 };

export const largeValueGroup = ({ turns }: { readonly turns: number }): Group<Case> => ({
  cases: [
    { name: "put of 1 MiB, 20 ms", run: (testbed, name) => comparePuts(testbed, name, turns) },
    { name: "get of 1 MiB, 200 ms", run: getFromAfar },
    { name: "path that starts to drop packets above 1,280 bytes", run: shrinkPath },
  ],
  prepare: async (testbed) => (one) => one.run(testbed, one.name),
});

/** Tests a path that drops large packets from the start, so the nodes never see a larger MTU. */
export const narrowPathGroup: Group<Case> = {
  cases: [{ name: "path that drops packets above 1,280 bytes", run: putAndGet }],
  initialConditions: narrowPath,
  prepare: async (testbed) => (one) => one.run(testbed, one.name),
};

type Puts = {
  readonly firstMs: number;
  readonly laterMs: number;
  /** Bytes on the wire per byte of the values. */
  readonly copies: number;
  /**
   * The extra latency of the slowest small write that another client made during the large puts.
   */
  readonly delayMs: number;
  readonly errors: number;
};

async function measurePuts(
  network: LinkedNetwork,
  generator: Generator,
  turns: number,
): Promise<Puts> {
  const usual = await figuresOf(generator(smallPuts, { seconds: 1, warmupMs: 300 }));
  const other = generator(smallPuts, { seconds: 3600, warmupMs: 300, timeoutMs });
  const runs: Figures[] = [];
  let sent = 0;
  try {
    // Give the other client time to connect and warm up.
    await Bun.sleep(1500);
    const before = await bytesSent(network);
    for (const ops of [...Array<number>(turns).fill(1), laterPuts])
      runs.push(await figuresOf(generator(largePuts, { ops, timeoutMs })));
    // Wait so that the count includes retransmissions and traffic to the second follower.
    await waitUntilQuiet(network);
    sent = (await bytesSent(network)) - before;
  } finally {
    other.kill("SIGINT");
  }
  const small = await figuresOf(other);
  const times = runs.map(({ p50Ms }) => p50Ms ?? Number.POSITIVE_INFINITY);
  return {
    firstMs: median(times.slice(0, -1)),
    laterMs: times.at(-1)!,
    copies: sent / ((turns + laterPuts) * valueBytes),
    delayMs: (small.maxMs ?? Number.NaN) - (usual.p50Ms ?? Number.NaN),
    errors: [small, ...runs].reduce((sum, { errors }) => sum + errors, 0),
  };
}

/**
 * Compares large puts with etcd. The etcd client connects directly to the leader, its best case.
 */
async function comparePuts(
  { network, cluster }: Testbed,
  name: string,
  turns: number,
): Promise<readonly Row[]> {
  const roundTripMs = 20;
  const peer = await etcdPeer({ isLeaderOnly: true });
  say("warming up the JIT compilers");
  await figuresOf(cluster.generator(largePuts, { seconds: 2, timeoutMs }));
  await waitUntilQuiet(network);
  await network.setConditions({ roundTripMs });
  const own = await measurePuts(network, cluster.generator, turns);
  const etcd =
    peer.kind === "available" ? await measurePuts(network, peer.start(network), turns) : null;
  const both = (format: (puts: Puts) => string): string =>
    etcd === null ? format(own) : `${format(own)}; etcd ${format(etcd)}`;
  const time = (what: string, figure: "firstMs" | "laterMs"): Row =>
    row(
      `${name}: ${what}`,
      both((puts) => `${number(puts[figure])} ms`),
    );
  const copies = both((puts) => `${puts.copies.toFixed(2)} × the value`);
  const delays = both(({ delayMs }) => `${(delayMs / roundTripMs).toFixed(1)} round trips`);
  const errors = both((puts) => counted(puts.errors, "request"));
  return [
    ...(peer.kind === "available" ? [] : [row(`${name}: etcd`, `left out: ${peer.reason}`)]),
    time("first of a connection", "firstMs"),
    time("later ones", "laterMs"),
    row(`${name}: on the wire`, copies),
    row(`${name}: longest delay of small writes`, delays),
    row(`${name}: failures`, errors),
  ];
}

/**
 * Writes a large value and returns it. The value is hex, because command output is read as text.
 */
async function putLarge({ cluster }: Testbed, ...flags: readonly string[]): Promise<string> {
  const value = randomBytes(valueBytes / 2).toString("hex");
  const file = join(temporaryFolder(), "value");
  writeFileSync(file, value);
  await cluster.run("client", "put", "large", "--file", file, ...flags);
  return value;
}

async function getLarge({ cluster }: Testbed, expected: string): Promise<void> {
  if ((await cluster.run("client", "get", "large")).trimEnd() !== expected)
    throw new Error("the value differs from the one that was written");
}

/** Times `work` and returns a result row. The time includes process startup. */
async function timed(what: string, work: () => Promise<void>): Promise<readonly Row[]> {
  const start = performance.now();
  const failure = await work().then(() => null, String);
  const ms = `${number(performance.now() - start)} ms`;
  if (failure !== null) say(failure);
  const measured = failure === null ? `works, in ${ms}` : `fails after ${ms}`;
  return [row(what, measured)];
}

async function getFromAfar(testbed: Testbed, name: string): Promise<readonly Row[]> {
  const value = await putLarge(testbed, "--timeout", `${timeoutMs}ms`);
  await waitUntilQuiet(testbed.network);
  await testbed.network.setConditions({ roundTripMs: 200 });
  return timed(name, () => getLarge(testbed, value));
}

function putAndGet(testbed: Testbed, name: string): Promise<readonly Row[]> {
  return timed(`${name}: put and get of 1 MiB`, async () =>
    getLarge(testbed, await putLarge(testbed)),
  );
}

/** Lets the nodes discover the MTU of 1500, then shrinks the path and tests a put and a get. */
async function shrinkPath(testbed: Testbed, name: string): Promise<readonly Row[]> {
  await putLarge(testbed, "--timeout", `${timeoutMs}ms`);
  await waitUntilQuiet(testbed.network);
  await testbed.network.setConditions(narrowPath);
  return putAndGet(testbed, name);
}
