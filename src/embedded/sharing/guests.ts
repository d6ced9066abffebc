/** The connections to the folder's socket. They end in the node's thread, so a holder whose event loop is blocked still serves them. */
import type { Socket } from "node:net";
import { latestLevel } from "../../machine/feature-level.ts";
import { deferred } from "../../platform/deferred.ts";
import type { Welcome } from "../messages.ts";
import type { NodeNetwork } from "../thread-network.ts";
import { Frames } from "./frames.ts";
import { type Place, receiveGuest } from "./greeting.ts";

/** Of a guest, beside that of the node. "unknown": the guest has not entered yet. */
type Release = "current" | "earlier" | "unknown";

export class Guests {
  readonly #place: Place;
  readonly #network: NodeNetwork;
  readonly #connections = new Map<Frames, Release>();
  readonly #welcome = deferred<Welcome>();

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
  admit(welcome: Welcome): void {
    this.#welcome.resolve(welcome);
  }

  /** Call it after the lock is released, because the guests then try to take it. */
  close(): void {
    for (const frames of this.#connections.keys()) frames.close();
  }

  async #serve(frames: Frames): Promise<void> {
    this.#connections.set(frames, "unknown");
    void frames.closed.then(() => this.#connections.delete(frames));
    const entered = await receiveGuest(frames, this.#place);
    if (entered === null || !this.#connections.has(frames)) return frames.close();
    this.#connections.set(
      frames,
      (entered.supportedLevel ?? 0) < latestLevel ? "earlier" : "current",
    );
    const welcome = await this.#welcome.promise;
    const link = this.#network.addLink(frames.sendDatagrams);
    frames.onDatagrams = link.receive;
    frames.sendMessage(welcome);
    await frames.closed;
    link.close();
  }
}
