/** Tests how long the gateway remembers the tokens of etcd's Auth API. */
import { afterEach, expect, test } from "bun:test";
import { Tokens, tokenLimits } from "../../../src/gateway/etcd/auth/tokens.ts";

const limits = { ...tokenLimits };
afterEach(() => Object.assign(tokenLimits, limits));

test("if too many tokens are in use, the least recently used token is forgotten", () => {
  tokenLimits.knownMax = 2;
  let now = 1e12;
  const tokens = new Tokens({ of: () => [{ bytes: new Uint8Array(32) }] }, () => now);
  const [a, b, c] = ["a", "b", "c"].map((caller) => tokens.issue(caller));
  for (const token of [a, b, a, c]) {
    now += tokenLimits.validMs / 5;
    expect(tokens.verify(token)).not.toBeNull();
  }
  // Going by their issue time, all three tokens have now expired. A token stays valid only if the
  // gateway remembers its last use.
  now += tokenLimits.validMs / 2;
  expect([b, a, c].map((token) => tokens.verify(token))).toEqual([null, "a", "c"]);
});
