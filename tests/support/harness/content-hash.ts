/** A reference implementation of the store's content hash. */
import type { Revision } from "../../../src/base/ids.ts";
import { addToHash, hashItem, hashKey } from "../../../src/store/keys/content-hash.ts";

type Contents = {
  readonly keys: Iterable<
    readonly [string, { readonly value: Uint8Array; readonly revision: Revision }]
  >;
};

/** Computes the hash from scratch, to verify the store's incrementally updated hash. */
export function computeContentHash({ keys }: Contents): number {
  let sum = 0;
  for (const [key, { value, revision }] of keys) {
    const range = { bytes: value, from: 0, to: value.length };
    sum = addToHash(sum, hashItem(hashKey(key), range, revision));
  }
  return sum;
}
