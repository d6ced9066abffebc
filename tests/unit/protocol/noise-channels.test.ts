/**
 * Tests what the Noise handshake adds to a channel: forward secrecy, the refusal of older handshakes,
 * a bounded cost for unauthenticated senders, and the renewal of keys.
 */
import { describe, expect, test } from "bun:test";
import { concat, encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { noDeadline } from "../../../src/base/ids.ts";
import { ChannelCipher } from "../../../src/protocol/channel/cipher.ts";
import { codes, decodeChallenge } from "../../../src/protocol/channel/handshake.ts";
import { channelLimits } from "../../../src/protocol/channel/limits.ts";
import { writeRespond } from "../../../src/protocol/channel/noise-handshake.ts";
import { ephemeralKeyOf } from "../../../src/protocol/channel/x25519.ts";
import { kindOfDatagram, nonceIn } from "../../../src/protocol/datagram.ts";
import { decrypt, takeCipherKey } from "../../../src/protocol/encryption.ts";
import { fc } from "../../support/harness/properties.ts";
import { addressOf, keys, Wire } from "./wire.ts";

const { cookieMs, helloMs, keysMs, openMs, previousKeyMs, rekeyMs } = channelLimits;

function twoServers(ofOne = {}, ofTwo = {}) {
  const wire = new Wire();
  const one = wire.start(1, { node: 1, ...ofOne });
  const two = wire.start(2, { node: 2, ...ofTwo });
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
  function record() {
    const responder = recordingKeys(1);
    const { wire, one, two } = twoServers({}, responder);
    const body = encodeUtf8("a customer's password");
    one.channel.send(wire.now, [{ to: addressOf(2), receiver: 2, kind: "append-request", body }]);
    wire.deliver();
    expect(two.received).toHaveLength(1);
    return { recording: wire.recorded, privateKey: responder.generated[0] };
  }

  /**
   * Derives the keys from the secret and the recording, and returns the request
   * if they decrypt it. `privateKey` replaces the responder's ephemeral key.
   */
  function readRequest(recording, privateKey: Uint8Array): string | null {
    const [key] = keys.of("peer");
    const challenge = decodeChallenge(withCode(recording, codes.challenge)[0].bytes);
    const responder = { me: challenge.responder, key };
    const candidates = withCode(recording, codes.initiate).map(
      ({ bytes }) => writeRespond(bytes, responder, () => ephemeralKeyOf(privateKey)).session,
    );
    const { bytes } = recording.find((sent) => kindOfDatagram(sent.bytes) === "append-request");
    const sealed = { ciphertext: bytes.subarray(14, -16), tag: bytes.subarray(-16) };
    const body = candidates
      .map(({ toResponder }) => decrypt(toResponder, nonceIn(bytes), sealed))
      .find((plaintext) => plaintext !== null);
    return body === undefined ? null : toBinaryString(body);
  }

  const guess = new Uint8Array(32).fill(99);

  test("cannot read it, because that also takes an ephemeral private key", () => {
    const { recording, privateKey } = record();
    expect(readRequest(recording, guess)).toBeNull();
    expect(readRequest(recording, privateKey)).toBe("a customer's password");
    expect(Buffer.concat(recording.map(({ bytes }) => bytes)).includes(privateKey)).toBe(false);
  });
});

test("a challenge whose cookie lacks the marker opens no channel", () => {
  const { wire, one, two, beat } = twoServers();
  beat(1, ({ bytes }) => {
    if (bytes[3] === codes.challenge) decodeChallenge(bytes).cookie.fill(0);
    return false;
  });
  expect([one.dropped, two.received, wire.recorded.length]).toEqual([["old-release"], [], 2]);
});

describe("a message that is larger than a datagram", () => {
  const filled = (content: number, length = 5000) => new Uint8Array(length).fill(content);

  test("waits for the handshake, and stays in order", () => {
    const { wire, one, two } = twoServers();
    for (const content of [1, 2]) one.stream(addressOf(2), 2, "append-request", filled(content));
    expect(one.channel.streamTo(addressOf(2), 2).pendingSince).toBe(wire.now);
    wire.deliver();
    expect(two.received.map(({ body }) => body)).toEqual([filled(1), filled(2)]);
  });

  test.each([
    ["has expired", ({ wire }) => wire.wait(channelLimits.waitingMsMax)],
    ["is canceled", ({ one }) => one.channel.streamTo(addressOf(2), 2).cancelUnsent()],
  ])("stops waiting once it %s", (_, end) => {
    const servers = twoServers();
    const { wire, one, two, beat } = servers;
    one.stream(addressOf(2), 2, "append-request", filled(1));
    end(servers);
    one.channel.send(wire.now, []);
    expect(one.channel.streamTo(addressOf(2), 2).pendingSince).toBe(noDeadline);
    beat(2);
    expect(two.contents).toEqual([2]);
  });

  test("displaces the oldest one if too many bytes are waiting", () => {
    const { wire, one } = twoServers();
    const body = filled(1, channelLimits.waitingBytesMax / 2);
    const since = [0, 1, 2].map(() => {
      one.stream(addressOf(2), 2, "append-request", body);
      wire.wait(1);
      return one.channel.streamTo(addressOf(2), 2).pendingSince;
    });
    expect(since).toEqual([1000, 1000, 1001]);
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

test("whatever is dropped, replayed or edited during a handshake, no forged message arrives and the channel recovers", async () => {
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
  await fc.assert(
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
    const cipher = new ChannelCipher({ send: newKey(), receive: newKey() }, 0);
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
