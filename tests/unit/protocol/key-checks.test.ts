/**
 * Channels check once a second whether their keys are still accepted. Each lookup of a key can
 * access the key file.
 */
import { expect, mock, test } from "bun:test";
import { seededRandom } from "../../../src/base/random.ts";
import { keysOf } from "../../../src/protocol/encryption.ts";
import { SecureChannels } from "../../../src/protocol/secure-channels.ts";

test("a client looks up only the keys of its own role, once a second", () => {
  const of = mock(keysOf({ kind: "client", bytes: new Uint8Array(32) }).of);
  const channels = new SecureChannels({
    me: { cluster: 0, node: 0, incarnation: 1 },
    keys: { of },
    random: seededRandom(1),
    streams: { sizes: { base: 1200, max: 1200 }, acceptsSegments: false },
    transmit: () => {},
  });
  of.mockClear();
  for (let now = 0; now < 3000; now += 100) channels.send(now, []);
  expect(of.mock.calls).toEqual([["client"], ["client"], ["client"]]);
});
