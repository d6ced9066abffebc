/**
 * Tests what the Noise handshake adds to a channel: forward secrecy, protection against downgrades,
 * a bounded cost for unauthenticated senders, and the renewal of keys.
 */
import { describe, expect, test } from "bun:test";
import { concat, encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { ChannelCipher } from "../../../src/protocol/channel/cipher.ts";
import { codes, decodeChallenge } from "../../../src/protocol/channel/handshake.ts";
import { deriveLegacyKeys, openBytes } from "../../../src/protocol/channel/legacy-handshake.ts";
import { channelLimits } from "../../../src/protocol/channel/limits.ts";
import { writeRespond } from "../../../src/protocol/channel/noise-handshake.ts";
import { ephemeralKeyOf } from "../../../src/protocol/channel/x25519.ts";
import { kindOfDatagram, legacyNonceIn, nonceIn } from "../../../src/protocol/datagram.ts";
import { decrypt, keysOf, takeCipherKey } from "../../../src/protocol/encryption.ts";
import { fc } from "../../support/harness/properties.ts";
import { addressOf, keys, secretOf, Wire } from "./wire.ts";

const { cookieMs, helloMs, keysMs, openMs, previousKeyMs, rekeyMs } = channelLimits;
const old = { supportsNoise: false };

function twoServers(ofOne = {}, ofTwo = {}) {
  const wire = new Wire();
  const one = wire.start(1, { node: 1, hasStreams: true, ...ofOne });
  const two = wire.start(2, { node: 2, hasStreams: true, ...ofTwo });
  /** Sends a heartbeat from n1 to n2. */
  const beat = (content = 1, isLost = undefined) => {
    one.send(addressOf(2), 2, "heartbeat", content);
    wire.deliver(isLost);
  };
  return { wire, one, two, beat };
}

const withCode = (sent, code: number) => sent.filter(({ bytes }) => bytes[3] === code);

/** Returns process options that record the private keys which the process generates. */
function recordingKeys(seed: number) {
  const generated: Uint8Array[] = [];
  const newEphemeralKey = () => {
    generated.push(new Uint8Array(32).fill(8 * (seed + generated.length)));
    return ephemeralKeyOf(generated.at(-1));
  };
  return { generated, newEphemeralKey };
}

describe("someone who records a session and later obtains the secret", () => {
  function record(release) {
    const responder = recordingKeys(1);
    const { wire, one, two } = twoServers(release, responder);
    const body = encodeUtf8("a customer's password");
    one.channel.send(wire.now, [{ to: addressOf(2), receiver: 2, kind: "append-request", body }]);
    wire.deliver();
    expect(two.received).toHaveLength(1);
    return { recording: wire.recorded, privateKey: responder.generated[0] };
  }

  /**
   * Derives the keys of both handshakes from the secret and the recording, and returns the request
   * if any of them decrypts it. For Noise, `privateKey` stands in for the responder's ephemeral key.
   */
  function readRequest(recording, privateKey: Uint8Array): string | null {
    const [key] = keys.of("peer");
    const challenge = decodeChallenge(withCode(recording, codes.challengeWithStream)[0].bytes);
    const responder = { me: challenge.responder, key, hasStream: true };
    const candidates = [
      deriveLegacyKeys(key, challenge, { node: 1, incarnation: 101 }),
      ...withCode(recording, codes.initiate).map(
        ({ bytes }) => writeRespond(bytes, responder, () => ephemeralKeyOf(privateKey)).session,
      ),
    ];
    const { bytes } = recording.find((sent) => kindOfDatagram(sent.bytes) === "append-request");
    const sealed = { ciphertext: bytes.subarray(14, -16), tag: bytes.subarray(-16) };
    const body = candidates
      .flatMap(({ toResponder }) =>
        [nonceIn, legacyNonceIn].map((nonceOf) => decrypt(toResponder, nonceOf(bytes), sealed)),
      )
      .find((plaintext) => plaintext !== null);
    return body === undefined ? null : toBinaryString(body);
  }

  const guess = new Uint8Array(32).fill(99);

  test("can read it if it used the legacy handshake", () => {
    expect(readRequest(record(old).recording, guess)).toBe("a customer's password");
  });

  test("cannot read it if it used Noise, because that also takes an ephemeral private key", () => {
    const { recording, privateKey } = record({});
    expect(readRequest(recording, guess)).toBeNull();
    expect(readRequest(recording, privateKey)).toBe("a customer's password");
    expect(Buffer.concat(recording.map(({ bytes }) => bytes)).includes(privateKey)).toBe(false);
  });
});

describe("two processes that support Noise never use the legacy handshake", () => {
  const usesLegacy = (sent) =>
    withCode(sent, codes.open).some(({ bytes }) => bytes.length === openBytes);

  test("if any one bit of the hello or of the challenge is flipped [slow]", () => {
    for (const code of [codes.hello, codes.challengeWithStream]) {
      const { wire, one, two } = twoServers();
      one.send(addressOf(2), 2, "heartbeat");
      if (code !== codes.hello) two.receive(wire.sent.pop());
      const original = wire.sent.pop();
      for (let bit = 0; bit < 8 * original.bytes.length; bit++) {
        const bytes = original.bytes.with(bit >> 3, original.bytes[bit >> 3] ^ (1 << (bit & 7)));
        // Only the first valid challenge is answered, so each edited hello gets a new initiator.
        const initiator = code === codes.hello ? wire.start(1, { node: 1, hasStreams: true }) : one;
        initiator.send(addressOf(2), 2, "heartbeat");
        if (code === codes.hello) wire.sent[0].bytes[bit >> 3] ^= 1 << (bit & 7);
        else wire.sent = [{ ...original, bytes }];
        wire.deliver((sent) => sent.bytes[3] === codes.initiate);
        wire.wait(1);
      }
      expect(usesLegacy(wire.recorded)).toBe(false);
    }
  });

  test("if all Noise messages are dropped, however long that lasts", () => {
    const { wire, two, beat } = twoServers();
    for (let ms = 0; ms < 4 * cookieMs; ms += openMs) {
      beat(1, ({ bytes }) => bytes[3] === codes.initiate);
      wire.wait(openMs);
    }
    expect([usesLegacy(wire.recorded), two.received]).toEqual([false, []]);
    beat(2);
    expect(two.contents.at(-1)).toBe(2);
  });

  test("if a challenge from before the responder's upgrade is replayed", () => {
    const { wire, one, beat } = twoServers({}, old);
    beat();
    const [challenge] = withCode(wire.recorded.splice(0), codes.challengeWithStream);
    const upgraded = wire.start(2, { node: 2, hasStreams: true });
    beat(2, ({ bytes }) => bytes[3] === codes.hello);
    one.receive(challenge);
    wire.wait(helloMs);
    beat(3);
    expect([usesLegacy(wire.recorded), upgraded.contents]).toEqual([false, [3]]);
  });

  test.each([
    ["keeps asking", true],
    ["is idle", false],
  ])("if a challenge is held back until after the upgrade, while the initiator %s", (_, asks) => {
    const { wire, one, beat } = twoServers({}, old);
    const held = [];
    beat(1, (sent) => sent.bytes[3] === codes.challengeWithStream && held.push(sent) > 0);
    wire.start(2, { node: 2, hasStreams: true });
    wire.wait(channelLimits.nonceMs);
    if (asks) beat(2, () => true);
    one.receive(held[0]);
    beat(3);
    expect([usesLegacy(wire.recorded), one.dropped]).toEqual([false, ["late-challenge"]]);
  });

  test("if the hello is diverted to another node that runs an older release", () => {
    const { wire, one } = twoServers();
    const other = wire.start(3, { node: 3, hasStreams: true, ...old });
    one.send(addressOf(2), 2, "heartbeat");
    other.receive(wire.sent.pop());
    one.receive({ ...wire.sent.pop(), from: addressOf(2) });
    expect([wire.sent, one.dropped]).toEqual([[], ["wrong-receiver"]]);
  });
});

test("a node that is upgraded and rolled back is always reached with the best handshake it has", () => {
  const { wire, beat } = twoServers();
  for (const supportsNoise of [false, true, false, true]) {
    const two = wire.start(2, { node: 2, hasStreams: true, supportsNoise });
    wire.recorded.length = 0;
    for (const content of [1, 2]) beat(content);
    expect(two.contents.at(-1)).toBe(2);
    expect(withCode(wire.recorded, codes.open).length > 0).toBe(!supportsNoise);
  }
});

describe("if the legacy handshake is not allowed,", () => {
  function strictServer() {
    const policy = { isAllowed: false, refused: [] };
    const legacyPolicy = {
      allows: () => policy.isAllowed,
      onRefused: ({ remote, address }) => policy.refused.push([remote.node, address.host]),
    };
    return { policy, ...twoServers({ legacyPolicy }, old) };
  }

  test("an older process gets no channel in either direction, and is reported", () => {
    const { wire, one, two, beat, policy } = strictServer();
    beat();
    two.send(addressOf(1), 1, "heartbeat");
    wire.start(9, old).send(addressOf(1), 0, "request-batch", 1);
    wire.start(8).send(addressOf(1), 0, "request-batch", 2);
    wire.deliver();
    expect([one.contents, two.contents]).toEqual([[2], []]);
    expect(policy.refused).toEqual([
      [2, "10.0.0.2"],
      [2, "10.0.0.2"],
      [0, "10.0.0.9"],
    ]);
  });

  test("a process without the key cannot cause a report", () => {
    const { wire, one, policy } = strictServer();
    wire.start(9, old).send(addressOf(1), 0, "request-batch");
    wire.start(3, { node: 3, keys: keysOf(secretOf(1)), ...old });
    one.send(addressOf(3), 3, "heartbeat");
    wire.deliver(({ bytes }) => {
      if (bytes[3] === codes.open) bytes[bytes.length - 1] ^= 1;
      return false;
    });
    expect(policy.refused).toEqual([]);
  });

  test("channels that were opened while it was allowed are closed, and Noise channels stay", () => {
    const { wire, one, two, beat, policy } = strictServer();
    const client = wire.start(9);
    policy.isAllowed = true;
    client.send(addressOf(1), 0, "request-batch", 1);
    beat(1);
    policy.isAllowed = false;
    wire.wait(keysMs);
    two.send(addressOf(1), 1, "heartbeat", 2);
    client.send(addressOf(1), 0, "request-batch", 3);
    beat(4);
    expect([one.contents, two.contents]).toEqual([[1, 3], [1]]);
  });
});

describe("a key exchange", () => {
  function untilInitiate() {
    const responder = recordingKeys(1);
    const servers = twoServers({}, responder);
    const held = [];
    servers.beat(1, (sent) => sent.bytes[3] === codes.initiate && held.push(sent) > 0);
    return { ...servers, initiate: held[0], generated: responder.generated };
  }

  test("is not computed for a forged source address, or for an initiate that was altered", () => {
    const { wire, two, initiate, generated } = untilInitiate();
    two.receive({ ...initiate, from: addressOf(66) });
    expect(two.dropped).toEqual(["wrong-cookie"]);
    for (let at = 0; at < initiate.bytes.length; at++)
      two.receive({ ...initiate, bytes: initiate.bytes.with(at, initiate.bytes[at] ^ 2) });
    expect([generated, withCode(wire.sent, codes.respond)]).toEqual([[], []]);
  });

  test("is computed only once, however often the initiate is replayed", () => {
    const { wire, two, initiate, generated } = untilInitiate();
    for (let count = 0; count < 3; count++) two.receive(initiate);
    expect(wire.sent.map(({ bytes }) => bytes)).toEqual(Array(3).fill(wire.sent[0].bytes));
    expect(wire.sent[0].bytes.length).toBeLessThan(initiate.bytes.length);
    wire.deliver();
    two.receive(initiate);
    wire.wait(2 * cookieMs);
    two.receive(initiate);
    expect([generated.length, two.contents, wire.sent]).toEqual([1, [1], []]);
  });

  test("is not computed by the initiator for a forged respond, which does not stop the handshake", () => {
    let exchanges = 0;
    const { publicKey, agree } = ephemeralKeyOf(new Uint8Array(32).fill(1));
    const counted = (remote) => {
      exchanges += 1;
      return agree(remote);
    };
    const { one, two, beat } = twoServers({
      newEphemeralKey: () => ({ publicKey, agree: counted }),
    });
    beat(1, (sent) => {
      if (sent.bytes[3] !== codes.respond) return false;
      for (let at = 0; at < sent.bytes.length; at++)
        one.receive({ ...sent, bytes: sent.bytes.with(at, sent.bytes[at] ^ 1) });
      return false;
    });
    expect([exchanges, two.contents]).toEqual([1, [1]]);
  });

  test("waits its turn if many clients connect at once, while a node's handshake does not", () => {
    const { exchangesPerTurn } = channelLimits;
    const { wire, two, beat } = twoServers();
    const count = 2 * exchangesPerTurn + 5;
    for (let host = 10; host < 10 + count; host++)
      wire.start(host).send(addressOf(2), 0, "request-batch", host);
    wire.deliver();
    for (const sent of withCode(wire.recorded, codes.initiate)) two.receive(sent);
    beat();
    const served = [two.received.length];
    while (two.channel.nextDeadline <= wire.now) {
      two.channel.send(wire.now, []);
      wire.deliver();
      served.push(two.received.length);
    }
    expect(served).toEqual([exchangesPerTurn + 1, 2 * exchangesPerTurn + 1, count + 1]);
  });

  test("that is not confirmed in time is forgotten", () => {
    const { wire, two, beat } = twoServers();
    const held = [];
    beat(1, (sent) => (sent.bytes[3] === codes.confirm || held.length > 0) && held.push(sent) > 0);
    wire.wait(2 * cookieMs);
    for (const sent of held) two.receive(sent);
    expect(two.received).toEqual([]);
  });
});

test("a process cannot confirm a role that does not fit its node ID", () => {
  const wire = new Wire();
  const server = wire.start(1, { node: 1 });
  const twin = wire.start(2, { node: 1 });
  twin.send(addressOf(1), 1, "heartbeat");
  wire.deliver();
  expect([server.received, server.dropped[0]]).toEqual([[], "wrong-sender"]);
});

test.each([400, 900, 3000])(
  "a channel opens on a path with a round trip of %d ms",
  (roundTripMs) => {
    const { wire, one, two } = twoServers();
    const inFlight = [];
    for (let ms = 0; ms <= 3 * roundTripMs; ms += 50) {
      if (ms === 0 || roundTripMs > channelLimits.waitingMsMax)
        one.send(addressOf(2), 2, "heartbeat");
      while (inFlight[0]?.at <= ms) {
        const { sent } = inFlight.shift();
        (sent.to.host === one.address.host ? one : two).receive(sent);
      }
      inFlight.push(...wire.sent.splice(0).map((sent) => ({ sent, at: ms + roundTripMs / 2 })));
      wire.wait(50);
    }
    expect(two.received.length).toBeGreaterThan(0);
  },
);

test("whatever is dropped, replayed or edited during a handshake, no forged message arrives and the channel recovers", () => {
  const action = fc.record({
    kind: fc.constantFrom(
      "deliver",
      "deliver",
      "deliver",
      "drop",
      "edit",
      "replay",
      "join",
      "send",
    ),
    at: fc.nat(200),
    difference: fc.integer({ min: 1, max: 255 }),
  });
  fc.assert(
    fc.property(fc.array(action, { maxLength: 30, size: "max" }), (actions) => {
      const { wire, one, two, beat } = twoServers();
      const seen = [];
      let sentCount = 1;
      one.send(addressOf(2), 2, "heartbeat", sentCount);
      for (const { kind, at, difference } of actions) {
        const sent = kind === "replay" ? seen[at % seen.length] : wire.sent.shift();
        if (kind === "send" || sent === undefined) {
          wire.wait(helloMs);
          one.send(addressOf(2), 2, "heartbeat", ++sentCount);
        }
        if (sent === undefined) continue;
        seen.push(sent);
        let { bytes } = sent;
        const offset = at % bytes.length;
        if (kind === "edit") bytes = bytes.with(offset, bytes[offset] ^ difference);
        if (kind === "join") bytes = concat([bytes, seen[at % seen.length].bytes]);
        if (kind !== "drop")
          (sent.to.host === one.address.host ? one : two).receive({ ...sent, bytes });
      }
      wire.deliver();
      expect(withCode([...seen, ...wire.recorded], codes.open)).toEqual([]);
      expect(new Set(two.contents).size).toBe(two.contents.length);
      expect(two.contents.filter((content) => content < 1 || content > sentCount)).toEqual([]);
      wire.wait(openMs);
      beat(200);
      expect(two.contents.at(-1)).toBe(200);
    }),
    { numRuns: 150 },
  );
});

describe("the keys of a channel", () => {
  const handshakeCount = (wire) => withCode(wire.recorded, codes.hello).length;

  test("change without a handshake, and without losing a datagram or disturbing the stream", () => {
    const { wire, one, two, beat } = twoServers();
    beat(0);
    for (let round = 1; round <= 40; round++) {
      // Busy periods alternate with pauses of up to several intervals.
      wire.wait(round % 4 === 0 ? (round * rekeyMs) / 10 : rekeyMs / 3);
      beat(round);
      two.stream(addressOf(1), 1, "append-response", new Uint8Array(3000).fill(round));
      wire.deliver();
      one.channel.prepareClose(wire.now);
      wire.deliver();
      expect([one.contents.at(-1), two.contents.at(-1)]).toEqual([round, round]);
    }
    expect([handshakeCount(wire), one.dropped, two.dropped]).toEqual([1, [], []]);
  });

  test.each([
    [previousKeyMs - keysMs, [1, 3, 2]],
    [previousKeyMs, [1, 3]],
  ])(
    "decrypt a datagram that is overtaken by the next key only briefly (%d ms)",
    (ms, expected) => {
      const { wire, one, two, beat } = twoServers();
      beat(1);
      one.send(addressOf(2), 2, "heartbeat", 2);
      const [late] = wire.sent.splice(0);
      wire.wait(rekeyMs);
      beat(3);
      wire.wait(ms);
      two.receive(late);
      expect(two.contents).toEqual(expected);
    },
  );

  test("stop decrypting on time after a change, even if the channel stays busy", () => {
    const { wire, one, two, beat } = twoServers();
    beat(1);
    one.send(addressOf(2), 2, "heartbeat", 2);
    const [late] = wire.sent.splice(0);
    wire.wait(rekeyMs);
    for (let ms = 0; ms < previousKeyMs; ms += keysMs) {
      beat(3);
      wire.wait(keysMs);
    }
    two.receive(late);
    expect(two.contents).not.toContain(2);
  });

  test("are erased when the channel is idle, even if the other process has gone away", () => {
    const { wire, one, two, beat } = twoServers();
    beat(1);
    one.send(addressOf(2), 2, "heartbeat", 2);
    wire.wait(2 * rekeyMs);
    two.receive(wire.sent.pop());
    expect(two.contents).toEqual([1]);
  });

  test("are erased when the channel is closed", () => {
    const newKey = () => takeCipherKey(new Uint8Array(32));
    const cipher = new ChannelCipher("noise", { send: newKey(), receive: newKey() }, 0);
    cipher.erase();
    expect(() => cipher.seal(new Uint8Array(14), new Uint8Array(1))).toThrow("closed channel");
  });

  test.each([
    ["requests", 9],
    ["responses", 1],
  ])("are replaced by a new handshake after all %s were lost for several intervals", (_, host) => {
    const wire = new Wire();
    const server = wire.start(1, { node: 1 });
    const client = wire.start(9);
    const exchange = (content: number, isLost = undefined) => {
      client.send(addressOf(1), 0, "request-batch", content);
      wire.deliver(isLost);
      server.send(addressOf(9), 0, "response-batch", content);
      wire.deliver(isLost);
    };
    exchange(1);
    for (let interval = 0; interval < 5; interval++) {
      wire.wait(rekeyMs);
      exchange(2, ({ from }) => from.host === addressOf(host).host);
    }
    for (const content of [3, 4]) exchange(content);
    expect([server.contents.at(-1), client.contents.at(-1), handshakeCount(wire)]).toEqual([
      4, 4, 2,
    ]);
  });

  test("are replaced by a new handshake if a frozen receiver first reads an old datagram", () => {
    const { wire, one, two, beat } = twoServers();
    beat(1);
    one.send(addressOf(2), 2, "heartbeat", 2);
    const [old] = wire.sent.splice(0);
    for (let interval = 0; interval < 2; interval++) {
      // The sender's clock advances, and the receiver's clock stands still.
      one.channel.send(wire.now + (interval + 1) * rekeyMs, []);
      beat(3, () => true);
    }
    two.receive(old);
    for (const content of [4, 5, 6, 7]) beat(content);
    expect([two.contents, handshakeCount(wire)]).toEqual([[1, 2, 7], 2]);
  });

  test("are kept if a corrupted datagram arrives on a busy channel", () => {
    const { wire, two, beat } = twoServers();
    beat(1);
    const corrupt = ({ bytes }) => {
      bytes[20] ^= 1;
      return false;
    };
    for (const content of [2, 2, 3, 2, 2, 4]) beat(content, content === 2 ? corrupt : undefined);
    expect([two.contents, handshakeCount(wire)]).toEqual([[1, 3, 4], 1]);
    expect(two.dropped).toEqual(Array(4).fill("wrong-tag"));
  });
});

test("a channel that has renewed its key loses nothing after an outage of a few seconds", () => {
  const { wire, two, beat } = twoServers();
  const beatFor = (seconds, isLost = undefined) => {
    const before = two.received.length;
    for (let second = 0; second < seconds; second++) {
      wire.wait(1000);
      beat(1, isLost);
    }
    return two.received.length - before;
  };
  beatFor(rekeyMs / 1000 + 10);
  expect([beatFor(5, () => true), beatFor(3)]).toEqual([0, 3]);
});
