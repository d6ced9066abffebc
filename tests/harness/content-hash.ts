/** The reference for the content hash of a store. */
import type { Revision } from "../../src/base/ids.ts";
import { addToHash, hashItem, hashKey } from "../../src/store/keys/content-hash.ts";

type Contents = {
  readonly keys: Iterable<
    readonly [string, { readonly value: Uint8Array; readonly revision: Revision }]
  >;
};

/** Calculates the hash from scratch, to verify the one that is updated incrementally. */
export function computeContentHash({ keys }: Contents): number {
  let sum = 0;
  for (const [key, { value, revision }] of keys) {
    const range = { bytes: value, from: 0, to: value.length };
    sum = addToHash(sum, hashItem(hashKey(key), range, revision));
  }
  return sum;
}
