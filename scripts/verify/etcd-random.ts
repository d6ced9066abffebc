/**
 * `bun run verify etcd-random`: finds request sequences to which etcd and rusty-boat respond
 * differently, and shrinks them.
 */
import { choice, integer, parseCommandLine, pattern, toggle } from "../shared/command-line.ts";
import { withEtcd, withRustyBoat } from "../shared/etcd-servers.ts";
import { prepareEtcd } from "../shared/go-programs.ts";
import { buildExecutable } from "../shared/programs.ts";
import { EtcdClient } from "./etcd/client.ts";
import { abridge, describeDifference } from "./etcd/describe-difference.ts";
import { largeKinds, largeRequestGenerator } from "./etcd/large-requests.ts";
import { record, recordedSeed } from "./etcd/recording.ts";
import { EtcdSession, type Step, smallTraffic, type Traffic } from "./etcd/session.ts";

const { flags, usageError } = parseCommandLine({
  name: "verify etcd-random",
  description: `Sends the same random requests to etcd and to rusty-boat, some as JSON and some with gRPC, and compares the
responses field by field. Ids of the cluster, terms and remaining times may differ. After each difference, the
sequence is shortened to the requests that it needs. Needs Go. Exit code 1: a response differs.`,
  flags: {
    seed: integer("seed of the requests", { default: 1 }),
    sizes: choice(["small", "large"], "large: up to etcd's limits, and just beyond", "small"),
    only: pattern(`with large sizes, only these kinds of requests: ${largeKinds.join(" ")}`),
    requests: integer("number of requests (default: 100000 small ones, or 300 large ones)"),
    "no-shortening": toggle("print only the request whose response differs"),
    nodes: integer("nodes of rusty-boat", { default: 3 }),
    against: choice(["rusty-boat", "etcd"], "what etcd is compared with", "rusty-boat"),
    differences: integer("stop after so many differences", { default: 5 }),
    record: toggle(
      "only record the responses of etcd, for tests/long/cluster/etcd-compared.test.ts",
    ),
  },
});

const isLarge = flags.sizes === "large";
const requestCount = flags.requests ?? (isLarge ? 300 : 100_000);
const progressPeriod = isLarge ? 100 : 10_000;
const kinds = largeKinds.filter((kind) => flags.only.test(kind));
if (kinds.length === 0) usageError("--only matches no kind of requests");
if (!isLarge && kinds.length < largeKinds.length) usageError("--only needs --sizes large");
const traffic: Traffic = isLarge
  ? { generator: largeRequestGenerator(kinds), watchPeriod: 10 }
  : smallTraffic;

const print = (text: string): void => {
  process.stdout.write(`${text}\n`);
};

type Difference = { readonly index: number; readonly steps: readonly Step[] };

/**
 * Resets the servers and sends the requests with the given indexes. Returns the first difference
 * between their responses, or null if there is none.
 */
async function firstDifference(
  sessions: readonly EtcdSession[],
  indexes: readonly number[],
  onSteps: (steps: readonly Step[], index: number) => void = () => {},
): Promise<Difference | null> {
  await Promise.all(sessions.map((session) => session.restart()));
  for (const index of indexes) {
    // If a watch on etcd hangs or fails, there is nothing to compare with, so the script aborts.
    const steps = await Promise.all([
      sessions[0]!.step(index),
      sessions[1]!.step(index).catch((error): Step => ({ request: "", response: `${error}` })),
    ]);
    onSteps(steps, index);
    if (steps[0]!.response !== steps[1]!.response) return { index, steps };
  }
  return null;
}

/** Shrinks a sequence by removing requests as long as the remainder still produces a difference. */
async function shorten(
  sessions: readonly EtcdSession[],
  all: readonly number[],
): Promise<readonly number[]> {
  const differs = async (indexes: readonly number[]): Promise<boolean> =>
    (await firstDifference(sessions, indexes)) !== null;
  let needed = all;
  for (let length = 1; length < all.length; length *= 8) {
    if (!(await differs(all.slice(-length)))) continue;
    needed = all.slice(-length);
    break;
  }
  for (let size = needed.length >> 1; size >= 1; size >>= 1) {
    for (let end = needed.length - 1; end > 0; end -= size) {
      const without = [...needed.slice(0, Math.max(0, end - size)), ...needed.slice(end)];
      if (await differs(without)) needed = without;
    }
  }
  return needed;
}

const range = (first: number, last: number): readonly number[] =>
  Array.from({ length: last - first + 1 }, (_, place) => first + place);

/** Narrows a step with several requests down to the first request whose responses differ. */
function firstDifferentExchange(steps: readonly Step[]): readonly Step[] {
  const requests = steps[0]!.request.split("\n");
  if (requests.length === 1) return steps;
  const responses = steps.map(({ response }) => response.split("\n"));
  const at = responses[0]!.findIndex((response, line) => response !== responses[1]![line]);
  return responses.map((lines) => ({ request: requests[at]!, response: lines[at]! }));
}

const printResponses = (steps: readonly Step[]): void =>
  print(describeDifference(steps[0]!.response, steps[1]!.response));

const printRequests = (steps: readonly Step[]): void =>
  print(`  ${abridge(steps[0]!.request.split("\n")).join("\n  ")}`);

async function printSequence(
  sessions: readonly EtcdSession[],
  indexes: readonly number[],
): Promise<void> {
  const difference = await firstDifference(sessions, indexes, printRequests);
  if (difference !== null) printResponses(firstDifferentExchange(difference.steps));
}

/**
 * Compares the servers on the requests generated from `seed`. Returns the number of differences.
 */
async function compare(addresses: readonly string[], seed: number): Promise<number> {
  const clients = addresses.map((address) => new EtcdClient(address));
  const sessions = clients.map((client) => new EtcdSession(client, seed, traffic));
  const last = requestCount;
  const differencesMax = flags.differences;
  let differences = 0;
  for (let first = 1; first <= last && differences < differencesMax;) {
    const difference = await firstDifference(sessions, range(first, last), (_, index) => {
      if (index % progressPeriod === 0) print(`${index} requests`);
    });
    if (difference === null) break;
    differences += 1;
    print(`seed ${seed}: the response to request ${difference.index} differs`);
    const steps = firstDifferentExchange(difference.steps);
    printRequests(steps);
    printResponses(steps);
    if (!flags["no-shortening"]) {
      print("  these requests are enough:");
      await printSequence(sessions, await shorten(sessions, range(first, difference.index)));
    }
    first = difference.index + 1;
  }
  for (const client of clients) client.close();
  return differences;
}

async function recordResponses(address: string): Promise<void> {
  const client = new EtcdClient(address);
  const session = new EtcdSession(client, recordedSeed);
  await session.restart();
  await record(async (request) => (await session.step(request)).response);
  client.close();
}

async function main(): Promise<void> {
  const programs = await prepareEtcd();
  if (programs.kind === "unavailable") return print(`skipped: ${programs.reason}`);
  if (flags.against !== "etcd") await buildExecutable();
  const etcd = withEtcd(programs.folder);
  if (flags.record) return etcd(recordResponses);
  const other = flags.against === "etcd" ? etcd : withRustyBoat(flags.nodes);
  const seed = flags.seed;
  const differences = await etcd((first) => other((second) => compare([first, second], seed)));
  print(`${requestCount} ${flags.sizes} requests of seed ${seed}: ${differences} differences`);
  process.exitCode = differences === 0 ? 0 : 1;
}

await main();
