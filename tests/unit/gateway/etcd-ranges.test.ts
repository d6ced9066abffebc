/**
 * Tests ranges that span several pages, on a simulated cluster. `expected` follows
 * server/etcdserver/txn/range.go in etcd 3.7.4.
 */

import { beforeAll, expect, test } from "bun:test";
import { concat, emptyBytes } from "../../../src/base/bytes.ts";
import { EtcdError } from "../../../src/gateway/etcd/errors.ts";
import {
  RangeBuffer,
  RangeResources,
  rangeLimits,
} from "../../../src/gateway/etcd/keys/range-buffers.ts";
import {
  RangeAllowance,
  range,
  sendRange,
  sendRangeStream,
} from "../../../src/gateway/etcd/keys/ranges.ts";
import {
  type KeyValue,
  type RangeRequest,
  rangeRequest,
  rangeResponse,
} from "../../../src/gateway/etcd/messages.ts";
import { EtcdStore } from "../../../src/gateway/etcd/store.ts";
import { type Operation, putOperation, type Reply } from "../../../src/operations/command.ts";
import { simulatedEtcd } from "./simulated-etcd.ts";

const count = 2400;
const all: KeyValue[] = [];
let simulated: Awaited<ReturnType<typeof simulatedEtcd>>;

// The keys are written in interleaved batches, so that revision order differs from key order.
beforeAll(async () => {
  simulated = await simulatedEtcd();
  for (let part = 0; part < 8; part++) {
    const numbers = Array.from({ length: count / 8 }, (_, at) => 8 * at + ((3 * part) % 8));
    const success = numbers.map((at) =>
      putOperation(`k${1000 + at}`, Uint8Array.of((at * 37) % 251, at % 256)),
    );
    await simulated.store.request({
      kind: "txn",
      compare: { kind: "and", operands: [] },
      success,
      failure: [],
    });
    const { revision } = simulated.store;
    for (const { key, value } of success)
      all.push({
        key,
        value,
        createRevision: revision,
        modRevision: revision,
        version: 1,
        lease: 0,
      });
  }
  all.sort((a, b) => (a.key < b.key ? -1 : 1));
});

/**
 * Starts a gateway with low memory limits. `onReply` runs before the gateway receives each reply.
 */
function startGateway(onReply: (operation: Operation) => unknown = () => {}, limits = {}) {
  const store = new EtcdStore(simulated.client, 1);
  store.ranges = new RangeResources({
    ...rangeLimits,
    memoryBytesMax: 30_000,
    sortBytesMax: 100_000,
    ...limits,
  });
  const replies: Reply[] = [];
  const request = store.request.bind(store);
  store.request = async (operation, isStale) => {
    const reply = await request(operation, isStale);
    replies.push(reply);
    await onReply(operation);
    return reply;
  };
  const listedKeys = () =>
    replies.reduce((sum, reply) => sum + (reply.kind === "listed" ? reply.items.length : 0), 0);
  return { store, replies, listedKeys };
}

const request = (fields: Partial<RangeRequest> = {}) =>
  rangeRequest.create({ key: "k", rangeEnd: "l", ...fields });

function expected({
  limit,
  sortOrder,
  sortTarget,
  minModRevision,
  countOnly,
  keysOnly,
}: RangeRequest) {
  if (countOnly) return { kvs: [], more: false, count };
  const isLimitedFirst = limit > 0 && sortOrder === "NONE" && minModRevision === 0;
  const sign = sortOrder === "DESCEND" ? -1 : 1;
  const kvs = all
    .slice(0, isLimitedFirst ? limit + 1 : count)
    .filter(({ modRevision }) => modRevision >= minModRevision)
    .sort((a, b) => {
      if (sortTarget === "KEY") return a.key < b.key ? -sign : sign;
      return (
        sign *
        (sortTarget === "VALUE" ? Buffer.compare(a.value, b.value) : a.modRevision - b.modRevision)
      );
    })
    .map((kv) => (keysOnly ? { ...kv, value: emptyBytes } : kv));
  return { kvs: kvs.slice(0, limit || count), more: limit > 0 && kvs.length > limit, count };
}

const requests: readonly Partial<RangeRequest>[] = [
  {},
  { limit: count },
  { limit: 1500, keysOnly: true },
  { sortOrder: "DESCEND" },
  { sortOrder: "DESCEND", limit: 1200, minModRevision: 4 },
  { limit: 1800, minModRevision: 4 },
  { sortTarget: "MOD", sortOrder: "DESCEND" },
  { sortTarget: "MOD", limit: 1100 },
  { sortTarget: "VALUE", sortOrder: "ASCEND", limit: 3 },
  { sortTarget: "VALUE", sortOrder: "DESCEND", limit: 2000, minModRevision: 3 },
];

test.each(requests.map((fields) => [fields]))(
  "the range %j returns the same result as etcd, and frees its memory",
  async (fields) => {
    const { store } = startGateway();
    const { header: _, ...response } = await range(store, request(fields));
    expect(response).toEqual(expected(request(fields)));
    expect(store.ranges).toMatchObject({ memoryBytes: 0, fileBytes: 0 });
  },
);

test.each([
  [{ limit: 1 }, 1],
  [{ limit: 2, sortOrder: "DESCEND" }, 2],
  [{ limit: 2, minModRevision: 3 }, 1000],
  [{ countOnly: true }, 0],
] as const)(
  "the range %j returns the full count while reading only %d keys",
  async (fields, keys) => {
    const { store, listedKeys } = startGateway();
    expect(await range(store, request(fields))).toMatchObject(expected(request(fields)));
    expect(listedKeys()).toBe(keys);
  },
);

test("paging through a range reads each key once and counts the keys only once", async () => {
  const { store, replies, listedKeys } = startGateway();
  const counts: number[] = [];
  for (let key = "k", revision = 0, more = true; more;) {
    const page = await range(store, request({ key, revision, limit: 1000 }));
    counts.push(page.count);
    [key, revision, more] = [`${page.kvs.at(-1)!.key}\0`, page.header!.revision, page.more];
  }
  expect(counts).toEqual([2400, 1400, 400]);
  expect(listedKeys()).toBe(count);
  expect(replies.filter(({ kind }) => kind === "counted")).toHaveLength(1);
});

const waiting = { cancelReason: null };
const unused = { send: async () => {}, end: () => {} };

test("a response that is sent in pieces has the announced length and decodes to the full response", async () => {
  const pieces: Uint8Array[] = [];
  let announced = 0;
  const sendInPieces = async (bytes: number, sent: Iterable<Uint8Array>) => {
    announced = bytes;
    pieces.push(...sent);
  };
  await sendRange(startGateway().store, request(), waiting, { ...unused, sendInPieces });
  expect(concat(pieces)).toHaveLength(announced);
  expect(rangeResponse.decode(concat(pieces))).toMatchObject(expected(request()));
});

test("RangeStream sends several responses, and only the last has a header and a count", async () => {
  const responses: ReturnType<typeof rangeResponse.decode>[] = [];
  const send = async (sent: { encodedResponse: Uint8Array }) =>
    void responses.push(rangeResponse.decode(sent.encodedResponse));
  await sendRangeStream(startGateway().store, request({ limit: 2200 }), waiting, {
    ...unused,
    send,
  });
  expect(responses.flatMap(({ kvs }) => kvs)).toEqual(all.slice(0, 2200));
  const inner = { header: null, more: false, count: 0 };
  expect(responses).toMatchObject([inner, inner, { header: {}, more: true, count }]);
});

test("no further page is read after the caller cancels", async () => {
  const caller: { cancelReason: EtcdError | null } = { cancelReason: null };
  const { store, listedKeys } = startGateway(
    () => (caller.cancelReason = new EtcdError("cancelled", "left")),
  );
  await expect(sendRange(store, request(), caller, unused)).rejects.toThrow("left");
  expect(listedKeys()).toBe(1000);
});

test("large ranges queue for a reader slot and release it afterward", async () => {
  const { store } = startGateway(undefined, { readersMax: 1 });
  const responses = await Promise.all([1, 2, 3].map(() => range(store, request())));
  expect(responses.map(({ kvs }) => kvs.length)).toEqual([count, count, count]);
  expect([store.ranges.readers.tryBegin(), store.ranges.readers.tryBegin()]).toEqual([true, false]);
});

test("the number of pages in flight is limited", async () => {
  const { store } = startGateway(undefined, { pagesMax: 2 });
  const send = store.request;
  const inFlight = { now: 0, most: 0 };
  store.request = (operation) => {
    inFlight.most = Math.max(inFlight.most, ++inFlight.now);
    return send(operation).finally(() => inFlight.now--);
  };
  await Promise.all([1, 2, 3, 4, 5].map(() => range(store, request({ rangeEnd: "k11" }))));
  expect(inFlight.most).toBe(2);
});

test("a range that exceeds the temporary file limit fails with an error that states the limit", async () => {
  const { store } = startGateway(undefined, { fileBytesMax: 1000 });
  await expect(range(store, request())).rejects.toThrow("can have 1000 bytes together");
  expect(store.ranges).toMatchObject({ memoryBytes: 0, fileBytes: 0 });
});

test.each([[{}], [{ limit: 1 }], [{ limit: 1500, sortOrder: "DESCEND" }]] as const)(
  "the range %j succeeds even if every revision is compacted immediately",
  async (fields) => {
    const other = simulated.store;
    const { store } = startGateway(async () => {
      await other.request(putOperation("other", emptyBytes));
      await other.request({ kind: "compact", revision: other.revision });
    });
    expect(await range(store, request(fields))).toMatchObject(expected(request(fields)));
  },
);

test("all ranges in one call share a memory allowance", async () => {
  const { store } = startGateway(undefined, { memoryBytesMax: 1 << 20 });
  for (const [fields, bytes] of [
    [{ limit: 2 }, 2 * 7],
    [{}, count * 7],
  ]) {
    const allowance = new RangeAllowance();
    const before = allowance.bytesLeft;
    for (const _ of [1, 2]) await range(store, request(fields), allowance);
    expect(before - allowance.bytesLeft).toBeGreaterThanOrEqual(2 * bytes);
  }
});

test("disposing of a buffer twice frees its bytes only once", () => {
  const shared = new RangeResources({ ...rangeLimits, memoryBytesMax: 10 });
  const buffer = new RangeBuffer(shared);
  for (const _ of ["in memory", "in the file"]) buffer.add(new Uint8Array(10));
  for (const _ of [1, 2]) buffer[Symbol.dispose]();
  expect(shared).toMatchObject({ memoryBytes: 0, fileBytes: 0 });
});
