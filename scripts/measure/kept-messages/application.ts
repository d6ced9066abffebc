/** The application of `measure kept-messages`. */
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import type { Load, System } from "./plan.ts";
import { openStreams, type Streams } from "./streams.ts";

const { target, pids, valueBytes }: System = JSON.parse(process.argv[2]!);
const streams = await openStreams(target);
const text = "x".repeat(valueBytes);

const durationMs = 3000;
/** Messages expire during a run, so that their deletion counts too. */
const briefMs = 1000;
const burstKeepMs = 20_000;
const longMs = 3_600_000;

let channelCount = 0;
const newChannel = (): string => `stream/${channelCount++}`;
const times = <T>(count: number, make: (at: number) => T): T[] =>
  Array.from({ length: count }, (_, at) => make(at));

/** Returns the CPU time of the application and the servers. /proc counts in ticks of 10 ms. */
function cpuUs(): number {
  const { user, system } = process.cpuUsage();
  const ticks = pids.flatMap((pid) =>
    readFileSync(`/proc/${pid}/stat`, "utf8").split(") ")[1]!.split(" ").slice(11, 13),
  );
  return ticks.reduce((sum, count) => sum + 10_000 * Number(count), user + system);
}

let clients: Promise<Streams[]> | undefined;

/** Each of 64 publishers has a channel, and awaits each message. */
async function publish({ isKept, ...load }: Extract<Load, { kind: "publish" }>): Promise<number> {
  if (load.clients > 1) clients ??= Promise.all(times(load.clients, () => openStreams(target)));
  const publishers = load.clients > 1 ? await clients! : times(64, () => streams);
  const [startUs, end] = [cpuUs(), performance.now() + durationMs];
  let count = 0;
  const keepPublishing = async (publisher: Streams): Promise<void> => {
    for (const channel = newChannel(); performance.now() < end; count++)
      await publisher.publish(channel, text, isKept ? briefMs : undefined);
  };
  await Promise.all(publishers.map(keepPublishing));
  await sleep(briefMs + 200);
  return (cpuUs() - startUs) / count;
}

/** Subscribes, and closes the subscription once it has received `count` messages. */
async function receive(channel: string, count: number): Promise<{ done: Promise<void> }> {
  const { promise, resolve } = Promise.withResolvers<void>();
  let received = 0;
  const stop = await streams.subscribe(channel, () => ++received === count && resolve());
  return { done: promise.then(stop) };
}

async function burst(count: number): Promise<number> {
  const channel = newChannel();
  const { done } = await receive(channel, count);
  const start = performance.now();
  await Promise.all([done, ...times(count, () => streams.publish(channel, text, burstKeepMs))]);
  return (1000 * count) / (performance.now() - start);
}

type Filled = { readonly channel: string; readonly lastId: string | undefined };
const filledChannels = new Map<string, Filled>();

/** Returns a channel with `count` messages. Messages that differ in `keepMs` are not joined. */
async function fill(count: number, wasBurst: boolean): Promise<Filled> {
  const name = `${count} ${wasBurst}`;
  let filled = filledChannels.get(name);
  if (filled !== undefined) return filled;
  filled = { channel: newChannel(), lastId: undefined };
  const { channel } = filled;
  for (let left = count; left > 0; left -= 1000) {
    const publishAt = (at: number) => streams.publish(channel, text, longMs + (wasBurst ? 0 : at));
    const ids = await Promise.all(times(Math.min(left, 1000), publishAt));
    filled = { channel, lastId: ids.at(-1) };
  }
  filledChannels.set(name, filled);
  return filled;
}

async function replay({ count, wasBurst }: Extract<Load, { kind: "replay" }>): Promise<number> {
  const { channel } = await fill(count, wasBurst);
  const [start, rounds] = [performance.now(), 5];
  for (let round = 0; round < rounds; round++) await (await receive(channel, count)).done;
  return (1000 * rounds * count) / (performance.now() - start);
}

async function resume(count: number): Promise<number> {
  const { channel, lastId } = await fill(count, false);
  const [startUs, rounds] = [cpuUs(), 300];
  for (let round = 0; round < rounds; round++)
    (await streams.subscribe(channel, () => {}, lastId))();
  return (cpuUs() - startUs) / rounds;
}

/** 200 channels get 20 messages a second each, spread evenly over time. */
async function manyChannels(): Promise<number> {
  const channels = times(200, newChannel);
  const countPerChannel = (20 * durationMs) / 1000;
  const count = channels.length * countPerChannel;
  const readers = await Promise.all(channels.map((channel) => receive(channel, countPerChannel)));
  const [startUs, start] = [cpuUs(), performance.now()];
  const calls: Promise<unknown>[] = [];
  while (calls.length < count) {
    await sleep(1);
    const due = Math.min(count, (count * (performance.now() - start)) / durationMs);
    while (calls.length < due)
      calls.push(streams.publish(channels[calls.length % channels.length]!, text, burstKeepMs));
  }
  await Promise.all([...calls, ...readers.map(({ done }) => done)]);
  return (cpuUs() - startUs) / count;
}

function run(load: Load): Promise<number> {
  if (load.kind === "publish") return publish(load);
  if (load.kind === "burst") return burst(load.count);
  if (load.kind === "replay") return replay(load);
  return load.kind === "resume" ? resume(load.count) : manyChannels();
}

for await (const line of createInterface({ input: process.stdin }))
  process.stdout.write(`${await run(JSON.parse(line))}\n`);
process.exit(0);
