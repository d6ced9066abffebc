/**
 * Reads a channel of kept messages as a browser does: it takes a few messages, disconnects, and
 * resumes with the last ID. It must get consecutive messages of one store's log, unless it is told of
 * a gap. It must not be told of one while the store still keeps its last message.
 */
import type { Random } from "../../../src/base/random.ts";
import type { Boat, Message } from "../../../src/index.ts";
import { check, type LoggedMessage } from "./model.ts";
import type { Run } from "./run.ts";

/** All messages of this channel have `keepMs`. */
export const keptChannel = "feed";

type Received = { readonly id: string; readonly installation: number; readonly at: number };

export class ResumingReader {
  readonly #run: Run;
  readonly #boat: Boat;
  readonly #random: Random;
  #last: Received | null = null;
  #wasToldOfGap = false;

  constructor(run: Run, boat: Boat) {
    this.#run = run;
    this.#boat = boat;
    this.#random = run.site.world.randomStream(`reader ${run.newId()}`);
  }

  get #logs(): readonly (readonly LoggedMessage[])[] {
    return this.#run.site.installations.map(({ model }) =>
      model.messages.filter(({ channel }) => channel === keptChannel),
    );
  }

  /** Subscribes, and leaves the loop after a few messages. */
  async read(): Promise<void> {
    const after = this.#last?.id;
    const subscription = await this.#boat.subscribe(keptChannel, {
      after,
      fromOldest: true,
      onMissed: () => this.#onMissed(),
      onError: () => undefined,
    });
    if (after !== undefined) this.#run.count("resumes");
    let left = 1 + this.#random.below(4);
    for await (const message of subscription) {
      this.#onMessage(message);
      if (--left === 0) break;
    }
  }

  #onMissed(): void {
    this.#wasToldOfGap = true;
    this.#run.count("resumesAfterGap");
    if (this.#last === null) return;
    const { installations } = this.#run.site;
    const { id, installation, at } = this.#last;
    const isKept =
      installation === installations.length - 1 &&
      installations[installation]!.model.keeps(this.#logs[installation]![at]!);
    check(!isKept, `a reader was told of a gap after ${id}, which is still kept`);
  }

  #onMessage(message: Message): void {
    const [text, logs, last] = [message.text().trim(), this.#logs, this.#last];
    const installation = logs.findIndex((log) => log.some(({ id }) => id === text));
    check(installation >= 0, `a reader got message ${text}, which no log has for its channel`);
    check(message.id !== undefined, `the kept message ${text} has no ID`);
    const at = logs[installation]!.findIndex(({ id }) => id === text);
    if (last !== null) {
      const isNewer = (installation - last.installation || at - last.at) > 0;
      check(isNewer, `a reader got message ${text} twice or out of order`);
      const isNext = installation === last.installation && at === last.at + 1;
      check(isNext || this.#wasToldOfGap, `a reader got message ${text} after a silent gap`);
    }
    this.#last = { id: message.id!, installation, at };
    this.#wasToldOfGap = false;
  }

  /** Whether the reader has the running store's last message, or that message is no longer kept. */
  get isCurrent(): boolean {
    const logs = this.#logs;
    const [installation, newest] = [logs.length - 1, logs.at(-1)!.at(-1)];
    if (newest === undefined || !this.#run.site.world.model.keeps(newest)) return true;
    return this.#last?.installation === installation && this.#last.at === logs.at(-1)!.length - 1;
  }
}
