/**
 * Randomized tests of secure channels. Servers and clients restart and change addresses while the
 * network drops, duplicates and reorders datagrams.
 */
import { expect, test } from "bun:test";
import { formatAddress } from "../../../src/base/address.ts";
import { type Random, seededRandom } from "../../../src/base/random.ts";
import { cluster, type Process, Wire } from "./wire.ts";

const runs = 60;
const stepsPerRun = 200;
/** The limit on distinct datagram contents in a run, since each body is a single byte. */
const contentsMax = 250;
const servers = [1, 2, 3];
const clients = [8, 9];

const pick = <Item>(random: Random, items: readonly Item[]): Item =>
  items[random.below(items.length)]!;

class RandomRun {
  readonly wire = new Wire();
  readonly random: Random;
  /** The current process of each server and client, by ID. */
  readonly running = new Map<number, Process>();
  /** Every process that has been started, mapped to its server or client ID. */
  readonly all = new Map<Process, number>();
  readonly sent = new Map<number, { readonly by: number; readonly to: number }>();
  readonly #freeHosts = [20, 21, 22];

  constructor(seed: number) {
    this.random = seededRandom(seed);
    for (const id of [...servers, ...clients]) this.start(id, id);
  }

  start(id: number, host: number): void {
    const process = this.wire.start(host, {
      ...(servers.includes(id) && { node: id }),
    });
    this.running.set(id, process);
    this.all.set(process, id);
  }

  /** Sends a datagram and returns its content, a number that is unique in this run. */
  send(by: number, to: number): number {
    const content = this.sent.size + 1;
    this.sent.set(content, { by, to });
    const isBetweenServers = servers.includes(by) && servers.includes(to);
    const kind = isBetweenServers
      ? "heartbeat"
      : servers.includes(by)
        ? "response-batch"
        : "request-batch";
    const receiver = isBetweenServers ? to : 0;
    this.running.get(by)!.send(this.running.get(to)!.address, receiver, kind, content);
    return content;
  }

  /** Delivers the pending datagrams in random order, drops some, and replays a few old ones. */
  deliver(): void {
    const { random, wire } = this;
    const old = Array.from({ length: random.below(4) }, () =>
      wire.recorded.length === 0 ? [] : [pick(random, wire.recorded)],
    );
    wire.sent = [...wire.sent, ...old.flat()]
      .map((sent) => ({ sent, rank: random.below(1 << 20) }))
      .sort((a, b) => a.rank - b.rank)
      .map(({ sent }) => sent);
    wire.deliver(() => random.below(100) < 15);
  }

  step(): void {
    const { random } = this;
    const id = pick(random, [...this.running.keys()]);
    const process = this.running.get(id)!;
    const action = random.below(100);
    if (action < 50 && this.sent.size < contentsMax / 2) {
      const to = pick(random, servers.includes(id) ? [...this.running.keys()] : servers);
      if (to !== id) this.send(id, to);
    } else if (action < 85) this.deliver();
    else if (action < 95) this.wire.wait(random.below(300));
    else if (action < 98) this.start(id, hostOf(process));
    else {
      const host = this.#freeHosts.shift()!;
      this.#freeHosts.push(hostOf(process));
      this.wire.move(process, host);
    }
  }
}

const hostOf = (process: Process): number => Number(process.address.host.split(".").at(-1));

test("each datagram is delivered at most once, to the intended receiver, with the correct sender identity [slow]", () => {
  for (let seed = 1; seed <= runs; seed++) {
    const run = new RandomRun(seed);
    for (let step = 0; step < stepsPerRun; step++) run.step();
    const seen = new Set<number>();
    for (const [process, id] of run.all) {
      for (const { body, sender } of process.received) {
        const content = body[0]!;
        const { by, to } = run.sent.get(content)!;
        expect(seen, `seed ${seed}`).not.toContain(content);
        seen.add(content);
        expect(Number(sender.node)).toBe(servers.includes(by) ? by : 0);
        // A client sends to whichever server is at the address, so only check datagrams from
        // servers.
        if (servers.includes(by))
          expect<readonly number[]>([sender.cluster, id]).toEqual([cluster, to]);
      }
    }
    expect(seen.size).toBeGreaterThan(5);
  }
});

test("once the network recovers, every message and its response arrive within a few attempts", () => {
  for (let seed = 1; seed <= runs; seed++) {
    const run = new RandomRun(1000 + seed);
    for (let step = 0; step < stepsPerRun; step++) run.step();
    run.wire.deliver();
    run.wire.wait(600);
    const pairs = [...run.running.keys()].flatMap((by) =>
      servers.filter((to) => to !== by).map((to) => [by, to] as const),
    );
    const missing = new Set(pairs.map((pair) => pair.join(" to ")));
    for (let attempt = 0; attempt < 3; attempt++) {
      for (const [by, to] of pairs) {
        const content = run.send(by, to);
        run.wire.deliver();
        const { received } = run.running.get(to)!;
        const arrived = received.find(({ body }) => body[0] === content);
        if (arrived === undefined) continue;
        expect(formatAddress(arrived.from)).toBe(formatAddress(run.running.get(by)!.address));
        if (servers.includes(by)) missing.delete(`${by} to ${to}`);
        else {
          const response = run.send(to, by);
          run.wire.deliver();
          if (run.running.get(by)!.contents.includes(response)) missing.delete(`${by} to ${to}`);
        }
      }
      run.wire.wait(600);
    }
    expect([...missing], `seed ${seed}`).toEqual([]);
  }
});
