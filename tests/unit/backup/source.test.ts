/**
 * Tests `BackupSource` against three simulated nodes whose responses a test can override. The tests
 * check which node it queries and how it handles each kind of failure.
 */
import { afterAll, beforeAll, beforeEach, expect, test } from "bun:test";
import { BackupSource } from "../../../src/backup/source.ts";
import { decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import { exitCodes } from "../../../src/base/error.ts";
import { listAllKeys, putOperation } from "../../../src/operations/command.ts";
import { simulatedEtcd } from "../gateway/simulated-etcd.ts";

let world: Awaited<ReturnType<typeof simulatedEtcd>>;
let leader: number;
let followers: number[];
let revision: number;
/** The queries sent to the nodes, excluding status queries. */
let asked: { node: number; kind: string; query: object }[];
let progress: { kind: string }[];
/** Returns a result that replaces the node's real one, or undefined to keep it. */
let change: (node: number, kind: string, result) => unknown;
let isCompacted: boolean;
let isAborted: boolean;

const silence = { kind: "unknown" };
const denied = { kind: "unknown", denial: { kind: "role", needed: "reader", action: "read" } };
const answer = (answer: object) => ({
  kind: "node-response",
  response: { kind: "backup", answer },
});
const withStatus = (result, from: RegExp, to: string) => ({
  ...result,
  response: { ...result.response, text: result.response.text.replace(from, to) },
});

function createSource() {
  const { client, store } = world;
  const ports = client.report().map(({ address }) => JSON.stringify(address));
  return new BackupSource({
    read: async (operation) =>
      isCompacted && operation.kind === "list" ? { kind: "compacted" } : store.request(operation),
    nodes: {
      get now() {
        return client.now;
      },
      clock: client.clock,
      report: () => client.report(),
      async submitToNode(sent) {
        const node = ports.indexOf(JSON.stringify(sent.address)) + 1;
        const query = sent.query.kind === "backup" ? sent.query.query : sent.query;
        if (query.kind !== "status") asked.push({ node, kind: query.kind, query });
        const result = await client.submitToNode(sent);
        return change(node, query.kind, result) ?? result;
      },
    },
    throwIfAborted() {
      if (isAborted) throw new Error("aborted");
    },
    unixMs: () => 10_000,
    onProgress: (step) => progress.push(step),
  });
}

const nodesAsked = (kind: string) =>
  asked.filter((one) => one.kind === kind).map(({ node }) => node);

async function copyOf(range = {}): Promise<string> {
  using copy = await createSource().copy({ ...listAllKeys, includeValues: true, ...range });
  expect(copy.revision).toBe(revision);
  return [...copy.pages()]
    .flat()
    .map(({ key, value }) => `${key}=${decodeUtf8(value!)}`)
    .join(" ");
}

beforeEach(() => {
  [asked, progress, change, isCompacted, isAborted] = [[], [], () => undefined, false, false];
});

beforeAll(async () => {
  world = await simulatedEtcd(3);
  for (const key of "abc")
    await world.store.request(putOperation(key, encodeUtf8(key.toUpperCase())));
  revision = world.store.revision;
  await world.cluster.advance("1s");
  leader = world.servers.find(({ replica }) => replica.state.role.kind === "leader").id;
  followers = [1, 2, 3].filter((id) => id !== leader);
});

afterAll(() => world.cluster.close());

test("a copy is made by listing the keys, without a snapshot, as long as its revision is not compacted", async () => {
  expect(await copyOf()).toBe("a=A b=B c=C");
  expect(asked).toEqual([]);
  expect(progress).toEqual([{ kind: "listing", bytes: expect.any(Number) }]);
});

test("after a compaction, a copy is read from a follower's snapshot and contains only the requested range", async () => {
  // No node has a snapshot of this revision yet.
  await world.store.request(putOperation("a", encodeUtf8("A")));
  revision = world.store.revision;
  await world.cluster.advance("1s");
  isCompacted = true;
  expect(await copyOf({ prefix: "b" })).toBe("b=B");
  expect(new Set(asked.map(({ node }) => node))).toEqual(new Set([followers[0]]));
  expect(progress[0]).toEqual({ kind: "waiting", node: followers[0] });
  const { bytes } = progress.at(-1);
  expect(progress.at(-1)).toEqual({ kind: "fetching", bytes, totalBytes: bytes });
});

test("a copy of a specific revision does not fall back to a later snapshot", async () => {
  isCompacted = true;
  await expect(copyOf({ revision: 2 })).rejects.toMatchObject({
    details: {
      code: "revision-unavailable",
      reason: "revision 2 is compacted",
      exitCode: exitCodes.negative,
    },
  });
  expect(asked).toEqual([]);
});

const withBytes = (edit: (bytes: Uint8Array) => Uint8Array) => (result) =>
  answer({ kind: "data", bytes: edit(result.response.answer.bytes) });

test.each([
  ["does not respond to the snapshot request", "snapshot", () => silence],
  ["does not send a chunk", "chunk", () => silence],
  ["has removed the snapshot", "chunk", () => answer({ kind: "gone" })],
  ["sends a short file", "chunk", withBytes((bytes) => bytes.subarray(0, -1))],
  [
    "sends a damaged file",
    "chunk",
    withBytes((bytes) => bytes.map((byte, at) => (at === bytes.length >> 1 ? ~byte : byte))),
  ],
])(
  "if a node %s, the other follower is tried next, and then the leader",
  async (_, failing, result) => {
    isCompacted = true;
    change = (node, kind, real) => (node !== leader && kind === failing ? result(real) : undefined);
    expect(await copyOf()).toBe("a=A b=B c=C");
    expect([...new Set(nodesAsked("snapshot"))]).toEqual([...followers, leader]);
  },
);

test("a copy gives up after five failed transfers and reports the reason", async () => {
  isCompacted = true;
  change = (_, kind) => (kind === "chunk" ? silence : undefined);
  await expect(copyOf()).rejects.toMatchObject({
    details: {
      reason: expect.stringMatching(
        /^revision 0 was compacted by later writes, and 5 snapshot transfers failed$/,
      ),
    },
  });
  expect(nodesAsked("chunk")).toEqual([...followers, leader, ...followers]);
});

test("changes are fetched from the first node that has them, and that node is tried first from then on", async () => {
  const source = createSource();
  const results = [silence, answer({ kind: "data", bytes: Uint8Array.of(0xc1) })];
  change = (node, kind) => (kind.startsWith("changes") ? results[node - 1] : undefined);
  for (let count = 0; count < 2; count++)
    expect(await source.changes({ from: 2, to: revision })).toEqual({
      isEmpty: false,
      to: revision,
      pages: [expect.any(Uint8Array)],
    });
  expect([nodesAsked("changes"), nodesAsked("changes-without-caches")]).toEqual([[1, 2, 3], [3]]);
  asked = [];
  change = (_, kind) => (kind.startsWith("changes") ? answer({ kind: "pending" }) : undefined);
  await expect(source.changes({ from: 2, to: revision })).rejects.toMatchObject({
    message: expect.stringContaining("cannot read the changes from revision 2"),
    details: {
      code: "no-changes",
      reason: "none of the nodes that have them is responding",
      suggestions: [{ command: "cluster status" }],
      exitCode: exitCodes.unreachable,
    },
  });
  // The source tries the nodes that it already knows, then discovers the nodes again and retries.
  expect(nodesAsked("changes-without-caches")).toEqual([3, 1, 2, 1, 2, 3]);
});

test("if a node has compacted the changes, no other node is queried", async () => {
  change = (_, kind) => (kind === "changes" ? answer({ kind: "gone" }) : undefined);
  expect(await createSource().changes({ from: 2, to: revision })).toBeNull();
  expect(nodesAsked("changes")).toEqual([1]);
});

test.each([
  [7499.5, 2501],
  [10_000, 0],
  [12_000, 0],
])(
  "a backup taken at time %d is reported with an age of %d ms to every responding node",
  async (timeMs, ageMs) => {
    change = (node, kind, result) =>
      kind !== "status"
        ? undefined
        : node === 2
          ? silence
          : withStatus(result, /\(supported-level \d+\)/, "(supported-level 2)");
    await createSource().reportStored(revision, timeMs);
    expect(asked.toSorted((a, b) => a.node - b.node)).toEqual(
      [1, 3].map((node) => ({ node, kind: "stored", query: { kind: "stored", revision, ageMs } })),
    );
  },
);

test("being denied access to the data is an error, but being denied the progress report is not", async () => {
  change = (_, kind) => (kind === "status" ? undefined : denied);
  await createSource().reportStored(revision, 0);
  await expect(createSource().changes({ from: 2, to: revision })).rejects.toMatchObject({
    details: {
      ...{ code: "not-permitted", exitCode: exitCodes.negative },
      message: "cannot fetch a snapshot or the changes from a node",
      suggestions: [{ purpose: "use this key", command: "cluster client-secret --role reader" }],
    },
  });
});

test("the cluster ID and the statuses come from the nodes that respond", async () => {
  const source = createSource();
  change = (node) => (node === 1 ? silence : undefined);
  expect(await source.clusterId()).toBe(world.target.cluster);
  expect((await source.statuses()).map(({ id }) => id)).toEqual([2, 3]);
  change = () => silence;
  expect([await source.clusterId(), await source.statuses()]).toEqual([null, []]);
});

test.each(["status", "snapshot", "chunk", "changes"])(
  "an abort during the %s query stops the work",
  async (last) => {
    isCompacted = true;
    change = (_, kind) => {
      isAborted ||= kind === last;
    };
    const work = last === "changes" ? createSource().changes({ from: 2, to: revision }) : copyOf();
    await expect(work).rejects.toThrow("aborted");
    expect(asked.at(-1)?.kind ?? "status").toBe(last);
  },
);

test("a node whose status is missing or unreadable is not used for backups", async () => {
  change = (node, _, result) => [silence, withStatus(result, /.*/s, "")][node - 1];
  expect(await createSource().servingNodes()).toMatchObject([{ status: { id: 3 } }]);
});
