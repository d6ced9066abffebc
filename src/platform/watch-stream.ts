/**
 * WatchClient on a real socket. Events are delivered when the caller asks for them. The receive
 * window limits how many arrive before that.
 */
import type { Clock } from "../base/clock.ts";
import { addMs, type Millis, millis, minTime, type Revision } from "../base/ids.ts";
import type { NodeReport } from "../client/request.ts";
import { WatchClient, type WatchClientOptions, type WatchEnded } from "../client/watch-client.ts";
import type { KeyVersion } from "../store/command.ts";
import { type ClientTarget, coreOptions, machineOf, openSocket } from "./client.ts";
import { EventLoop } from "./event-loop.ts";
import type { SecureSocket } from "./secure-socket.ts";

export type WatchOptions = Pick<WatchClientOptions, "prefix" | "from" | "requiresLeader">;

export type WatchUpdate =
  /** All changes before revision `next` since the last update. `events` may be empty. */
  | { readonly kind: "events"; readonly events: readonly KeyVersion[]; readonly next: Revision }
  | WatchEnded
  /** No node has served the watch for the requested time. `hasAnswered`: a node has responded before. */
  | {
      readonly kind: "silence";
      readonly nodes: readonly NodeReport[];
      readonly hasAnswered: boolean;
    }
  | { readonly kind: "closed" };

export class WatchStream {
  readonly #clock: Clock;
  readonly #core: WatchClient;
  readonly #socket: SecureSocket;
  readonly #loop: EventLoop;
  /** `next` of the last update. */
  #deliveredNext: Revision;
  /** When `next` last reported a silence. */
  #reportedAt: Millis;
  #waiting: { readonly resolve: (update: WatchUpdate) => void; silentMs: number } | null = null;
  #isClosed = false;

  private constructor(core: WatchClient, socket: SecureSocket, from: Revision, clock: Clock) {
    this.#clock = clock;
    this.#loop = new EventLoop(clock, () => this.#turn());
    this.#reportedAt = clock.now();
    this.#core = core;
    this.#socket = socket;
    this.#deliveredNext = from;
  }

  static async open(target: ClientTarget, watch: WatchOptions): Promise<WatchStream> {
    const { clock } = machineOf(target);
    const core = new WatchClient({ ...coreOptions(target), ...watch }, clock.now());
    const socket = await openSocket(target, core, () => stream.#loop.schedule());
    const stream = new WatchStream(core, socket, watch.from, clock);
    stream.#loop.schedule();
    return stream;
  }

  /** The first revision whose changes were not returned yet. */
  get nextRevision(): Revision {
    return this.#deliveredNext;
  }

  /** Whether no node has served the watch for this time. */
  isSilentFor(ms: number): boolean {
    return this.#clock.now() >= addMs(this.#core.servedAt, ms);
  }

  /** Returns the next update as soon as there is one. Only one call at a time. */
  next(silentMs: number): Promise<WatchUpdate> {
    return new Promise((resolve) => {
      this.#waiting = { resolve, silentMs };
      this.#deliver();
      this.#loop.schedule();
    });
  }

  close(): void {
    if (this.#isClosed) return;
    this.#socket.send(this.#core.close(this.#clock.now()));
    this.#isClosed = true;
    this.#loop.stop();
    this.#socket.close();
    this.#deliver();
  }

  #turn(): Millis {
    this.#core.tick(this.#clock.now());
    this.#deliver();
    const { datagrams, wakeAt } = this.#core.drainOutput();
    this.#socket.send(datagrams);
    return this.#waiting === null
      ? wakeAt
      : minTime(wakeAt, this.#silentAt(this.#waiting.silentMs));
  }

  #deliver(): void {
    const waiting = this.#waiting;
    const update = waiting === null ? null : this.#nextUpdate(waiting.silentMs);
    if (waiting === null || update === null) return;
    this.#waiting = null;
    waiting.resolve(update);
  }

  #nextUpdate(silentMs: number): WatchUpdate | null {
    const core = this.#core;
    if (core.next > this.#deliveredNext) {
      this.#deliveredNext = core.next;
      return { kind: "events", events: core.drainEvents(), next: core.next };
    }
    if (core.ended !== null) return core.ended;
    if (this.#isClosed) return { kind: "closed" };
    const now = this.#clock.now();
    if (now < this.#silentAt(silentMs)) return null;
    this.#reportedAt = now;
    return { kind: "silence", nodes: core.reports(now), hasAnswered: core.current !== null };
  }

  /** A silence is reported again only after the same time has passed once more. */
  #silentAt(silentMs: number): Millis {
    return addMs(millis(Math.max(this.#core.servedAt, this.#reportedAt)), silentMs);
  }
}
