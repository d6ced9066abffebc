/** The connections to the folder's socket. They end in the node's thread, so a holder whose event loop is blocked still serves them. */
import type { Socket } from "node:net";
import { deferred } from "../../platform/deferred.ts";
import type { Welcome } from "../messages.ts";
import type { NodeNetwork } from "../thread-network.ts";
import { Frames } from "./frames.ts";
import { type Place, receiveGuest } from "./greeting.ts";

export class Guests {
  readonly #place: Place;
  readonly #network: NodeNetwork;
  readonly #connections = new Set<Frames>();
  readonly #welcome = deferred<Welcome>();

  constructor(place: Place, network: NodeNetwork) {
    this.#place = place;
    this.#network = network;
  }

  readonly accept = (socket: Socket): void => void this.#serve(new Frames(socket));

  /** The node serves. Guests that came earlier have waited for this. */
  admit(welcome: Welcome): void {
    this.#welcome.resolve(welcome);
  }

  /** Call it after the lock is released, because the guests then try to take it. */
  close(): void {
    for (const frames of this.#connections) frames.close();
  }

  async #serve(frames: Frames): Promise<void> {
    this.#connections.add(frames);
    void frames.closed.then(() => this.#connections.delete(frames));
    if (!(await receiveGuest(frames, this.#place))) return frames.close();
    const welcome = await this.#welcome.promise;
    const link = this.#network.addLink(frames.sendDatagrams);
    frames.onDatagrams = link.receive;
    frames.sendMessage(welcome);
    await frames.closed;
    link.close();
  }
}
