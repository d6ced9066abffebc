/**
 * Connects a run's processes to whichever cluster is currently installed. Their timers and sockets
 * survive when the cluster is replaced.
 */
import type { Address } from "../../../src/base/address.ts";
import type { Clock } from "../../../src/base/clock.ts";
import type { Millis } from "../../../src/base/ids.ts";
import type { Network, OnDatagram } from "../../../src/base/network.ts";
import type { World } from "../simulator/world.ts";
import type { RecipesModel } from "./model.ts";

export type Installation = World<RecipesModel>;

export class Site implements Clock {
  /** Every installation so far. Only the last one is running. */
  readonly installations: Installation[];
  /** One function per live timer or socket, which recreates it in the current installation. */
  readonly #attachments = new Set<() => void>();

  constructor(first: Installation) {
    this.installations = [first];
  }

  get world(): Installation {
    return this.installations.at(-1)!;
  }

  readonly now = (): Millis => this.world.now;

  readonly scheduleAt = (time: Millis, callback: () => void): (() => void) => {
    const attach = (): void => {
      this.world.cluster.clock.scheduleAt(time, () => {
        if (this.#attachments.delete(attach)) callback();
      });
    };
    this.#attachments.add(attach);
    attach();
    return () => void this.#attachments.delete(attach);
  };

  readonly defer = (callback: () => void): void => void this.scheduleAt(this.now(), callback);

  after(ms: number, callback: () => void): void {
    this.scheduleAt((this.now() + ms) as Millis, callback);
  }

  open(address: Address, onDatagram: OnDatagram): Network {
    let socket: Network;
    const attach = (): void => {
      socket = this.world.cluster.network.open(address, onDatagram);
    };
    this.#attachments.add(attach);
    attach();
    return {
      address,
      send: (datagrams) => socket.send(datagrams),
      close: () => {
        this.#attachments.delete(attach);
        socket.close();
      },
    };
  }

  /**
   * Replaces the cluster with `next`, whose nodes have the same addresses. The old nodes lose their
   * disks and never run again.
   */
  reinstall(next: Installation): void {
    next.cluster.clock.advance(this.now());
    this.installations.push(next);
    for (const attach of this.#attachments) attach();
  }
}
