/**
 * Checks bursts of messages through failovers, pauses, compaction and the raise to feature level 11.
 * Subscribers and plain watches of two releases must get each message once and in one order, unless
 * they are told of a gap. The watches often stop, and resume at a cursor inside a joined write.
 */
import { featureLevel, revision } from "../../../src/base/ids.ts";
import { type Random, seededRandom } from "../../../src/base/random.ts";
import type { Boat } from "../../../src/index.ts";
import { latestLevel } from "../../../src/machine/feature-level.ts";
import type { SimServer } from "../../../src/simulator/server.ts";
import type { Failure } from "./programs/play.ts";
import { type Build, ownBuild } from "./programs/released.ts";
import { type Machine, machineOf, Testbed } from "./programs/testbed.ts";
import { Broken, demand } from "./reference/replies.ts";

const channels = ["rooms/a", "rooms/a", "rooms/b"];
const keyPrefix = "~boat-channel/rooms/";
const steps = 40;
const levelBeforeJoining = 10;

/** The messages that a reader has received, in stretches between the gaps that it was told of. */
type Reader = { readonly name: string; readonly machine: Machine; readonly stretches: string[][] };

export type BurstCounts = Record<"sharedRevisions" | "resumedInside" | "gaps", number>;

/** Runs one seed. One publisher and half of the readers run `otherBuild`. */
export function runBursts(
  seed: number,
  otherBuild = ownBuild,
): { readonly failure: Failure | null; readonly counts: BurstCounts } {
  const counts = { sharedRevisions: 0, resumedInside: 0, gaps: 0 };
  const { emitWarning } = process;
  try {
    process.emitWarning = () => undefined;
    new BurstRun(seed, otherBuild, counts).run();
    return { failure: null, counts };
  } catch (error) {
    const failure: Failure =
      error instanceof Broken
        ? { check: error.check, problem: error.message }
        : { check: "crash", problem: `${(error as Error).stack ?? error}` };
    return { failure, counts };
  } finally {
    process.emitWarning = emitWarning;
  }
}

class BurstRun {
  readonly #random: Random;
  readonly #testbed: Testbed;
  readonly #counts: BurstCounts;
  readonly #operator: Boat;
  readonly #publishers: readonly { readonly machine: Machine; readonly boat: Boat }[];
  /** This subscriber is never paused, and no compaction passes it. It defines the order. */
  readonly #witness: Reader;
  readonly #readers: Reader[] = [];
  /** The messages that have been published, in the order of the calls. */
  readonly #published: string[] = [];
  readonly #calls: Promise<unknown>[] = [];
  readonly #errors: unknown[] = [];

  constructor(seed: number, otherBuild: Build, counts: BurstCounts) {
    this.#random = seededRandom(seed);
    this.#counts = counts;
    const setup = { seed, nodes: this.#pick(1, 3, 3), syncMs: this.#pick(1, 1, 30) };
    const testbed = new Testbed(
      setup,
      this.#pick(levelBeforeJoining, levelBeforeJoining, undefined),
    );
    this.#testbed = testbed;
    this.#operator = testbed.connect(testbed.addMachine(), null);
    this.#publishers = [ownBuild, ownBuild, otherBuild].map((build) => {
      const machine = testbed.addMachine(build);
      return { machine, boat: testbed.connect(machine, null) };
    });
    this.#witness = this.#subscribe("the witness", testbed.addMachine(), false);
    for (const [name, build] of Object.entries({ own: ownBuild, other: otherBuild })) {
      this.#readers.push(
        this.#subscribe(
          `the ${name} subscriber`,
          testbed.addMachine(build),
          this.#pick(true, false),
        ),
      );
      this.#readers.push(this.#watch(`the ${name} watch`, testbed.addMachine(build)));
    }
  }

  #pick<const T>(...choices: T[]): T {
    return choices[this.#random.below(choices.length)]!;
  }

  run(): void {
    const testbed = this.#testbed;
    const upgradeStep = this.#random.below(steps / 2);
    for (let step = 0; step < steps; step++) {
      this.#publish();
      if (step === upgradeStep) this.#upgrade();
      const drawn = this.#random.below(10);
      if (drawn === 0) testbed.failOver(this.#random.below(10));
      if (drawn === 1) this.#compactBehindReader();
      testbed.advance(this.#pick(0, 2, 5, 40, 400));
    }
    this.#catchUp();
    testbed.advance(5000);
    // A reader that has resumed after a gap must get the last message too.
    this.#publish();
    this.#catchUp();
    testbed.advance(5000);
    if (this.#errors.length > 0) throw this.#errors[0];
    this.#checkWitness();
    for (const reader of this.#readers) this.#checkReader(reader);
  }

  /** A message's ID has its publisher, its channel and a number that grows with each call. */
  #publish(): void {
    const number = this.#random.below(this.#publishers.length);
    const { machine, boat } = this.#publishers[number]!;
    const count = this.#pick(1, 2, 5, 20, number < 2 ? this.#pick(20, 400) : 20);
    // The first publisher keeps its messages. Readers of both releases must still get them once.
    const isKept = number === 0 && this.#testbed.servers.some(isRaised);
    const options = isKept ? { keepMs: 2000 } : {};
    machine.run(() => {
      for (let left = count; left > 0; left--) {
        const channel = this.#pick(...channels);
        const id = `${number} ${channel} ${this.#published.length}`;
        const text = id.padEnd(this.#random.below(30) === 0 ? 30_000 : 0);
        this.#published.push(id);
        // A transaction on the channel's key must keep its place among the messages.
        const key = `~boat-channel/${channel}/`;
        const call =
          this.#random.below(100) === 0
            ? boat.txn({ do: [{ put: key, value: text }, { delete: key }] })
            : boat.publish(channel, text, options);
        this.#calls.push(call.catch((error: unknown) => this.#errors.push(error)));
      }
    });
  }

  /** Replaces the nodes' release one at a time, and then raises the level under a burst. */
  #upgrade(): void {
    const testbed = this.#testbed;
    for (const server of testbed.servers) {
      if (server.supportedLevel === latestLevel) continue;
      server.kill();
      server.changeRelease(featureLevel(latestLevel));
      server.start();
      this.#publish();
      testbed.advance(1500);
    }
    for (const end = testbed.now + 30_000; !testbed.servers.some(isRaised);) {
      demand(testbed.now < end, "progress", "the level is not raised");
      this.#publish();
      testbed.requestUpgrade();
    }
  }

  /** Pauses a reader while messages are compacted. A node keeps them for it, but not for 20 s. */
  #compactBehindReader(): void {
    const testbed = this.#testbed;
    const { machine } = this.#pick(...this.#readers);
    machine.state = "paused";
    testbed.advance(this.#pick(0, 0, 20_000));
    this.#publish();
    this.#catchUp();
    // A later revision than the last message's could pass the witness while it changes nodes.
    const last = testbed.await(this.#operator.list({ prefix: "other" })).revision;
    testbed.await(this.#operator.compact(revision(last)));
    machine.resume();
  }

  #catchUp(): void {
    const testbed = this.#testbed;
    testbed.await(Promise.all(this.#calls.splice(0)));
    if (this.#errors.length > 0) throw this.#errors[0];
    const received = (): number => this.#witness.stretches.flat().length;
    for (const end = testbed.now + 30_000; received() < this.#published.length; testbed.advance(50))
      demand(testbed.now < end, "progress", `${received()} of ${this.#published.length} arrive`);
  }

  /** Some subscribers share their client with a plain watch, for which the client splits writes. */
  #subscribe(name: string, machine: Machine, hasWatch: boolean): Reader {
    const boat = this.#testbed.connect(machine, null);
    const stretches: string[][] = [[]];
    const subscribed = boat.subscribe(
      { prefix: "rooms/" },
      (message) => stretches.at(-1)!.push(idOf(message.text(), message.channel)),
      { onMissed: () => this.#onGap(stretches), onError: (error) => this.#errors.push(error) },
    );
    this.#testbed.await(subscribed);
    if (hasWatch) this.#readers.push(this.#watch(`the watch of ${name}`, machine, boat));
    return { name, machine, stretches };
  }

  #watch(name: string, machine: Machine, boat = this.#testbed.connect(machine, null)): Reader {
    const stretches: string[][] = [[]];
    const { revision: first } = this.#testbed.await(boat.list({ prefix: "other" }));
    this.#follow(boat, stretches, first).catch((error: unknown) => this.#errors.push(error));
    return { name, machine, stretches };
  }

  /** Reads the channels' keys, where each message must be a put that is followed by a delete. */
  async #follow(boat: Boat, stretches: string[][], first: number): Promise<void> {
    let after: number | string = first;
    let last = { type: "delete", revision: 0 };
    for (;;) {
      try {
        for await (const change of boat.watch({ prefix: keyPrefix, after })) {
          demand(change.type !== last.type, "order", `a watch reports ${change.type} twice`);
          if (change.type === "put") {
            const channel = change.key.slice("~boat-channel/".length, -1);
            stretches.at(-1)!.push(idOf(change.text(), channel));
            if (change.revision === last.revision) this.#counts.sharedRevisions += 1;
          }
          last = change;
          after = change.cursor;
          if (this.#random.below(60) > 0) continue;
          if (Number(change.cursor.split(".")[1]) > 1) this.#counts.resumedInside += 1;
          break;
        }
      } catch (error) {
        if ((error as { code?: string }).code !== "compacted") throw error;
        after = (await boat.list({ prefix: "other" })).revision;
        last = { type: "delete", revision: 0 };
        this.#onGap(stretches);
      }
    }
  }

  #onGap(stretches: string[][]): void {
    this.#counts.gaps += 1;
    stretches.push([]);
  }

  /** The witness must have each message once, and each publisher's in the order of its calls. */
  #checkWitness(): void {
    const { stretches } = this.#witness;
    demand(stretches.length === 1, "results", "the witness was told of a gap");
    const bySender = (ids: readonly string[]) =>
      Object.groupBy(ids, (id) => id.slice(0, id.lastIndexOf(" ")));
    const received = bySender(stretches[0]!);
    for (const [sender, ids] of Object.entries(bySender(this.#published)))
      demand(`${received[sender]}` === `${ids}`, "order", `the messages of ${sender} differ`);
  }

  #checkReader({ name, stretches }: Reader): void {
    const all = this.#witness.stretches[0]!;
    let end = 0;
    for (const [number, ids] of stretches.entries()) {
      const begin = number === 0 || ids.length === 0 ? end : all.indexOf(ids[0]!);
      const wrong = ids.find((id, at) => begin < end || id !== all[begin + at]);
      demand(wrong === undefined, "order", `${name} got ${wrong} twice, or after an untold gap`);
      end = begin + ids.length;
    }
    demand(end === all.length, "progress", `${name} lacks the last ${all.length - end} messages`);
  }
}

const isRaised = (server: SimServer): boolean => machineOf(server).store.level === latestLevel;

function idOf(text: string, channel: string): string {
  const id = text.trimEnd();
  demand(id.split(" ")[1] === channel, "results", `message ${id} arrives on ${channel}`);
  return id;
}
