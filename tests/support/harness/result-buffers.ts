/**
 * Checks that a result belongs to its caller: the bytes that a call returns fill a buffer that no
 * other value uses. The check detaches each buffer as soon as it receives it, as a byte stream does.
 * If anything else uses that buffer, a later result is empty or a later call fails.
 *
 * This file imports only types, so that it also runs on Node.js, on Deno and in a browser.
 */
import type { Boat, Change, Entry, Tx } from "../../../src/index.ts";

type HasBytes = Pick<Entry, "bytes" | "text">;

type Trial = {
  /** Two clients, in a namespace of their own in which the keys `a` and `b` hold `value`. */
  readonly boat: Boat;
  readonly other: Boat;
  readonly value: Uint8Array;
  /** Checks that there are `count` results and that each holds `value`, and detaches their buffers. */
  readonly take: (count: number, results: readonly unknown[]) => void;
};

const keys = ["a", "b"];
const twice = <T>(call: () => T): [T, T] => [call(), call()];
const readTwice = (read: (key: string) => Promise<unknown>): Promise<unknown[]> =>
  Promise.all([...keys, ...keys].map(read));

/** Runs `work` in a transaction that has written `c`, and checks what the commit stores. */
async function afterOwnWrite({ boat, value, take }: Trial, work: (tx: Tx) => Promise<void>) {
  await boat.transact(async (tx) => {
    tx.put("c", value);
    await work(tx);
    await work(tx);
  });
  take(1, [await boat.get("c")]);
}

const writeBoth = ({ other, value }: Trial): Promise<unknown> =>
  other.txn({ do: keys.map((key) => ({ put: key, value })) });

/**
 * A trial for each public call through which bytes reach the application.
 * tests/long/package/package.test.ts compares the names with the package's types.
 */
export const trials: Readonly<Record<string, (trial: Trial) => Promise<void>>> = {
  "Boat#get": async ({ boat, take }) => take(4, await readTwice((key) => boat.get(key))),

  "Boat#list": async ({ boat, take }) =>
    take(4, (await Promise.all(twice(() => boat.list({})))).flat()),

  async "Boat#pages"({ boat, take }) {
    take(2, (await Array.fromAsync(boat.pages({}))).flat());
  },

  async "Boat#history"(trial) {
    await writeBoth(trial);
    trial.take(2, await trial.boat.history("a"));
  },

  async "Boat#txn"({ boat, value, take }) {
    const reads = await boat.txn({ do: [{ get: "a" }, { get: "a" }, { list: {} }] });
    take(4, reads.results.flat());
    const step = { schedule: "due/", value };
    for (const steps of [[step, step], [{ take: "due/", into: "taken/", limit: 2 }]]) {
      const { results } = await boat.txn({ do: steps });
      take(
        2,
        results.flatMap(({ entries }) => entries),
      );
    }
  },

  async "Boat#watch"(trial) {
    const { boat, take } = trial;
    const filters = [{ key: "a" }, { key: "a" }, { prefix: "a" }];
    const watches = filters.map((filter) => boat.watch({ ...filter, previous: true }));
    const batches = boat.watch({ previous: true });
    await Promise.all([...watches, batches].map(({ ready }) => ready));
    const batch = batches.batches();
    // The second round finds the previous values in the watches' memory.
    for (const _round of [1, 2]) {
      await writeBoth(trial);
      for (const watch of watches) {
        const change = (await watch.next()).value!;
        take(2, [change, change.previous]);
      }
      const { changes } = (await batch.next()).value!;
      take(4, [...changes, ...changes.map(({ previous }) => previous)]);
    }
    for (const watch of [...watches, batch]) await watch.return();
  },

  async "Boat#subscribe"({ boat, other, value, take }) {
    const inboxes = [[], [], []] as unknown[][];
    const subscriptions = await Promise.all(
      ["news", "news", { prefix: "n" }].map((channel, at) =>
        boat.subscribe(channel, (message) => inboxes[at]!.push(message)),
      ),
    );
    await Promise.all([boat, other].map((client) => client.publish("news", value)));
    await until(boat, () => inboxes.flat().length === 6);
    take(6, inboxes.flat());
    for (const subscription of subscriptions) subscription.close();
  },

  async "Subscription#asyncIterator"({ boat, other, value, take }) {
    const live = await Promise.all([1, 2].map(() => boat.subscribe("kept")));
    await Promise.all([1, 2].map(() => other.publish("kept", value, { keepMs: 60_000 })));
    const replayed = await Promise.all(
      [1, 2].map(() => boat.subscribe("kept", { fromOldest: true })),
    );
    for (const subscription of [...live, ...replayed]) {
      const messages = subscription[Symbol.asyncIterator]();
      take(2, [(await messages.next()).value, (await messages.next()).value]);
      await messages.return();
    }
  },

  async "Cache#get"({ boat, value, take }) {
    const caches = ["one", "two"].map((name) => boat.cache(name));
    for (const cache of caches) for (const key of keys) await cache.put(key, value);
    // An entry comes from the store, from a check of its own, from a shared check, or from memory.
    for (let round = 0; round < 6; round++) {
      for (const cache of caches) {
        if (round % 2 === 0) take(4, await readTwice((key) => cache.get(key)));
        for (const key of [...keys, ...keys]) take(1, [await cache.get(key)]);
      }
      // The cache's window ends while these writes are made.
      for (const key of keys) await boat.put(key, "");
    }
  },

  async "Mirror#get"({ boat, take }) {
    const mirrors = await Promise.all(twice(() => boat.mirror()));
    for (const mirror of mirrors) {
      const entries = keys.map((key) => mirror.get(key));
      take(2, entries);
      check(mirror.get("a") === entries[0], "a mirror returns the same entry each time");
      mirror.close();
    }
  },

  async "Mirror#list"({ boat, take }) {
    for (const mirror of await Promise.all(twice(() => boat.mirror()))) {
      take(2, mirror.list());
      mirror.close();
    }
  },

  async "Mirror#onChange"(trial) {
    const { boat, take } = trial;
    const mirror = await boat.mirror();
    const changes: Change[] = [];
    let tookEntries: Promise<void> | undefined;
    mirror.onChange(() => {
      tookEntries = Promise.try(() => take(2, mirror.list()));
    });
    twice(() => mirror.onChange((update) => changes.push(...update.changes)));
    await writeBoth(trial);
    await until(boat, () => tookEntries !== undefined);
    await tookEntries;
    take(4, changes);
    mirror.close();
  },

  "Tx#get": (trial) =>
    afterOwnWrite(trial, async (tx) => {
      trial.take(4, await readTwice((key) => tx.get(key)));
      trial.take(2, await Promise.all(twice(() => tx.get("c"))));
    }),

  "Tx#list": (trial) => afterOwnWrite(trial, async (tx) => trial.take(3, await tx.list())),
};

function check(holds: boolean, rule: string): void {
  if (!holds) throw new Error(`expected that ${rule}`);
}

/** Sends reads until `isDone` returns true, which also lets simulated time pass. */
async function until(boat: Boat, isDone: () => boolean): Promise<void> {
  const deadline = Date.now() + 60_000;
  while (!isDone()) {
    check(Date.now() < deadline, "the results arrive");
    await boat.get("missing");
  }
}

/** These sizes lie on both sides of the thresholds for copies, pools and datagrams. */
const sizes = [0, 3, 600, 20_000];

/** Runs all trials with two clients of an empty store or namespace. Returns what went wrong. */
export async function findSharedBuffers(
  first: Boat,
  second: Boat,
  selects = (_name: string): boolean => true,
): Promise<string[]> {
  const faults: string[] = [];
  for (const [name, run] of Object.entries(trials).filter(([name]) => selects(name))) {
    for (const size of sizes) {
      const text = "0123456789".repeat(size).slice(0, size);
      const value = new TextEncoder().encode(text);
      const take: Trial["take"] = (count, results) => {
        check(results.length === count, `there are ${count} results, not ${results.length}`);
        for (const result of results as readonly HasBytes[]) {
          const buffer = result.bytes.buffer as ArrayBuffer;
          check(!buffer.detached, "no earlier result has used the buffer");
          check(buffer.byteLength === size, "the buffer holds nothing else");
          const texts = [new TextDecoder().decode(buffer), result.text()];
          check(texts[0] === text && texts[1] === text, "the result has the stored value");
          buffer.transfer();
        }
      };
      const [boat, other] = [first, second].map((client) => client.namespace(`${name}/${size}/`));
      const trial = { boat, other, value, take };
      try {
        await writeBoth(trial);
        await run(trial);
        check(value.length === size, "no result uses the buffer of an argument");
      } catch (error) {
        faults.push(`${name} with ${size} bytes: ${(error as Error).message}`);
      }
    }
  }
  return faults;
}
