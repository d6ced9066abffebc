/**
 * Opens channels between our implementation and Go's flynn/noise, in both roles. The Go library
 * computes every Noise message. This file puts them into datagrams as the headers of
 * src/protocol/channel describe, without using our encoders.
 */
import { afterAll, describe, expect, test } from "bun:test";
import { createHmac, randomBytes } from "node:crypto";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { Readable } from "node:stream";
import { prepareGoProgram } from "../../../scripts/shared/go-programs.ts";
import { thisMachine } from "../../../src/platform/secure-socket.ts";
import { channelLimits } from "../../../src/protocol/channel/limits.ts";
import { lacks } from "../../support/harness/skip.ts";
import { addressOf, keys } from "../../unit/protocol/wire.ts";

const built = await prepareGoProgram(join(import.meta.dir, "oracle"), [
  "github.com/flynn/noise@v1.1.0",
]);
if (built.kind === "unavailable") process.stderr.write(`${built.reason}\n`);

const bytes = (...parts: (string | Uint8Array)[]) =>
  Buffer.concat(parts.map((part) => (typeof part === "string" ? Buffer.from(part, "hex") : part)));
const hmac = (key: Uint8Array, text: string | Uint8Array) =>
  createHmac("sha256", key).update(text).digest();

const roleKey = keys.of("peer")[0].bytes;
const psk = hmac(roleKey, "rusty-boat noise key, version 1");
const withMac = (message: Buffer) => bytes(message, hmac(roleKey, message).subarray(0, 16));
const [heartbeat, confirm, accepted] = [0x07, 0xfb, 0xf3];
const [exchangeRequest, exchangeResponse] = [0xfd, 0xfe];

describe.skipIf(lacks("Go and the module github.com/flynn/noise", built.kind === "available"))(
  "a channel to an independent Noise library",
  () => {
    /** Returns a function that sends a command to a Go process, which is started on demand. */
    function createOracle() {
      let oracle: Bun.Subprocess<"pipe", "pipe", "inherit"> | undefined;
      let replies: AsyncIterator<string>;
      afterAll(() => oracle?.kill());
      return async (...words: (string | number | Uint8Array)[]): Promise<Buffer> => {
        if (oracle === undefined) {
          oracle = Bun.spawn([join(built.folder, "oracle")], { stdin: "pipe", stderr: "inherit" });
          replies = createInterface(Readable.fromWeb(oracle.stdout))[Symbol.asyncIterator]();
        }
        const text = words.map((word) => (word instanceof Uint8Array ? word.toHex() : word));
        oracle.stdin.write(`${text.join(" ")}\n`);
        const { value, done } = await replies.next();
        if (done) throw new Error(`the Go library rejected: ${text.join(" ")}`);
        return bytes(value);
      };
    }
    const [go, other] = [createOracle(), createOracle()];

    /** Starts node 1 of cluster 5, with the same key generation as in production. */
    function startNode() {
      const sent: Buffer[] = [];
      const clock = { now: 0 };
      const channels = thisMachine.openChannels({
        me: { cluster: 5, node: 1, incarnation: 7 },
        keys,
        random: thisMachine.random(),
        streams: { sizes: { base: 1200, max: 1200 }, acceptsSegments: false },
        transmit: (datagrams) => sent.push(...datagrams.map((one) => bytes(one.bytes))),
      });
      return {
        sent,
        clock,
        receive: (datagram: Buffer) =>
          channels.receive(clock.now, addressOf(2), new Uint8Array(datagram)),
        send: (body: Uint8Array) =>
          channels.send(clock.now, [{ to: addressOf(2), receiver: 2, kind: "heartbeat", body }]),
      };
    }

    const nonceOf = (code: number, number: number) => 2 ** 40 + code * 2 ** 32 + number;

    async function seal(id: Buffer, code: number, number: number, body: Buffer, peer = go) {
      const header = bytes("524201", Uint8Array.of(code), id, Uint8Array.of(number, 0, 0, 0));
      return bytes(header, await peer("encrypt", nonceOf(code, number), body));
    }

    function unseal(code: number, datagram: Buffer, peer = go) {
      expect(datagram[3]).toBe(code);
      return peer("decrypt", nonceOf(code, datagram.readUInt32LE(10)), datagram.subarray(14));
    }

    /** Sends a heartbeat in each direction, under each of three successive keys. */
    async function exchangeHeartbeats(node, id: Buffer) {
      for (const number of [2, 3, 4]) {
        const [theirs, ours] = [randomBytes(100), randomBytes(200)];
        expect(node.receive(await seal(id, heartbeat, number, theirs))).toMatchObject([
          { sender: { cluster: 5, node: 2, incarnation: 9 }, body: new Uint8Array(theirs) },
        ]);
        node.send(ours);
        expect(await unseal(heartbeat, node.sent.pop())).toEqual(ours);
        node.clock.now += channelLimits.rekeyMs;
        await go("rekey");
      }
    }

    const handshakes = 50;

    test("works with the library as the initiator", async () => {
      for (let count = 0; count < handshakes; count++) {
        const node = startNode();
        const nonce = randomBytes(16);
        node.receive(bytes("524201f0", "00", nonce, new Uint8Array(47)));
        const challenge = node.sent.pop();
        const [cookie, identity] = [challenge.subarray(20, 36), challenge.subarray(36, 50)];
        const fields = bytes("524201f9", "0000", nonce, cookie, new Uint8Array(32));
        await go("start", "initiator", bytes(identity, fields), psk);
        node.receive(bytes(fields, await go("write", "")));
        const respond = node.sent.pop();
        expect(respond).toEqual(withMac(respond.subarray(0, -16)));
        expect(await go("read", respond.subarray(10, -16))).toEqual(bytes("01"));
        const id = cookie.subarray(0, 6);
        node.receive(await seal(id, confirm, 1, bytes("00", "0200", "090000000000")));
        expect(await unseal(accepted, node.sent.pop())).toEqual(bytes(""));
        await exchangeHeartbeats(node, id);

        // The Go program keeps one session, so a second process repeats the exchange.
        await other(
          "start",
          "initiator",
          bytes(Buffer.from("rusty-boat key re-exchange"), id),
          psk,
        );
        node.receive(await seal(id, exchangeRequest, 5, await other("write", "")));
        await other("read", await unseal(exchangeResponse, node.sent.pop()));
        const nextId = (await other("hash")).subarray(0, 6);
        node.receive(await seal(nextId, accepted, 1, bytes(""), other));
        expect(await unseal(accepted, node.sent.pop(), other)).toEqual(bytes(""));
      }
    });

    test("works with the library as the responder", async () => {
      for (let count = 0; count < handshakes; count++) {
        const node = startNode();
        node.send(Uint8Array.of(42));
        const nonce = node.sent.pop().subarray(5, 21);
        const cookie = bytes(randomBytes(10), Buffer.from("Noise1"));
        const identity = bytes("050000000000", "0200", "090000000000");
        node.receive(withMac(bytes("524201f5", nonce, cookie, identity)));
        const initiate = node.sent.pop();
        await go("start", "responder", bytes(identity, initiate.subarray(0, -48)), psk);
        expect(await go("read", initiate.subarray(-48))).toEqual(bytes(""));
        const id = cookie.subarray(0, 6);
        node.receive(withMac(bytes("524201fa", id, await go("write", "00"))));
        expect(await unseal(confirm, node.sent[0])).toEqual(bytes("01", "0100", "070000000000"));
        expect(await unseal(heartbeat, node.sent[1])).toEqual(bytes("2a"));
        await exchangeHeartbeats(node, id);
      }
    });
  },
);
