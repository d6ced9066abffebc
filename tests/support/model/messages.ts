/**
 * Publishes and subscribes in a concurrent run (world.ts), and checks the contract of `subscribe`
 * against the committed logs. Between two calls of `onMissed`, a subscriber must get consecutive
 * messages of one store. Those begin no later than the first message that was committed after
 * `subscribe` resolved or `onMissed` was called. Of the earlier ones, it gets only kept messages.
 */
import type { Random } from "../../../src/base/random.ts";
import { type Boat, BoatError } from "../../../src/index.ts";
import { pick } from "../../../src/simulator/distributions.ts";
import { check, type LoggedMessage } from "./model.ts";
import type { Process } from "./process.ts";
import { keptChannel } from "./resuming-reader.ts";
import type { Run } from "./run.ts";

const channels = ["rooms/a", "rooms/a", "rooms/b", "rooms", keptChannel, keptChannel];

/** The messages that a subscriber has received since it subscribed, or since the last `onMissed`. */
type Stretch = {
  /** For each installation, the number of messages in its log when the stretch began. */
  readonly committed: readonly number[];
  /** The position of the last received message, or null before the first message. */
  last: { readonly installation: number; readonly at: number } | null;
};

export class Messages {
  readonly #run: Run;
  readonly #process: Process;
  readonly #random: Random;
  readonly #boat: Boat;
  readonly #name: string;
  readonly #isWanted: (message: LoggedMessage) => boolean;
  readonly #selection: string | { prefix: string };
  #published = 0;
  #stretch: Stretch | null = null;
  /** The position of the last message that any stretch has received. */
  #newest = { installation: 0, at: -1 };

  constructor(run: Run, process: Process, boat: Boat) {
    this.#run = run;
    this.#process = process;
    this.#boat = boat;
    this.#name = run.newId();
    this.#random = run.site.world.randomStream(`messages ${this.#name}`);
    const isPrefix = this.#random.below(2) === 0;
    this.#selection = isPrefix ? { prefix: "rooms/" } : "rooms/a";
    this.#isWanted = ({ channel }) =>
      isPrefix ? channel.startsWith("rooms/") : channel === "rooms/a";
  }

  get #logs(): readonly (readonly LoggedMessage[])[] {
    return this.#run.site.installations.map(({ model }) => model.messages.filter(this.#isWanted));
  }

  /** Publishes a few messages without awaiting each one. The model checks their order. */
  async publish(): Promise<void> {
    const random = this.#random;
    const send = async (): Promise<void> => {
      const [channel, id] = [pick(random, channels), `${this.#name} ${++this.#published}`];
      const padding = " ".repeat(pick(random, [0, 0, 600]));
      const isKept = channel === keptChannel || random.below(3) === 0;
      const keepMs = isKept ? pick(random, [100, 500, 500, 20_000]) : undefined;
      const applied = await this.#boat.publish(channel, id + padding, { keepMs }).then(
        () => "yes",
        (error) => (error instanceof BoatError ? error.applied : Promise.reject(error)),
      );
      const count = this.#run.site.installations.filter(({ model }) =>
        model.messages.some((message) => message.id === id),
      ).length;
      const isRight = applied === "unknown" || count === Number(applied === "yes");
      check(isRight, `message ${id} is in ${count} logs, and was reported as applied: ${applied}`);
    };
    await Promise.all(Array.from({ length: 1 + random.below(3) }, send));
  }

  async subscribe(): Promise<void> {
    const { bugs } = this.#run;
    const isSlow = this.#random.below(3) === 0;
    let isHandling = false;
    const inTurn = async (work: () => void): Promise<void> => {
      check(!isHandling, "a subscription's callbacks overlap");
      work();
      isHandling = true;
      if (isSlow && !this.#run.isFinishing) await this.#process.sleep(this.#random.below(200));
      isHandling = false;
    };
    await this.#boat.subscribe(
      this.#selection,
      (message) => inTurn(() => this.#onMessage(message.channel, message.text().trim())),
      {
        onMissed: () => {
          this.#run.count("messagesMissed");
          return inTurn(() => this.#beginStretch());
        },
        onError: (error) => error instanceof BoatError || bugs.push(error),
      },
    );
    if (this.#stretch === null) this.#beginStretch();
  }

  #beginStretch(): void {
    this.#stretch = { committed: this.#logs.map(({ length }) => length), last: null };
  }

  #onMessage(channel: string, id: string): void {
    const [stretch, logs] = [this.#stretch!, this.#logs];
    const name = `subscriber ${this.#name} got message ${id}`;
    check(stretch !== null, `${name} before \`subscribe\` resolved`);
    const installation = logs.findIndex((log) => log.some((message) => message.id === id));
    check(installation >= 0, `${name}, which no log has for its channels`);
    const at = logs[installation]!.findIndex((message) => message.id === id);
    check(logs[installation]![at]!.channel === channel, `${name} on ${channel}`);
    const { last, committed } = stretch;
    const isNext =
      last === null
        ? installation < committed.length && at <= committed[installation]!
        : installation === last.installation &&
          at > last.at &&
          logs[installation]!.slice(last.at + 1, at).every(
            ({ hasKeepMs }, offset) =>
              !hasKeepMs && last.at + 1 + offset < committed[installation]!,
          );
    check(isNext, `${name} after a gap or twice, without a call of \`onMissed\``);
    const isNewer = (installation - this.#newest.installation || at - this.#newest.at) > 0;
    check(isNewer, `${name} again after a call of \`onMissed\``);
    stretch.last = this.#newest = { installation, at };
    this.#run.count("messagesReceived");
  }

  /** Whether the subscriber has received the running store's last message, or was told of a gap. */
  get isCurrent(): boolean {
    const logs = this.#logs;
    const installation = logs.length - 1;
    // An old cluster may never reach the level that channels need.
    if (this.#stretch === null) return !this.#run.site.world.model.hasChannels;
    const { last, committed } = this.#stretch;
    if (committed.length < logs.length) return !this.#run.site.world.model.hasChannels;
    const received = last?.installation === installation ? last.at + 1 : 0;
    return Math.max(received, committed[installation]!) === logs[installation]!.length;
  }
}
