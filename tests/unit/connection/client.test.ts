/**
 * Tests Client on a real socket: how requests are batched within an event loop iteration, and what
 * callbacks are allowed to do.
 */

import { afterEach, expect, test } from "bun:test";
import type { Address } from "../../../src/base/address.ts";
import { must } from "../../../src/base/assert.ts";
import {
  addMs,
  logIndex,
  type Millis,
  nodeId,
  term,
  revision as toRevision,
} from "../../../src/base/ids.ts";
import type { Request, RequestResult } from "../../../src/client/request.ts";
import { Client } from "../../../src/connection/client.ts";
import { putOperation, type Reply } from "../../../src/operations/command.ts";
import { decodeCommand } from "../../../src/operations/encoding.ts";
import { type RequestBody, storeCodec } from "../../../src/operations/messages.ts";
import {
  openSecureSocket,
  type SecureSocket,
  thisMachine,
} from "../../../src/platform/secure-socket.ts";
import { wellKnownKeys } from "../../../src/protocol/encryption.ts";
import { encodeResponseBatch } from "../../support/harness/batches.ts";

const cluster = 9;
const index = logIndex(7);
const sender = nodeId(1);
const toClose: { close: () => void }[] = [];

afterEach(() => {
  for (const one of toClose.splice(0)) one.close();
});

function replyTo(body: RequestBody): Reply {
  if (body.kind !== "write") return { kind: "absent" };
  const command = must(decodeCommand(body.command), "a command");
  return command.kind === "register"
    ? { kind: "registered", session: 5 }
    : { kind: "written", revision: toRevision(index), lease: 0 };
}

/**
 * Starts a node that responds to every request as the leader. `batches` records the number of
 * requests in each datagram.
 */
async function startNode(): Promise<{ address: Address; batches: number[] }> {
  const batches: number[] = [];
  const socket: SecureSocket = await openSecureSocket(
    thisMachine,
    { host: "127.0.0.1", port: 0 },
    {
      ...{
        me: { cluster, node: sender, incarnation: 3 },
        keys: wellKnownKeys,
        datagramBytesMax: 1200,
      },
      onDatagram(datagram) {
        if (datagram.kind !== "request-batch") return;
        const requests = must(storeCodec.decodeRequests(datagram.body), "a batch");
        batches.push(requests.length);
        const responses = requests.map(({ id, body }) => {
          const reply = replyTo(body);
          return { id, outcome: { kind: "replied", reply, index, term: term(1) } } as const;
        });
        const body = encodeResponseBatch(responses);
        socket.send([{ to: datagram.from, receiver: 0, kind: "response-batch", body }]);
      },
    },
  );
  toClose.push(socket);
  return { address: socket.address, batches };
}

async function connect(address: Address): Promise<Client> {
  const nodes = [{ id: sender, address }];
  const client = await Client.open({
    nodes,
    cluster,
    keys: wellKnownKeys,
    datagramBytesMax: 9000,
  });
  toClose.push(client);
  // This request registers a session and finds the leader before the test begins.
  await client.request(put(client.now));
  return client;
}

const put = (now: Millis): Request => ({
  operation: putOperation("k", new Uint8Array(3)),
  ...{ consistency: "linearizable", deadline: addMs(now, 5000), retryOf: null },
});

test("requests submitted from callbacks are sent in the same turn, in a single datagram", async () => {
  const { address, batches } = await startNode();
  const client = await connect(address);
  batches.length = 0;
  const before = client.counters().attempts;
  const attemptsInTurn = Promise.withResolvers<number>();
  const answers = Array.from({ length: 10 }, () => {
    const { promise, resolve } = Promise.withResolvers<RequestResult>();
    client.submit(put(client.now), () => {
      client.submit(put(client.now), resolve);
      queueMicrotask(() => attemptsInTurn.resolve(client.counters().attempts - before));
    });
    return promise;
  });
  expect(await attemptsInTurn.promise).toBe(20);
  for (const { kind } of await Promise.all(answers)) expect(kind).toBe("committed");
  expect(batches).toEqual([10, 10]);
});

test("all callbacks in a turn see the same time, and the clock advances again afterwards", async () => {
  const { address } = await startNode();
  const client = await connect(address);
  const times: Millis[] = [];
  const began = client.now;
  const results = Array.from({ length: 3 }, () => {
    const { promise, resolve } = Promise.withResolvers<void>();
    client.submit(put(began), () => {
      times.push(client.now);
      const until = performance.now() + 1;
      while (performance.now() < until);
      resolve();
    });
    return promise;
  });
  await Promise.all(results);
  expect(new Set(times).size).toBe(1);
  expect(client.now - must(times[0], "three")).toBeGreaterThan(2);
});

test("a callback may close the client, and nothing is sent afterwards", async () => {
  const { address } = await startNode();
  const client = await connect(address);
  const { promise, resolve } = Promise.withResolvers<void>();
  let tries = 0;
  client.submit(put(client.now), () => {
    client.submit(put(client.now), () => expect.unreachable());
    client.close();
    tries = client.counters().attempts;
    resolve();
  });
  await promise;
  expect(client.counters().attempts).toBe(tries);
});
