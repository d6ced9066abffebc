/** Tests secure channels that are opened with named keys and their child keys. */
import { expect, test } from "bun:test";
import { encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { formatSecret, parseSecret, parseSecrets } from "../../../src/platform/secret-text.ts";
import { decodeConfirm, encodeConfirm } from "../../../src/protocol/channel/noise-handshake.ts";
import { keysOf, roles } from "../../../src/protocol/encryption.ts";
import {
  deriveChildKey,
  deriveNamedKey,
  issueKey,
  ticketOf,
} from "../../../src/protocol/named-keys.ts";
import { SecureChannels } from "../../../src/protocol/secure-channels.ts";

const secretOf = (byte: number) =>
  ({ kind: "peer", bytes: new Uint8Array(32).fill(byte) }) as const;
const nodeKeys = keysOf(secretOf(7));
const rights = encodeUtf8("the rights of a child");

function named(seed: number, keys = nodeKeys) {
  const { id, bytes } = issueKey(keys.of("peer")[0], new Uint8Array(32).fill(seed));
  return { kind: "named", bytes, keyInfo: { id, name: `key${seed}`, child: null } } as const;
}

const childOf = ({ bytes, keyInfo }, child = rights) => ({
  kind: "named",
  bytes: deriveChildKey(bytes, child),
  keyInfo: { ...keyInfo, child },
});

const [nodeAddress, clientAddress] = [7101, 5000].map((port) => ({ host: "10.0.0.1", port }));
const streams = { sizes: { base: 1200, max: 1200 }, acceptsSegments: false };

/** Creates a node, and a function that connects clients to it. All clients share one address. */
function setUp(keys = nodeKeys) {
  const wire = { now: 0, toNode: [], toClient: [], sent: [], dropped: [] };
  const start = (node: number, options, queue) =>
    new SecureChannels({
      me: { cluster: node, node, incarnation: 1 },
      random: seededRandom(wire.sent.length + node),
      transmit: (datagrams) => queue.push(...datagrams.map(({ bytes }) => bytes.slice())),
      onDropped: (reason) => wire.dropped.push(reason),
      ...options,
    });
  const node = start(1, { keys, streams }, wire.toClient);
  const message = { receiver: 0, kind: "request-batch", body: encodeUtf8("body") };
  const connect = (secret) => {
    const client = start(0, { keys: keysOf(secret), streams }, wire.toNode);
    const deliver = () => {
      const received = [];
      while (wire.toNode.length + wire.toClient.length > 0) {
        wire.sent.push(...wire.toNode, ...wire.toClient);
        for (const bytes of wire.toClient.splice(0))
          received.push(...client.receive(wire.now, nodeAddress, bytes));
        for (const bytes of wire.toNode.splice(0))
          received.push(...node.receive(wire.now, clientAddress, bytes));
      }
      return received;
    };
    const send = () => {
      client.send(wire.now, [{ ...message, to: nodeAddress }]);
      return deliver()[0];
    };
    const respond = (to) => {
      node.send(wire.now, [{ ...message, to }]);
      return deliver().length;
    };
    return { send, respond };
  };
  return { wire, connect };
}

test("the node receives the key's name and rights, but they are not visible on the network", () => {
  for (const secret of [named(1), childOf(named(1))]) {
    const { wire, connect } = setUp();
    expect(connect(secret).send().sender).toMatchObject({
      role: "named",
      keyInfo: secret.keyInfo,
    });
    expect(wire.sent.map((bytes) => toBinaryString(bytes)).join()).not.toMatch(/key1|rights/);
    expect(Math.max(...wire.sent.map(({ length }) => length))).toBeLessThan(1200);
    expect(parseSecret(formatSecret(secret))).toEqual(secret);
  }
});

test("a named key cannot impersonate a role, a sibling or its parent, and cannot be derived from a client role key", () => {
  const [one, two] = [named(1), named(2)];
  const child = childOf(one);
  const clientRoles = roles.filter((role) => role !== "peer");
  const forged = [
    { ...two, bytes: one.bytes },
    { ...one, bytes: child.bytes },
    { ...childOf(one, encodeUtf8("more rights")), bytes: child.bytes },
    childOf(child, encodeUtf8("more rights")),
    ...clientRoles.map((kind) => ({ kind, bytes: one.bytes })),
    ...clientRoles.map((role) => ({
      ...one,
      bytes: deriveNamedKey(nodeKeys.of(role)[0], one.keyInfo.id),
    })),
  ];
  for (const secret of forged) expect(setUp().connect(secret).send()).toBeUndefined();
});

test("a confirm message is rejected unless it describes the key that was used for the handshake", () => {
  const child = childOf(named(1)).keyInfo;
  const introduce = (keyInfo) => ({
    node: 0,
    incarnation: 1,
    keyInfo,
  });
  const claim = (keyInfo, ticket) => decodeConfirm(encodeConfirm(introduce(keyInfo)).body, ticket);
  expect(claim(child, ticketOf(child))).toEqual(introduce(child));
  expect(claim(null, null)).toEqual(introduce(null));
  const moreRights = { ...child, child: encodeUtf8("more rights") };
  for (const claimed of [null, named(1).keyInfo, moreRights, { ...child, name: "a b" }])
    expect(claim(claimed, ticketOf(child))).toBeNull();
  expect(claim(child, null)).toBeNull();
});

test("a message for one client is not delivered to a client with a different key at the same address", () => {
  const operator = { kind: "operator", bytes: nodeKeys.of("operator")[0].bytes };
  for (const first of [named(1), childOf(named(2)), operator]) {
    const { connect } = setUp();
    const { from } = connect(first).send();
    const later = connect(named(2));
    const own = later.send().from;
    expect([from, clientAddress, own].map(later.respond)).toEqual([0, 0, 1]);
  }
});

test("a named key stops working when its secret is retired, even on an open channel", () => {
  let keys = nodeKeys;
  const { wire, connect } = setUp({ of: (role) => keys.of(role) });
  const client = connect(named(1));
  const accepted = [keysOf(secretOf(8), secretOf(7)), keysOf(secretOf(8))].map((next) => {
    client.send();
    keys = next;
    wire.now += 1000;
    return client.send() !== undefined;
  });
  expect(accepted).toEqual([true, false]);
});

test("a key file holds a single well-formed named key, derived from at most two secrets", () => {
  const lines = [named(1), named(1, keysOf(secretOf(8))), named(2), secretOf(7)].map(formatSecret);
  expect(lines.slice(1).map((line) => parseSecrets(`${lines[0]}\n${line}`)?.length)).toEqual([
    2,
    undefined,
    undefined,
  ]);
  for (const text of [
    lines[0].replace("named", "child"),
    lines[0].replace("key1", "k y"),
    lines[0].slice(0, -1),
  ])
    expect(parseSecret(text)).toBeNull();
});
