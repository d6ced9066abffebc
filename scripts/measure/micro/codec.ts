/** Encoding and decoding of the messages of a put. */

import { createSecretKey } from "node:crypto";
import { must } from "../../../src/base/assert.ts";
import { logIndex, nodeId, revision as toRevision } from "../../../src/base/ids.ts";
import {
  type ClientResponse,
  decodeRequestBatch,
  decodeResponseBatch,
  type OutgoingRequest,
  packRequests,
  packResponses,
} from "../../../src/protocol/client-messages.ts";
import { decodeCommand, encodeCommand, isPlainPut } from "../../../src/protocol/command.ts";
import { decrypt, encrypt } from "../../../src/protocol/encryption.ts";
import { decodeMessage, encodeMessage } from "../../../src/protocol/peer-messages.ts";
import type { Message } from "../../../src/raft/message.ts";
import { firstTerm, Puts } from "../puts.ts";
import { type Case, repeated } from "./case.ts";
import { batchEntries } from "./raft.ts";

const inputs = 64;
const bodyBytesMax = 59_000;
const [leader, follower] = [nodeId(1), nodeId(2)];
const ends = { from: leader, to: follower };

export function codecCases(): readonly Case[] {
  const source = new Puts({ keys: 10_000, valueBytes: 64, order: "chance" });
  source.command();
  const commands = many(() => source.command());
  const encoded = commands.map(encodeCommand);
  return [
    repeated("codec: a put's command to bytes", commands, encodeCommand),
    repeated("codec: a put's command from bytes", encoded, decodeCommand),
    ...appendCases(source),
    ...clientCases(source),
    ...encryptionCases(),
  ];
}

function appendCases(source: Puts): readonly Case[] {
  const messages = many(() => appendRequest(source));
  const bodies = messages.map((message) => encodeMessage(message).slice());
  const what = `an append of ${batchEntries} entries`;
  return [
    repeated(`codec: ${what} to bytes`, messages, encodeMessage),
    repeated(`codec: ${what} from bytes`, bodies, (body) =>
      must(decodeMessage("append-request", body, ends), "it is whole"),
    ),
  ];
}

function appendRequest(source: Puts): Message {
  const previous = { index: logIndex(source.next - 1), term: firstTerm };
  const entries = source.entries(batchEntries);
  const commit = previous.index;
  return {
    kind: "append-request",
    ...ends,
    term: firstTerm,
    previous,
    entries,
    commitIndex: commit,
  };
}

function clientCases(source: Puts): readonly Case[] {
  const requests = many(() => batchOf((id) => request(source, id)));
  const requestBodies = requests.map((batch) => onlyBody(packRequests(batch, bodyBytesMax)));
  const responses = many(() => batchOf(response));
  const responseBodies = responses.map((batch) => onlyBody(packResponses(batch, bodyBytesMax)));
  const [asks, answers] = [`${batchEntries} requests of clients`, `${batchEntries} replies`];
  return [
    repeated(`codec: ${asks} to bytes`, requests, (batch) => packRequests(batch, bodyBytesMax)),
    repeated(`codec: ${asks} from bytes`, requestBodies, decodeRequestBatch),
    repeated(`codec: ${answers} to bytes`, responses, (all) => packResponses(all, bodyBytesMax)),
    repeated(`codec: ${answers} from bytes`, responseBodies, decodeResponseBatch),
  ];
}

function encryptionCases(): readonly Case[] {
  const [key, nonce] = [createSecretKey(new Uint8Array(32)), new Uint8Array(12)];
  return [50, 1200, 50_000].flatMap((bytes) => {
    const bodies = many((at) => new Uint8Array(bytes).fill(at));
    const encrypted = bodies.map((body) => encrypt(key, nonce, body));
    return [
      repeated(`encrypt ${bytes} bytes`, bodies, (body) => encrypt(key, nonce, body)),
      repeated(`decrypt ${bytes} bytes`, encrypted, (one) => decrypt(key, nonce, one)),
    ];
  });
}

const many = <T>(make: (at: number) => T): readonly T[] =>
  Array.from({ length: inputs }, (_, at) => make(at));

const batchOf = <T>(make: (id: number) => T): readonly T[] =>
  Array.from({ length: batchEntries }, (_, at) => make(at + 1));

function request(source: Puts, id: number): OutgoingRequest {
  const command = source.command();
  if (!isPlainPut(command)) throw new Error("the first command was made before");
  return { id, body: { kind: "plain-put", put: command } };
}

function response(id: number): ClientResponse {
  const index = logIndex(1_000_000 + id);
  return {
    id,
    outcome: {
      kind: "replied",
      reply: { kind: "written", revision: toRevision(index), lease: 0 },
      index,
      term: firstTerm,
    },
  };
}

const onlyBody = (bodies: readonly Uint8Array[]): Uint8Array => {
  if (bodies.length !== 1) throw new Error("a batch of this size fits one datagram");
  return must(bodies[0], "there is one");
};
