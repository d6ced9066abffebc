/**
 * Tests the encrypted channels between processes: the handshake, replay protection, restarts,
 * address changes and the permissions of each key.
 */
import { describe, expect, test } from "bun:test";
import { seededRandom } from "../../../src/base/random.ts";
import { codes } from "../../../src/protocol/channel/handshake.ts";
import { channelLimits } from "../../../src/protocol/channel/limits.ts";
import {
  bodyBytesMax,
  datagramKinds,
  datagramLimits,
  groupOfKind,
  kindOfDatagram,
} from "../../../src/protocol/datagram.ts";
import { keysOf, type RoleKeys } from "../../../src/protocol/encryption.ts";
import { sourceBudget } from "../../../src/protocol/source-budget.ts";
import { fc } from "../../support/harness/properties.ts";
import {
  addressOf,
  cluster,
  keys,
  keysOfRole,
  type Process,
  type Sent,
  secretOf,
  Wire,
} from "./wire.ts";

/** Starts n1 on host 1 and n2 on host 2. */
function twoServers(): { wire: Wire; one: Process; two: Process } {
  const wire = new Wire();
  return { wire, one: wire.start(1, { node: 1 }), two: wire.start(2, { node: 2 }) };
}

/** Starts n1 on host 1 and a client on host 9, and delivers one request from the client. */
function clientAndServer(clientKeys = keys): { wire: Wire; server: Process; client: Process } {
  const wire = new Wire();
  const server = wire.start(1, { node: 1 });
  const client = wire.start(9, { keys: clientKeys });
  client.send(addressOf(1), 0, "request-batch");
  wire.deliver();
  return { wire, server, client };
}

const bytesOf = (sent: readonly Sent[]): number =>
  sent.reduce((sum, { bytes }) => sum + bytes.length, 0);

describe("a message to another server", () => {
  test("arrives with its sender's identity after a handshake of two round trips", () => {
    const { wire, one, two } = twoServers();
    one.send(addressOf(2), 2, "heartbeat", 5);
    wire.deliver();
    expect(two.received).toEqual([
      {
        ...{ from: addressOf(1), kind: "heartbeat", body: new Uint8Array([5]) },
        sender: { cluster, node: 1, incarnation: 101, role: "peer" } as never,
      },
    ]);
    expect(wire.recorded.map(({ from }) => from.host.at(-1)).join("")).toBe("1212112");
  });

  test("needs no further handshake in either direction once the channel is open", () => {
    const { wire, one, two } = twoServers();
    one.send(addressOf(2), 2, "heartbeat");
    wire.deliver();
    wire.recorded.length = 0;
    one.send(addressOf(2), 2, "heartbeat", 2);
    two.send(addressOf(1), 1, "heartbeat-response", 3);
    wire.deliver();
    expect(wire.recorded).toHaveLength(2);
    expect([one.contents, two.contents]).toEqual([[3], [1, 2]]);
  });

  test("arrives even if both servers start a handshake at the same time", () => {
    const { wire, one, two } = twoServers();
    for (let round = 1; round <= 3; round++) {
      one.send(addressOf(2), 2, "heartbeat", round);
      two.send(addressOf(1), 1, "heartbeat", round);
      wire.deliver();
    }
    expect([one.contents, two.contents]).toEqual([
      [1, 2, 3],
      [1, 2, 3],
    ]);
  });

  test("is not sent if the address belongs to the wrong node or to another cluster", () => {
    const { wire, one } = twoServers();
    const other = wire.start(3, { node: 2, cluster: 5 });
    one.send(addressOf(2), 3, "heartbeat");
    one.send(addressOf(3), 2, "heartbeat");
    wire.deliver();
    expect(other.received).toEqual([]);
    expect(one.dropped).toEqual(["wrong-receiver", "wrong-cluster"]);
  });

  test("does not expose its body on the network", () => {
    const { wire, one } = twoServers();
    const text = new TextEncoder().encode("a secret value of a customer");
    one.channel.send(wire.now, [
      { to: addressOf(2), receiver: 2 as never, kind: "append-request", body: text },
    ]);
    wire.deliver();
    const all = Buffer.concat(wire.recorded.map(({ bytes }) => bytes));
    expect(all.includes("secret")).toBe(false);
    expect(wire.recorded.map(({ bytes }) => kindOfDatagram(bytes))).toContain("append-request");
  });

  test("with the largest allowed body exactly fills a datagram of the configured size", () => {
    for (const size of [1200, 60_000, datagramLimits.datagramBytesMax]) {
      const { wire, one } = twoServers();
      const body = new Uint8Array(bodyBytesMax(size));
      one.channel.send(wire.now, [
        { to: addressOf(2), receiver: 2 as never, kind: "append-request", body },
      ]);
      wire.deliver();
      expect(Math.max(...wire.recorded.map(({ bytes }) => bytes.length))).toBe(size);
    }
  });
});

describe("the handshake", () => {
  test("replies with fewer bytes than it received, and keeps no state, until the sender's address is verified", () => {
    const { wire, one, two } = twoServers();
    one.send(addressOf(2), 2, "heartbeat");
    const [hello] = wire.sent;
    wire.sent = [];
    for (let port = 1; port <= 100; port++)
      two.receive({ ...hello!, from: { host: "10.6.6.6", port } });
    expect(bytesOf(wire.sent)).toBeLessThan(100 * hello!.bytes.length);
    expect(wire.sent).toHaveLength(100);
    // This challenge contains a cookie that was issued for a different address.
    const [challenge] = wire.sent;
    wire.sent = [];
    one.receive({ ...challenge!, from: addressOf(2) });
    wire.deliver();
    expect(two.dropped).toContain("wrong-cookie");
    expect(two.received).toEqual([]);
  });

  test("recovers from the loss of any one datagram when the next message is sent", () => {
    for (let lost = 0; lost < 7; lost++) {
      const { wire, one, two } = twoServers();
      let count = 0;
      for (let round = 1; round <= 4; round++) {
        one.send(addressOf(2), 2, "heartbeat", round);
        wire.deliver(() => count++ === lost);
        wire.wait(channelLimits.helloMs);
      }
      expect(two.contents.at(-1)).toBe(4);
      expect(two.contents.length).toBeGreaterThanOrEqual(3);
    }
  });

  test("fails if the two sides have different secrets", () => {
    const { wire, one } = twoServers();
    const withOtherSecret = wire.start(3, { node: 3, keys: keysOf(secretOf(0)) });
    withOtherSecret.send(addressOf(1), 1, "heartbeat");
    one.send(addressOf(3), 3, "heartbeat");
    wire.deliver();
    expect([one.received, withOtherSecret.received]).toEqual([[], []]);
    expect([one.dropped, withOtherSecret.dropped]).toEqual([["wrong-key"], ["wrong-key"]]);
  });

  test.each(["initiate", "respond", "confirm"])(
    "starts over if the responder restarts before the %s arrives",
    (name) => {
      const { wire, one } = twoServers();
      one.send(addressOf(2), 2, "heartbeat");
      wire.deliver(({ bytes }) => bytes[3] === codes[name]);
      const restarted = wire.start(2, { node: 2 });
      for (let ms = 0; ms <= channelLimits.openMs; ms += 50) {
        wire.wait(50);
        one.send(addressOf(2), 2, "heartbeat", 2);
        wire.deliver();
      }
      expect(restarted.contents).toContain(2);
    },
  );

  test("buffers the most recent messages for an unresponsive destination for up to a second", () => {
    const { wire, one } = twoServers();
    for (let content = 1; content <= 100; content++)
      one.send(addressOf(3), 3, "heartbeat", content);
    wire.deliver();
    const three = wire.start(3, { node: 3 });
    wire.wait(channelLimits.helloMs);
    one.send(addressOf(3), 3, "heartbeat", 101);
    wire.deliver();
    expect(three.contents).toEqual(
      Array.from({ length: channelLimits.waitingMax }, (_, at) => 70 + at),
    );
    one.send(addressOf(4), 4, "heartbeat", 1);
    wire.deliver();
    const four = wire.start(4, { node: 4 });
    wire.wait(channelLimits.waitingMsMax);
    one.send(addressOf(4), 4, "heartbeat", 2);
    wire.deliver();
    expect(four.contents).toEqual([2]);
  });
});

test("a channel that runs out of datagram numbers is replaced, and traffic continues in both directions", () => {
  const wire = new Wire();
  const server = wire.start(1, { node: 1, datagramsMax: 20 });
  const client = wire.start(9);
  for (let round = 1; round <= 100; round++) {
    client.send(addressOf(1), 0, "request-batch", round);
    wire.deliver();
    server.send(addressOf(9), 0, "response-batch", round);
    wire.deliver();
  }
  expect(client.contents.length).toBeGreaterThan(80);
  expect(client.contents.at(-1)).toBeGreaterThan(95);
  const ids = new Set(wire.recorded.map(({ bytes }) => bytes.subarray(4, 10).join()));
  expect(ids.size).toBeGreaterThan(5);
});

describe("after a restart", () => {
  test("the other side detects the restart after one datagram and opens a new channel", () => {
    const { wire, one } = twoServers();
    one.send(addressOf(2), 2, "heartbeat");
    wire.deliver();
    const restarted = wire.start(2, { node: 2 });
    one.send(addressOf(2), 2, "heartbeat", 2);
    wire.deliver();
    one.send(addressOf(2), 2, "heartbeat", 3);
    wire.deliver();
    expect(restarted.contents).toEqual([3]);
    expect(restarted.dropped).toEqual(["unknown-channel"]);
  });

  test("a new client that reuses an earlier client's address receives its own responses", () => {
    const { wire, server } = clientAndServer();
    const next = wire.start(9);
    next.send(addressOf(1), 0, "request-batch", 2);
    wire.deliver();
    server.send(addressOf(9), 0, "response-batch", 3);
    wire.deliver();
    expect(next.contents).toEqual([3]);
  });
});

describe("replayed datagrams", () => {
  test("have no effect, regardless of their timing, order or source address", () => {
    const { wire, one, two } = twoServers();
    const client = wire.start(9);
    for (let round = 0; round < 50; round++) {
      one.send(addressOf(2), 2, "heartbeat", round);
      two.send(addressOf(1), 1, "heartbeat-response", round);
      client.send(addressOf(1), 0, "request-batch", round);
      wire.deliver();
    }
    const recorded = [...wire.recorded];
    const random = seededRandom(5);
    const replayAll = (): void => {
      const servers = [one, two];
      const before = servers.map(({ received }) => received.length);
      for (let count = 0; count < 5000; count++) {
        const { from, bytes } = recorded[random.below(recorded.length)]!;
        const source = random.below(2) === 0 ? from : { host: "10.6.6.6", port: 1 };
        servers[random.below(2)]!.receive({ from: source, bytes });
        if (random.below(10) === 0) wire.wait(random.below(100));
        const answers = wire.sent.filter(({ to }) => to === source);
        expect(bytesOf(answers)).toBeLessThan(bytes.length);
        wire.sent = [];
      }
      expect(servers.map(({ received }) => received.length)).toEqual(before);
    };
    replayAll();
    // The channels still work.
    one.send(addressOf(2), 2, "heartbeat", 99);
    client.send(addressOf(1), 0, "request-batch", 98);
    wire.deliver();
    expect([two.contents.at(-1), one.contents.at(-1)]).toEqual([99, 98]);
  });

  test("have no effect on a restarted process", () => {
    const { wire, one, two } = twoServers();
    one.send(addressOf(2), 2, "heartbeat");
    two.send(addressOf(1), 1, "heartbeat");
    wire.deliver();
    const restarted = wire.start(2, { node: 2 });
    for (const { from, bytes } of [...wire.recorded]) restarted.receive({ from, bytes });
    expect(restarted.received).toEqual([]);
  });

  test("cannot reopen a channel that was evicted from the full channel table", () => {
    const wire = new Wire();
    // Key exchanges are too slow to fill a table of the real size.
    const channelsMax = 200;
    const server = wire.start(1, { node: 1, channelsMax });
    const active = wire.start(8);
    active.send(addressOf(1), 0, "request-batch");
    wire.deliver();
    wire.recorded.length = 0;
    const first = wire.start(9);
    first.send(addressOf(1), 0, "request-batch", 77);
    wire.deliver();
    const recorded = wire.recorded.filter(({ to }) => to.host === "10.0.0.1");
    for (let client = 0; client <= channelsMax; client++) {
      wire.start(10 + (client % 100)).send(addressOf(1), 0, "request-batch");
      wire.deliver();
      server.channel.send(wire.now, []);
      if (client % 100 === 0) wire.wait(1);
    }
    expect(server.dropped).toContain("too-many-channels");
    const before = server.received.length;
    for (const { from, bytes } of recorded) server.receive({ from, bytes });
    expect(server.received.length).toBe(before);
    wire.wait(2 * channelLimits.cookieMs);
    active.send(addressOf(1), 0, "request-batch", 4);
    wire.start(7).send(addressOf(1), 0, "request-batch", 5);
    wire.deliver();
    expect(server.contents.slice(before)).toEqual([4, 5]);
    // The server has also forgotten the address of the client whose channel was evicted.
    server.send(addressOf(9), 0, "response-batch");
    expect(server.dropped.at(-1)).toBe("unsent-no-channel");
    for (const { from, bytes } of recorded) server.receive({ from, bytes });
    // The server evicted the least recently used channel, not the oldest one.
    active.send(addressOf(1), 0, "request-batch", 6);
    wire.deliver();
    expect(server.contents.slice(before)).toEqual([4, 5, 6]);
    // Links remain for hosts 7, 8, and 10 to 109.
    expect(server.channel.linkCount).toBe(102);
  });
});

describe("after a process has moved to another address,", () => {
  test("its channel stays open, and responses go to the new address", () => {
    const { wire, server, client } = clientAndServer();
    wire.move(client, 8);
    client.send(addressOf(1), 0, "request-batch", 2);
    wire.deliver();
    expect(server.received.map(({ from }) => from.host)).toEqual(["10.0.0.9", "10.0.0.8"]);
    server.send(addressOf(8), 0, "response-batch", 3);
    wire.deliver();
    expect(client.contents).toEqual([3]);
    expect(server.dropped).toEqual([]);
  });

  test("a delayed datagram that arrives from another client's address does not disconnect that client", () => {
    const { wire, server, client } = clientAndServer();
    const other = wire.start(8);
    other.send(addressOf(1), 0, "request-batch", 2);
    wire.deliver();
    client.send(addressOf(1), 0, "request-batch", 3);
    const [held] = wire.sent.splice(0);
    server.receive({ ...held!, from: addressOf(8) });
    for (const content of [4, 5]) {
      other.send(addressOf(1), 0, "request-batch", content);
      wire.deliver();
      server.send(addressOf(8), 0, "response-batch", content);
      wire.deliver();
    }
    expect(other.contents).toEqual([4, 5]);
  });

  test("the other server can reach it there without a new handshake", () => {
    const { wire, one, two } = twoServers();
    one.send(addressOf(2), 2, "heartbeat");
    wire.deliver();
    wire.move(two, 5);
    two.send(addressOf(1), 1, "heartbeat-response");
    wire.deliver();
    wire.recorded.length = 0;
    one.send(addressOf(5), 2, "heartbeat", 2);
    wire.deliver();
    expect(two.contents).toEqual([1, 2]);
    expect(wire.recorded).toHaveLength(1);
  });
});

describe("a client key", () => {
  const clientKeys = keysOfRole("client");

  test("cannot be used to send server-to-server messages", () => {
    const { wire, server, client } = clientAndServer(clientKeys);
    for (const kind of datagramKinds) client.send(addressOf(1), 0, kind);
    wire.deliver();
    const isForClients = ({ kind }: { kind: (typeof datagramKinds)[number] }) =>
      groupOfKind(kind) === "client";
    expect(server.received.every(isForClients)).toBe(true);
    const forbidden = datagramKinds.filter((kind) => groupOfKind(kind) === "peer");
    expect(server.dropped).toEqual(forbidden.map(() => "wrong-sender"));
  });

  test("identifies the client's role to the server, and cannot claim a different role", () => {
    for (const role of ["operator", "client", "reader"] as const) {
      const { server } = clientAndServer(keysOfRole(role));
      expect(server.received[0]?.sender.role).toBe(role);
    }
    const { server, client } = clientAndServer(
      keysOf({ kind: "operator", bytes: keys.of("reader")[0]!.bytes }),
    );
    expect(server.received).toEqual([]);
    expect(client.dropped).toEqual(["wrong-key"]);
  });
});

describe("during a secret rotation,", () => {
  const oldSecret = secretOf(1);
  const newSecret = secretOf(2);
  /** The keys in the secret file at each step of the rotation. */
  const steps = [keysOf(oldSecret), keysOf(newSecret, oldSecret), keysOf(newSecret)] as const;

  /** Starts a server that always uses the current keys in its simulated secret file. */
  function follower(wire: Wire, node: number) {
    const file = { keys: steps[0] as RoleKeys };
    const process = wire.start(node, { node, keys: { of: (role) => file.keys.of(role) } });
    return { file, process };
  }

  test("servers can reach each other after every step, no matter which one is updated first", () => {
    for (const first of [0, 1]) {
      const wire = new Wire();
      const servers = [follower(wire, 1), follower(wire, 2)] as const;
      let content = 0;
      for (const step of steps) {
        for (const next of [first, 1 - first]) {
          servers[next]!.file.keys = step;
          wire.wait(channelLimits.keysMs);
          // The first datagram on a closed channel is lost, and the second one starts a handshake.
          for (let round = 0; round < 2; round++) {
            content += 1;
            servers[0].process.send(addressOf(2), 2, "heartbeat", content);
            servers[1].process.send(addressOf(1), 1, "heartbeat", content);
            wire.deliver();
          }
          expect(servers.map(({ process }) => process.contents.at(-1))).toEqual([content, content]);
        }
      }
    }
  });

  test("a client's open channel is closed once its key is no longer accepted", () => {
    const wire = new Wire();
    const { file, process: server } = follower(wire, 1);
    file.keys = steps[1];
    const client = wire.start(9, { keys: keysOfRole("client", oldSecret) });
    client.send(addressOf(1), 0, "request-batch", 1);
    wire.deliver();
    file.keys = steps[2];
    wire.wait(channelLimits.keysMs);
    for (const content of [2, 3]) {
      client.send(addressOf(1), 0, "request-batch", content);
      wire.deliver();
    }
    expect(server.contents).toEqual([1]);
    expect(client.dropped).toContain("wrong-key");
  });

  test("a handshake cannot be completed after its key has been retired", () => {
    const wire = new Wire();
    const { file, process: server } = follower(wire, 1);
    wire.start(9, { keys: keysOfRole("client", oldSecret) }).send(addressOf(1), 0, "request-batch");
    const held = [];
    wire.deliver(
      (sent) => (sent.bytes[3] === codes.confirm || held.length > 0) && held.push(sent) > 0,
    );
    file.keys = steps[2];
    wire.wait(channelLimits.keysMs);
    for (const sent of held) server.receive(sent);
    expect([held.length, server.received]).toEqual([2, []]);
  });

  test("a replayed handshake has no effect even if the old secret is reinstated", () => {
    const wire = new Wire();
    const { file, process: server } = follower(wire, 1);
    const client = wire.start(9, { keys: keysOfRole("client", oldSecret) });
    client.send(addressOf(1), 0, "request-batch", 1);
    wire.deliver();
    for (const step of [steps[2], steps[0]]) {
      file.keys = step;
      wire.wait(channelLimits.keysMs);
      for (const { from, bytes } of [...wire.recorded]) server.receive({ from, bytes });
    }
    expect(server.contents).toEqual([1]);
  });
});

test("a flood of handshakes from one host does not block open channels or other hosts", () => {
  const { wire, server, client } = clientAndServer();
  const [hello] = wire.recorded;
  wire.sent = [];
  for (let count = 0; count < 10 * sourceBudget.datagramsMax; count++) {
    const from = { ...client.address, port: 1 + count };
    server.receive({ from, bytes: hello!.bytes });
  }
  expect(wire.sent).toHaveLength(sourceBudget.datagramsMax - 2);
  expect(server.dropped.at(-1)).toBe("too-many-from-source");
  wire.sent = [];
  client.send(addressOf(1), 0, "request-batch", 2);
  wire.start(8).send(addressOf(1), 0, "request-batch", 3);
  wire.deliver();
  expect(server.contents).toEqual([1, 2, 3]);
  wire.wait(sourceBudget.intervalMs);
  wire.start(9).send(addressOf(1), 0, "request-batch", 4);
  wire.deliver();
  expect(server.contents.at(-1)).toBe(4);
});

describe("corrupted and random datagrams", () => {
  test("are always dropped and never cause an exception", async () => {
    const { wire, one, two } = twoServers();
    one.send(addressOf(2), 2, "heartbeat");
    wire.deliver();
    const recorded = wire.recorded.map(({ bytes }) => bytes);
    const before = [one, two].map(({ received }) => received.length);
    const changed = fc
      .tuple(fc.nat(recorded.length - 1), fc.nat(130), fc.integer({ min: 1, max: 255 }))
      .map(([at, offset, difference]) => {
        const bytes = recorded[at]!.slice();
        bytes[offset % bytes.length]! ^= difference;
        return bytes;
      });
    const headed = fc
      .tuple(
        fc.constantFrom(0x07, 0x81, ...Object.values(codes)),
        fc.uint8Array({ maxLength: 120 }),
      )
      .map(([code, rest]) => new Uint8Array([0x52, 0x42, 1, code, ...rest]));
    const hostile = fc.oneof(changed, headed, fc.uint8Array({ maxLength: 120 }));
    await fc.assert(
      // Host 1 is a server's address, so a corrupted `initiate` from there still has a valid cookie.
      fc.property(hostile, fc.constantFrom(1, 3), (bytes, host) => {
        // Advance the clock slowly enough that cookies stay valid, but fast enough to stay under
        // the per-host handshake limit.
        wire.wait(0.2);
        for (const process of [one, two]) process.receive({ from: addressOf(host), bytes });
        expect(bytesOf(wire.sent)).toBeLessThan(2 * bytes.length + 1);
        wire.sent = [];
      }),
      { numRuns: 10_000 },
    );
    expect([one, two].map(({ received }) => received.length)).toEqual(before);
    one.send(addressOf(2), 2, "heartbeat", 9);
    wire.deliver();
    expect(two.contents.at(-1)).toBe(9);
  });
});
