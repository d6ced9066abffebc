/**
 * Checks the wire format against golden.txt, which contains one message of every kind and the
 * datagrams of a handshake. docs/internals/protocol.md quotes the same bytes.
 *
 * Any change to these bytes is a protocol change. It requires a new protocol version, and the
 * document must be updated to match.
 */
import { expect, test } from "bun:test";
import { toHex } from "../../../src/base/bytes.ts";
import { channelLimits } from "../../../src/protocol/channel/limits.ts";
import { datagramKinds, datagramVersion } from "../../../src/protocol/datagram.ts";
import { samples } from "./samples.ts";
import { addressOf, Wire } from "./wire.ts";

const golden = await Bun.file(`${import.meta.dir}/golden.txt`).text();
const protocol = await Bun.file(`${import.meta.dir}/../../../docs/internals/protocol.md`).text();

const goldenHex = new Map(
  golden
    .trim()
    .split("\n")
    .map((line) => line.split(/ +/) as [string, string]),
);

test("every kind of datagram has a sample", () => {
  expect(samples.map(({ kind }) => kind).sort()).toEqual([...datagramKinds].sort());
});

for (const { kind, body } of samples) {
  test(`the ${kind} sample encodes to its golden bytes`, () => {
    expect(toHex(body)).toBe(goldenHex.get(kind)!);
  });
}

/** Starts two servers. `release` selects the handshake and whether the channel has a stream. */
function twoServers(release) {
  const wire = new Wire();
  const [one, two] = [1, 2].map((node) => wire.start(node, { node, ...release }));
  // The legacy bytes were recorded with a release that used 30 more random numbers at startup.
  for (let count = 0; count < 30; count++) wire.random.below(2);
  return { wire, one, two };
}

const heartbeat = samples.find(({ kind }) => kind === "heartbeat").body;

const expectGolden = (sent, names: string[]) =>
  expect(sent.map(({ bytes }, at) => [names[at], toHex(bytes)])).toEqual(
    names.map((name) => [name, goldenHex.get(name)]),
  );

test.each([
  [
    "Noise",
    { hasStreams: true, supportsReExchange: false, checksOrder: false },
    "noise-hello noise-challenge initiate respond confirm noise-heartbeat noise-accepted",
  ],
  ["legacy", { supportsNoise: false }, "hello challenge open encrypted-heartbeat accepted"],
])("the %s handshake and an encrypted heartbeat match the golden bytes", (_, release, names) => {
  const { wire, one } = twoServers(release);
  one.channel.send(wire.now, [
    { to: addressOf(2), receiver: 2, kind: "heartbeat", body: heartbeat },
  ]);
  wire.deliver();
  expectGolden(wire.recorded, names.split(" "));
});

test("a repeated key exchange and its announcement match the golden bytes", () => {
  const { wire, one } = twoServers({ hasStreams: true, checksOrder: false });
  for (const _ of [1, 2]) {
    one.send(addressOf(2), 2, "heartbeat");
    wire.deliver();
    wire.wait(channelLimits.exchangeMs.max);
  }
  expectGolden(
    [wire.recorded[3], ...wire.recorded.slice(-4, -1)],
    ["exchange-respond", "exchange-request", "exchange-response", "exchange-accepted"],
  );
});

test("a stream handshake, a streamed heartbeat and its acknowledgment match the golden bytes", () => {
  const { wire, one, two } = twoServers({ hasStreams: true, supportsNoise: false });
  one.send(addressOf(2), 2, "heartbeat");
  wire.deliver();
  const handshake = wire.recorded.splice(0).slice(0, 3);
  one.stream(addressOf(2), 2, "heartbeat", heartbeat);
  wire.deliver();
  wire.wait(10);
  two.channel.send(wire.now, []);
  wire.deliver();
  const names = ["stream-hello", "stream-challenge", "stream-open", "stream", "stream-ack"];
  expectGolden([...handshake, ...wire.recorded], names);
});

test("protocol.md quotes all of the golden bytes", () => {
  expect(protocol).toContain(golden.trim());
});

/**
 * The hex column of the table in protocol.md that annotates one datagram:
 * `| offset | hex | field |`.
 */
const explained = [...protocol.matchAll(/^\| +\d+ \| `([0-9a-f ]+)` \|/gm)].map(([, cell]) =>
  cell!.replaceAll(" ", ""),
);

test("protocol.md explains every byte of the encrypted heartbeat", () => {
  expect(explained.join("")).toBe(goldenHex.get("noise-heartbeat")!);
});

test("protocol.md states the current protocol version", () => {
  expect(protocol).toContain(`use version ${datagramVersion} of the protocol.`);
});
