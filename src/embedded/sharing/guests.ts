/** The connections to the folder's socket. They end in the node's thread, so a serving process whose event loop is blocked still serves them. */
import type { Socket } from "node:net";
import { latestLevel } from "../../machine/feature-level.ts";
import { deferred } from "../../platform/deferred.ts";
import type { Opener, Welcome } from "../messages.ts";
import type { NodeNetwork } from "../thread-network.ts";
import { Frames } from "./frames.ts";
import { type Place, receiveGuest } from "./greeting.ts";

/** The release of a guest, compared with the node's release. "unknown": the guest has not entered yet. */
type Release = "current" | "earlier" | "unknown";

/** The node, once it serves. */
type Host = {
  readonly welcome: () => Welcome;
  /** Returns whether the options of the node have changed. */
  readonly adopt: (opener: Opener) => Promise<boolean>;
};

export class Guests {
  readonly #place: Place;
  readonly #network: NodeNetwork;
  readonly #connections = new Map<Frames, Release>();
  readonly #host = deferred<Host>();
  #isStarting = true;
  readonly #restored = deferred<void>();
  /** The guests that have got a welcome. null: the command line, or an earlier release. */
  readonly #welcomed = new Map<Frames, Opener | null>();
  /** For each target that the serving process does not have, the guest that makes its backup. */
  readonly #backupMakers = new Map<string, Frames>();
  /** A guest can restart the node, so one is welcomed at a time. */
  #lastWelcome = Promise.resolve();

  constructor(place: Place, network: NodeNetwork) {
    this.#place = place;
    this.#network = network;
  }

  readonly accept = (socket: Socket): void => void this.#serve(new Frames(socket));

  /** "current" only if that holds for all guests. */
  get releases(): Release {
    const releases = new Set(this.#connections.values());
    if (releases.has("earlier")) return "earlier";
    return releases.has("unknown") ? "unknown" : "current";
  }

  /** The node serves. Guests that came earlier have waited for this. */
  admit(host: Host): void {
    this.#isStarting = false;
    this.#host.resolve(host);
  }

  /** Callers of `open` also wait for this, so that no write precedes the restore. */
  admitOpeners(): void {
    this.#restored.resolve();
  }

  /** Call this after releasing the lock: disconnected guests try to take the lock. */
  close(): void {
    for (const frames of this.#connections.keys()) frames.close();
  }

  async #serve(frames: Frames): Promise<void> {
    this.#connections.set(frames, "unknown");
    void frames.closed.then(() => this.#connections.delete(frames));
    const entered = await receiveGuest(frames, this.#place, this.#isStarting);
    if (entered === null || !this.#connections.has(frames)) return frames.close();
    this.#connections.set(
      frames,
      (entered.supportedLevel ?? 0) < latestLevel ? "earlier" : "current",
    );
    const { opener = null } = entered;
    const host = await this.#host.promise;
    if (opener !== null) await this.#restored.promise;
    this.#lastWelcome = this.#lastWelcome
      .then(() => this.#welcome(frames, opener, host))
      .catch(() => frames.close());
  }

  async #welcome(frames: Frames, opener: Opener | null, host: Host): Promise<void> {
    if (!this.#connections.has(frames)) return;
    // Connected guests cannot switch to a new port or secret, so only the first guest may set these.
    const network = this.#welcomed.size === 0 ? opener?.network : undefined;
    if (opener !== null && (await host.adopt({ ...opener, network: network ?? {} })))
      this.#greetAgain(() => true);
    const welcome = host.welcome();
    const target = opener?.backup ?? null;
    const isLeftToGuests = target !== null && target !== welcome.backup;
    if (isLeftToGuests && !this.#backupMakers.has(target)) this.#backupMakers.set(target, frames);
    const makesBackup = isLeftToGuests && this.#backupMakers.get(target) === frames;
    const link = this.#network.addLink(frames.sendDatagrams);
    frames.onDatagrams = link.receive;
    frames.sendMessage(isLeftToGuests && !makesBackup ? { ...welcome, backup: target } : welcome);
    this.#welcomed.set(frames, opener);
    void frames.closed.then(() => {
      link.close();
      this.#welcomed.delete(frames);
      if (!makesBackup) return;
      this.#backupMakers.delete(target);
      this.#greetAgain(({ backup }) => backup === target);
    });
  }

  /** An opener whose connection ends connects again, and gets a new welcome. */
  #greetAgain(isOutdated: (opener: Opener) => boolean): void {
    for (const [frames, opener] of this.#welcomed)
      if (opener !== null && isOutdated(opener)) frames.close();
  }
}
