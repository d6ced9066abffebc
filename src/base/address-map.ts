/**
 * A map keyed by address and node ID. Unlike a `Map` keyed by the formatted address, it does not
 * allocate a string for each lookup.
 */
import type { Address } from "./address.ts";
import type { NodeId } from "./ids.ts";

export class AddressMap<Value> {
  readonly #byHost = new Map<string, Map<number, Value>>();

  get({ host, port }: Address, node: NodeId | 0): Value | undefined {
    return this.#byHost.get(host)?.get(keyOf(port, node));
  }

  set({ host, port }: Address, node: NodeId | 0, value: Value): void {
    const values = this.#byHost.get(host) ?? new Map<number, Value>();
    this.#byHost.set(host, values.set(keyOf(port, node), value));
  }

  delete({ host, port }: Address, node: NodeId | 0): void {
    const values = this.#byHost.get(host);
    if (values?.delete(keyOf(port, node)) && values.size === 0) this.#byHost.delete(host);
  }

  *values(): Generator<Value> {
    for (const values of this.#byHost.values()) yield* values.values();
  }
}

/** Packs a port and a node ID, 16 bits each, into one integer. */
const keyOf = (port: number, node: number): number => (node << 16) | port;
