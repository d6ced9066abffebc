/**
 * Checks the wire format against golden.txt, which contains one message of every kind and the
 * datagrams of a handshake. docs/internals/protocol.md quotes the same bytes.
 *
 * Any change to these bytes is a protocol change. It requires a new protocol version, and the
 * document must be updated to match.
 */
import { expect, test } from "bun:test";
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
    expect(body.toHex()).toBe(goldenHex.get(kind)!);
  });
}

function twoServers() {
  const wire = new Wire();
  const [one, two] = [1, 2].map((node) => wire.start(node, { node }));
  // The bytes were recorded with a release that used 30 more random numbers at startup.
  for (let count = 0; count < 30; count++) wire.random.below(2);
  return { wire, one, two };
}

const heartbeat = samples.find(({ kind }) => kind === "heartbeat").body;

const expectGolden = (sent, names: string[]) =>
  expect(sent.map(({ bytes }, at) => [names[at], bytes.toHex()])).toEqual(
    names.map((name) => [name, goldenHex.get(name)]),
  );

test("the handshake and an encrypted heartbeat match the golden bytes", () => {
  const { wire, one } = twoServers();
  const names = "hello challenge initiate respond confirm encrypted-heartbeat accepted";
  one.channel.send(wire.now, [
    { to: addressOf(2), receiver: 2, kind: "heartbeat", body: heartbeat },
  ]);
  wire.deliver();
  expectGolden(wire.recorded, names.split(" "));
});

test("a repeated key exchange matches the golden bytes", () => {
  const { wire, one } = twoServers();
  for (const _ of [1, 2]) {
    one.send(addressOf(2), 2, "heartbeat");
    wire.deliver();
    wire.wait(channelLimits.exchangeMs.max);
  }
  expectGolden(wire.recorded.slice(-4, -1), [
    "exchange-request",
    "exchange-response",
    "exchange-accepted",
  ]);
});

test("a streamed heartbeat and its acknowledgment match the golden bytes", () => {
  const { wire, one, two } = twoServers();
  one.send(addressOf(2), 2, "heartbeat");
  wire.deliver();
  wire.recorded.length = 0;
  one.stream(addressOf(2), 2, "heartbeat", heartbeat);
  wire.deliver();
  wire.wait(10);
  two.channel.send(wire.now, []);
  wire.deliver();
  expectGolden(wire.recorded, ["stream", "stream-ack"]);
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
  expect(explained.join("")).toBe(goldenHex.get("encrypted-heartbeat")!);
});

test("protocol.md states the current protocol version", () => {
  expect(protocol).toContain(`use version ${datagramVersion} of the protocol.`);
});
