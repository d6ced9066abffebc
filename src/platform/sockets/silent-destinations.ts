/** Finds the addresses to which a client has been sending for a long time without any response. */
import { type Address, addressesEqual } from "../../base/address.ts";
import { distantPast, type Millis } from "../../base/ids.ts";

export const silenceLimits = {
  /** Only the seconds in which something is sent count, so an idle client finds no silence. */
  seconds: 10,
  destinationsMax: 128,
} as const;

type Destination = { readonly address: Address; seconds: number; countedAt: Millis };

export class SilentDestinations {
  /** A client has few nodes, so a search is faster than building a key for each datagram. */
  readonly #destinations: Destination[] = [];

  /** Returns true once for each period of silence. */
  onSent(to: Address, now: Millis): boolean {
    const destination = this.#find(to) ?? this.#add(to);
    if (now - destination.countedAt < 1000) return false;
    destination.countedAt = now;
    destination.seconds += 1;
    if (destination.seconds <= silenceLimits.seconds) return false;
    destination.seconds = 1;
    return true;
  }

  onReceived(from: Address): void {
    const known = this.#find(from);
    // A node that listens on all addresses can respond from another one.
    if (known !== null) known.seconds = 0;
    else for (const one of this.#destinations) if (one.address.port === from.port) one.seconds = 0;
  }

  #find(address: Address): Destination | null {
    for (const one of this.#destinations) if (addressesEqual(one.address, address)) return one;
    return null;
  }

  #add(address: Address): Destination {
    const added = { address, seconds: 0, countedAt: distantPast };
    if (this.#destinations.push(added) > silenceLimits.destinationsMax) this.#destinations.shift();
    return added;
  }
}
