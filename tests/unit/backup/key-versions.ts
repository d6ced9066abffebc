/** Builds key versions with values of a given size. */
import { keyVersion } from "../../support/harness/key-versions.ts";

export const plain = keyVersion("k", 2, "");
export const version = (key, bytes, fields = {}) => ({
  ...plain,
  key,
  value: new Uint8Array(bytes),
  ...fields,
});
