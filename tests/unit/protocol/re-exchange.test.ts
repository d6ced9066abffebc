/** Tests that a channel repeats its key exchange, and that the layers above notice nothing. */
import { describe, expect, onTestFinished, spyOn, test } from "bun:test";
import { ChannelCipher } from "../../../src/protocol/channel/cipher.ts";
import { codes } from "../../../src/protocol/channel/handshake.ts";
import { channelLimits } from "../../../src/protocol/channel/limits.ts";
import { rekey } from "../../../src/protocol/channel/noise.ts";
import * as handshake from "../../../src/protocol/channel/noise-handshake.ts";
import { kindOfDatagram, nonceIn } from "../../../src/protocol/datagram.ts";
import * as encryption from "../../../src/protocol/encryption.ts";
import { deriveChildKey, issueKey } from "../../../src/protocol/named-keys.ts";
import { fc } from "../../support/harness/properties.ts";
import { addressOf, keys, keysOfRole, Wire } from "./wire.ts";

const { exchangeMs, exchangeRetryMs, exchangesPerTurn, keysMs, previousKeyMs } = channelLimits;
const minuteMs = 60_000;

const idOf = ({ bytes }) => bytes.subarray(4, 10).toHex();
const withCode = (sent, code: number) => sent.filter(({ bytes }) => bytes[3] === code);
const isResponse = ({ bytes }) => bytes[3] === codes.exchangeResponse;

function connected(ofClient = {}, ofServer = {}) {
  const wire = new Wire();
  const server = wire.start(1, { node: 1, ...ofServer });
  const client = wire.start(9, { ...ofClient });
  const request = (content = 1) => client.send(addressOf(1), 0, "request-batch", content);
  const respond = (content = 1) =>
    server.send(server.received[0].from, 0, "response-batch", content);
  const call = (content = 1, isLost = undefined) => {
    request(content);
    wire.deliver(isLost);
    respond(content);
    wire.deliver(isLost);
  };
  /** Runs `send`, and takes the first datagram that it sends off the network. */
  const hold = (send) => {
    send();
    return wire.sent.shift();
  };
  const ids = () =>
    new Set(wire.recorded.filter(({ bytes }) => kindOfDatagram(bytes) !== null).map(idOf));
  const expectUndisturbed = () =>
    expect([withCode(wire.recorded, codes.hello).length, client.lost, server.lost]).toEqual([
      1,
      [],
      [],
    ]);
  call(0);
  return { wire, server, client, request, respond, call, hold, ids, expectUndisturbed };
}

function spy(owner, name: string) {
  const mock = spyOn(owner, name);
  onTestFinished(() => mock.mockRestore());
  return mock;
}

test("captured keys open a channel's traffic until the next exchange, and none after it", () => {
  const created = spy(encryption, "takeCipherKey");
  const { wire, call } = connected();
  // The attacker has every key that either process has had so far, and derives their successors.
  const captured = created.mock.results.map(({ value }) => value);
  for (let at = 0; captured.length < 200; at++) captured.push(rekey(captured[at]));
  const isOpened = ({ bytes }) => {
    const sealed = { ciphertext: bytes.subarray(14, -16), tag: bytes.subarray(-16) };
    return captured.some((key) => encryption.decrypt(key, nonceIn(bytes), sealed) !== null);
  };
  const openedMinutes = [];
  for (let minute = 1; minute <= 25; minute++) {
    wire.wait(minuteMs);
    wire.recorded.length = 0;
    call(minute);
    if (wire.recorded.some(isOpened)) openedMinutes.push(minute);
  }
  expect(openedMinutes).toEqual([1, 2, 3, 4, 5, 6, 7, 8, 9, 10]);
});

const named = (() => {
  const { id, bytes } = issueKey(keys.of("peer")[0], new Uint8Array(32));
  return { kind: "named", bytes, keyInfo: { id, name: "shop", child: null } };
})();
const child = Uint8Array.of(1, 2, 3);

test.each([
  ["a role key", keysOfRole("reader")],
  ["a named key", encryption.keysOf(named)],
  [
    "a child key",
    encryption.keysOf({
      ...named,
      bytes: deriveChildKey(named.bytes, child),
      keyInfo: { ...named.keyInfo, child },
    }),
  ],
])("a client with %s gets new keys every ten minutes, and keeps its identity", (_, keys) => {
  const { wire, server, client, call, ids, expectUndisturbed } = connected({ keys });
  for (let minute = 1; minute <= 35; minute++) {
    wire.wait(minuteMs);
    call(minute);
  }
  expect([ids().size, client.received.length, server.received.length]).toEqual([4, 36, 36]);
  expect(server.received.at(-1)).toEqual({ ...server.received[0], body: Uint8Array.of(35) });
  expect([client.dropped, server.dropped]).toEqual([[], []]);
  expectUndisturbed();
});

test.each(["request", "respond"])("a channel that only carries a %s gets new keys too", (step) => {
  const { wire, ids, ...steps } = connected();
  wire.wait(exchangeMs.max);
  for (const content of [1, 2]) {
    steps[step](content);
    wire.deliver();
  }
  expect(ids().size).toBe(2);
});

test("an idle channel sends nothing and sets no timer, even if its request is lost", () => {
  const { wire, client, server, call } = connected();
  const expectSilence = () => {
    wire.wait(3 * exchangeMs.max);
    for (const { channel } of [client, server]) {
      channel.send(wire.now, []);
      expect([wire.sent, channel.nextDeadline]).toEqual([[], Number.POSITIVE_INFINITY]);
    }
  };
  expectSilence();
  call(1, isResponse);
  expectSilence();
});

test("an unanswered request is repeated once per interval, while the old keys carry the traffic", () => {
  const { wire, client, call, ids } = connected();
  wire.wait(exchangeMs.max);
  for (let step = 0; step < 12; step++) {
    call(1, isResponse);
    wire.wait(exchangeRetryMs / 4);
  }
  const requests = withCode(wire.recorded, codes.exchangeRequest);
  expect([requests.length, ids().size, client.received.length]).toEqual([3, 1, 13]);
  call();
  expect(ids().size).toBe(2);
});

describe("the old keys", () => {
  test.each([
    [previousKeyMs - keysMs, [0, 2, 3, 1]],
    [previousKeyMs, [0, 2, 3]],
  ])("open a late datagram only briefly, and its loss harms nothing (%d ms)", (ms, expected) => {
    const { wire, client, server, request, respond, call, hold, expectUndisturbed } = connected();
    wire.wait(exchangeMs.max);
    const late = [hold(() => respond(1)), hold(() => request(1))];
    call(2);
    wire.wait(ms);
    call(3);
    wire.sent.push(...late, ...late);
    wire.deliver();
    expect([client.contents, server.contents]).toEqual([expected, expected]);
    expectUndisturbed();
  });

  test("expire on time even if the channel stays busy", () => {
    const { wire, client, server, request, respond, call, hold } = connected();
    wire.wait(exchangeMs.max);
    const late = [hold(() => respond(1)), hold(() => request(1))];
    for (let ms = 0; ms < previousKeyMs; ms += keysMs) {
      call(2);
      wire.wait(keysMs);
    }
    wire.sent.push(...late);
    wire.deliver();
    expect([...client.contents, ...server.contents]).not.toContain(1);
  });

  test("can be reported as unknown without closing the channel", () => {
    const { wire, client, request, call, hold, expectUndisturbed } = connected();
    wire.wait(exchangeMs.max);
    const late = hold(() => request(1));
    // The client does not hear the new keys, so only the server erases the old ones.
    wire.deliver(({ bytes, to }) => bytes[3] === codes.accepted && to.host === client.address.host);
    wire.wait(previousKeyMs);
    wire.sent.push(late);
    wire.deliver();
    call(2);
    expect([withCode(wire.recorded, codes.unknown).length, client.contents]).toEqual([1, [0, 2]]);
    expectUndisturbed();
  });

  test("are erased on both sides, even if the channel is silent after the exchange", () => {
    const { wire, client, server, request } = connected();
    wire.wait(exchangeMs.max);
    request();
    wire.deliver();
    const erase = spy(ChannelCipher.prototype, "erase");
    wire.wait(previousKeyMs);
    for (const { channel } of [client, server]) channel.send(wire.now, []);
    expect(erase).toHaveBeenCalledTimes(2);
  });

  test("are erased even if the next exchange comes before they expire", () => {
    const limit = { datagramsMax: 20 };
    const { wire, client, server, call, ids } = connected(limit, limit);
    const erase = spy(ChannelCipher.prototype, "erase");
    while (ids().size < 3) call();
    wire.wait(previousKeyMs);
    for (const { channel } of [client, server]) channel.send(wire.now, []);
    expect(erase).toHaveBeenCalledTimes(4);
  });

  test("stay valid for as long as the responder has not heard of the switch", () => {
    const { wire, client, request, respond, expectUndisturbed } = connected();
    wire.wait(exchangeMs.max);
    request();
    wire.deliver(({ bytes }) => bytes[3] === codes.accepted);
    for (const content of [1, 2, 3]) {
      wire.wait((3 * channelLimits.rekeyMs) / 4);
      respond(content);
      wire.deliver();
    }
    expect(client.contents).toEqual([0, 1, 2, 3]);
    expectUndisturbed();
  });

  test.each([
    ["during", isResponse],
    ["after", undefined],
  ])("and the new keys are both erased if the secret is retired %s an exchange", (_, isLost) => {
    let accepted = keys;
    const { wire, server, call } = connected({}, { keys: { of: (role) => accepted.of(role) } });
    wire.wait(exchangeMs.max);
    call(1, isLost);
    const erase = spy(ChannelCipher.prototype, "erase");
    accepted = encryption.keysOf();
    wire.wait(keysMs);
    server.channel.send(wire.now, []);
    expect(erase).toHaveBeenCalledTimes(2);
  });
});

test("someone who has only the channel's keys cannot run an exchange", () => {
  const { wire, server, call, ids } = connected();
  const { reExchangeSecretsOf } = handshake;
  spy(handshake, "reExchangeSecretsOf").mockImplementationOnce((_, id) =>
    reExchangeSecretsOf(encryption.toRoleKey(new Uint8Array(32)), id),
  );
  wire.wait(exchangeMs.max);
  call();
  expect([server.dropped, ids().size]).toEqual([["wrong-key"], 1]);
});

test("a responder that restarts right after an exchange is noticed", () => {
  const { wire, client, request, call } = connected();
  wire.wait(exchangeMs.max);
  call();
  const restarted = wire.start(1, { node: 1 });
  for (const content of [2, 3]) {
    request(content);
    wire.deliver();
  }
  expect([restarted.contents, client.lost.length]).toEqual([[3], 1]);
});

test("a channel that would run out of datagram numbers gets new keys instead of being closed", () => {
  for (const step of ["request", "respond"]) {
    const limit = { datagramsMax: 20 };
    const { wire, client, server, expectUndisturbed, ...steps } = connected(limit, limit);
    for (let content = 1; content <= 100; content++) {
      steps[step](content);
      wire.deliver();
    }
    expect(client.received.length + server.received.length).toBe(102);
    expect(withCode(wire.recorded, codes.exchangeRequest).length).toBeLessThan(15);
    expectUndisturbed();
  }
});

test("a channel whose exchange fails is closed before it uses more numbers than it has", () => {
  const { wire, client } = connected({ datagramsMax: 20 }, { datagramsMax: 20 });
  for (let count = 0; count < 30; count++) {
    client.send(addressOf(1), 0, "request-batch");
    wire.deliver(({ bytes }) => bytes[3] === codes.exchangeRequest);
  }
  const requests = wire.recorded.filter(({ bytes }) => kindOfDatagram(bytes) === "request-batch");
  expect(Math.max(...requests.map(({ bytes }) => bytes[10]))).toBe(20);
});

test("the exchanges of many clients wait their turn, and are computed once each", () => {
  const wire = new Wire();
  const server = wire.start(1, { node: 1 });
  const clients = Array.from({ length: 2 * exchangesPerTurn + 5 }, (_, at) => wire.start(10 + at));
  const requestAll = () => {
    for (const client of clients) client.send(addressOf(1), 0, "request-batch");
    wire.deliver();
  };
  const turn = () => {
    server.channel.send(wire.now, []);
    wire.deliver();
    return withCode(wire.recorded, codes.exchangeResponse).length;
  };
  requestAll();
  for (const _ of [1, 2, 3]) turn();
  for (const ms of [exchangeMs.max, exchangeRetryMs]) {
    wire.wait(ms);
    requestAll();
  }
  expect(server.received).toHaveLength(3 * clients.length);
  expect([turn(), turn(), turn()]).toEqual([2 * exchangesPerTurn, clients.length, clients.length]);
  // The second request of each waiting client found the first one in the queue.
  expect(server.dropped).toEqual(Array(clients.length - exchangesPerTurn).fill("repeated"));
});

test("an incomplete burst is not mixed up with the burst that has its number after an exchange", () => {
  const { wire, server, client, call } = connected();
  const stream = (content) =>
    client.stream(addressOf(1), 0, "request-batch", new Uint8Array(2000).fill(content));
  // Each burst is the third datagram under its keys. A duplicate would complete the first one.
  stream(1);
  const parts = wire.sent.splice(0);
  server.receive(parts[0]);
  wire.wait(200);
  for (const _ of [1, 2]) {
    wire.wait(1000);
    for (const { channel } of [client, server, client]) {
      channel.send(wire.now, []);
      wire.deliver();
    }
  }
  wire.wait(exchangeMs.max);
  call(2);
  call(3);
  stream(4);
  const numberOf = ({ bytes }) => bytes[10];
  expect([parts.length, numberOf(wire.sent[0])]).toEqual([2, numberOf(parts[0])]);
  wire.deliver();
  expect([server.contents, server.dropped]).toEqual([[0, 1, 2, 3, 4], []]);
});

test("whatever is lost, repeated or reordered around an exchange, both streams continue in order", async () => {
  const kind = fc.constantFrom("deliver", "deliver", "deliver", "drop", "copy", "stream", "wait");
  const actions = fc.array(fc.tuple(kind, fc.nat(50)), { maxLength: 60, size: "max" });
  await fc.assert(
    fc.property(actions, (steps) => {
      const { wire, client, server, ids, expectUndisturbed } = connected();
      const contents = [0];
      const stream = () => {
        const body = new Uint8Array(2000).fill(contents.length);
        contents.push(contents.length);
        client.stream(addressOf(1), 0, "request-batch", body);
        server.stream(server.received[0].from, 0, "response-batch", body);
      };
      const wait = (ms: number) => {
        wire.wait(ms);
        for (const { channel } of [client, server]) channel.send(wire.now, []);
      };
      wait(exchangeMs.max);
      stream();
      for (const [kind, at] of steps) {
        if (kind === "stream") stream();
        else if (kind === "wait") wait(5 * at);
        else if (wire.sent.length > 0) {
          const [sent] = wire.sent.splice(at % wire.sent.length, 1);
          if (kind === "copy") wire.sent.push(sent);
          if (kind !== "drop")
            (sent.to.host === client.address.host ? client : server).receive(sent);
        }
      }
      for (let round = 0; round < 30; round++) {
        if (round % 10 === 0) stream();
        wire.deliver();
        wait(200);
      }
      expect([client.contents, server.contents]).toEqual([contents, contents]);
      expect(ids().size).toBeGreaterThan(1);
      expect(idOf(wire.recorded.at(-1))).not.toBe([...ids()][0]);
      expectUndisturbed();
    }),
    { numRuns: 60 },
  );
});
