/**
 * AddressMap caches its last lookup. These tests check that the cache never returns a stale result.
 */
import { expect, test } from "bun:test";
import { AddressMap } from "../../../src/base/address-map.ts";
import { seededRandom } from "../../../src/base/random.ts";

test("behaves like a Map, whether or not an address object is reused", () => {
  const random = seededRandom(1);
  const addresses = ["a", "a", "b"].flatMap((host) => [1, 2].map((port) => ({ host, port })));
  const map = new AddressMap();
  const model = new Map();
  for (let step = 0; step < 3000; step++) {
    const address = addresses[random.below(addresses.length)];
    const node = random.below(2);
    const key = `${address.host}:${address.port}/${node}`;
    const action = random.below(4);
    if (action === 0) {
      map.set(address, node, step);
      model.set(key, step);
    } else if (action === 1) {
      map.delete(address, node);
      model.delete(key);
    } else expect(map.get(address, node)).toBe(model.get(key));
  }
});
