/**
 * Tests what the operator of a simulated cluster sees when an application approaches a limit that
 * all applications share.
 */
import { expect, test } from "bun:test";
import { formatAddress } from "../../src/base/address.ts";
import { featureLevel, millis, noIndex } from "../../src/base/ids.ts";
import { limitLines, spaceLines } from "../../src/cli/output/status-warnings.ts";
import { parseNodeStatus } from "../../src/client/status/node-status.ts";
import { readPrefixSizes } from "../../src/connection/prefix-sizes.ts";
import { diagnoseCluster } from "../../src/diagnostics/diagnosis.ts";
import { clusterLimits } from "../../src/diagnostics/limit-warnings.ts";
import { formatMetrics } from "../../src/diagnostics/metrics.ts";
import { clusterSpace } from "../../src/diagnostics/reports/cluster-space.ts";
import { type Operation, storeLimits } from "../../src/operations/command.ts";
import { prefixGrants, rightsOf } from "../../src/operations/rights.ts";
import { SimCluster } from "../../src/simulator/cluster.ts";
import { measuredKeysMax } from "../../src/store/keys/prefix-sizes.ts";
import { readStore } from "../../src/store/store.ts";
import { put, SessionStore } from "../unit/store/session-store.ts";

const batch = (count: number, stepAt: (at: number) => Operation): Operation => ({
  ...{ kind: "txn", compare: { kind: "and", operands: [] } },
  ...{ success: Array.from({ length: count }, (_, at) => stepAt(at)), failure: [] },
});

function startCluster({ servers = 1, memoryBytes = 1 << 30 } = {}) {
  const limits = { ...storeLimits, leasesMax: 10, sessionsMax: 10 };
  const cluster = new SimCluster({ seed: 1, servers, settings: { storeLimits: limits } });
  const capacity = { memoryBytes, diskBytes: memoryBytes, historyBytes: 1 << 20 };
  for (const server of cluster.servers.values()) server.capacity = capacity;
  cluster.start();
  cluster.clock.advance(4000);
  const client = cluster.client();
  const send = (...operations: Operation[]): void => {
    for (const operation of operations) client.submit(operation);
    cluster.clock.advance(1500);
  };
  const messages = () =>
    [...cluster.servers.values()].map(({ id, replica }) => ({
      ...{ at: cluster.clock.now(), node: id, address: formatAddress(cluster.addressOf(id)) },
      ...{ activity: replica!.activity({ id: 1, after: 0, entriesAfter: noIndex }), error: null },
    }));
  const statuses = () => messages().map(({ activity }) => parseNodeStatus(activity.status)!);
  const problem = () => diagnoseCluster(messages()).text.split(", but ")[1] ?? null;
  return { cluster, capacity, client, send, messages, statuses, problem };
}

test("from 80 percent of the lease limit, a warning appears in the diagnosis, the status, the metrics and once in the log", () => {
  const { cluster, send, messages, statuses, problem } = startCluster();
  const take = (lease: number, prefix: string): Operation[] => [
    { kind: "lease-grant", ttlMs: 1e6, lease },
    put(`${prefix}${lease}`, 1, { expiry: { kind: "lease", lease } }),
  ];
  send(...[1, 2, 3, 4, 5, 6].flatMap((lease) => take(lease, "web/")), ...take(7, "billing/"));
  expect(problem()).toBeNull();
  send(...take(8, "billing/"));
  const text = 'he lease limit is 80 % used (8 of 10 leases; prefix "web/" has 6).';
  expect(problem()).toBe(`t${text}`);
  expect(limitLines(clusterLimits(statuses()))[0]).toBe(`T${text}`);
  expect(formatMetrics(messages(), { hasNodeLabel: false }).split("\n")).toEqual(
    expect.arrayContaining([
      'rusty_boat_limit_warning{limit="leases"} 1',
      'rusty_boat_limit_warning{limit="sessions"} 0',
      'rusty_boat_limit_top_user{limit="leases",user="prefix \\"web/\\""} 6',
    ]),
  );
  cluster.clock.advance(70_000);
  expect(cluster.server(1).events.filter(({ code }) => code === "quota-near")).toHaveLength(1);
  expect(cluster.server(1).replica!.describe({ showsUsers: false })).not.toContain("web/");
});

test("the session limit warns only while the sessions' clients have been active recently [slow]", () => {
  const { cluster, problem } = startCluster();
  const clients = Array.from({ length: 8 }, () => cluster.client());
  for (const client of clients) client.submit({ kind: "noop" });
  cluster.clock.advance(2000);
  expect(problem()).toMatch(/^the session limit is 80 % used .* without a named key has 8/);
  for (const client of clients) client.close();
  // On the fast clock, a sync of a millisecond would look like a slow disk.
  cluster.server(1).nextSyncMs = () => 1 / 3600;
  cluster.server(1).changeClock((time) => time.setRate(3600));
  cluster.clock.advance(1100);
  expect(problem()).toBeNull();
});

test("the store's largest prefix is found even if measuring takes several steps", () => {
  const { send, messages, statuses } = startCluster({ memoryBytes: 1_500_000 });
  send(
    batch(measuredKeysMax, (at) => put(`a/${at}`, 0)),
    batch(2000, (at) => put(`b (level 0)/${at}`, 200)),
  );
  expect(spaceLines(clusterSpace(statuses()))[1]).toStartWith(
    'The largest is prefix "a/", with 761 KiB.',
  );
  send({ kind: "delete-range", prefix: "a/", from: "", to: "" }, put("b (level 0)/", 680_000));
  expect(statuses()[0]!.limits[0]!.top?.name).toBe('prefix "b (level 0)/"');
  expect(messages()[0]!.activity.status).not.toContain("(level 0)");
});

test("the space for rate limits triggers a warning before it runs out", () => {
  const { send, problem } = startCluster({ memoryBytes: 8000 });
  const key = (at: number) => `rate-limit/ip/${at}`;
  send(batch(8, (at) => ({ kind: "admit", key: key(at), limit: 1, windowMs: 1e6, cost: 1 })));
  expect(problem()).toMatch(
    /^the space for rate limits is 8\d % used .* prefix "rate-limit\/ip\/"/,
  );
});

test("the diagnosis reports the named key closest to its quota, with its current usage", () => {
  const { send, problem } = startCluster();
  const create = (name: string): Operation => {
    const key = { id: name.repeat(32), secret: 1, createdAt: 0, expiresAt: null };
    const grants = prefixGrants({ read: [], write: [`${name}/`] });
    return {
      kind: "access",
      change: { kind: "create-key", name, grants, key, quotaBytes: 1 << 20 },
    };
  };
  send(create("a"), create("b"), put("a/1", 1018 * 1024 - 166));
  expect(problem()).toBe('the quota of key "a" is 99 % used (1018 KiB of 1 MiB).');
  send(put("b/1", (1 << 20) - 200));
  expect(problem()).toBe('the quota of key "b" is 99 % used (1 MiB of 1 MiB).');
  const raise = (name: string): Operation => ({
    ...{ kind: "access", change: { kind: "set-key-quota", name, quotaBytes: 2 << 20 } },
  });
  send(raise("a"), raise("b"));
  expect(problem()).toBeNull();
});

test("a nearly full disk triggers a warning even if it does not determine the quota", () => {
  const { cluster, capacity, send, problem } = startCluster({ servers: 3 });
  cluster.server(2).capacity = { ...capacity, diskBytes: 1000 };
  send(put("k", 827));
  expect(problem()).toBe(
    "the disk of node 2 is nearly full (the store uses 900 bytes, and the node has space for 1000 bytes).",
  );
});

test("a node counts watches and recently used channels, and reports their top user", () => {
  const { cluster, client, statuses } = startCluster();
  for (const prefix of ["a", "b", "c"])
    client.watch({ prefix, isExact: false, from: 1 }, { onEvents() {}, onEnded() {} });
  const other = cluster.client();
  other.submit({ kind: "noop" });
  cluster.clock.advance(2000);
  other.close();
  const used = () => Object.fromEntries(statuses()[0]!.limits.map((use) => [use.limit, use.used]));
  expect(used()).toMatchObject({ watches: 3, subscriptions: 1, channels: 2 });
  const { channelUse, state } = cluster.server(1).replica!;
  expect(channelUse(millis(state.now))?.findTop()).toEqual({ name: "host 127.0.0.1", used: 2 });
  cluster.clock.advance(11_000);
  expect(used().channels).toBe(1);
});

test("sizes are reported by prefix", async () => {
  const bench = new SessionStore(featureLevel(5));
  bench.write(batch(1500, (at) => put(`user/${1000 + at}/name`, at === 70 ? 500 : 0)));
  for (const key of ["a", "user/0", "user/z", "user/1070/mail", "user0"])
    bench.write(put(key, 100));
  const source = async (operation) => readStore(bench.store, operation);
  const own = { prefix: "user/", keys: 2, bytes: 2 * 272 };
  const largest = { prefix: "user/1070/", keys: 2, bytes: 2 * 188 + 600 };
  expect(await readPrefixSizes(source, { prefix: "user/", count: 2, readable: null })).toEqual({
    items: [largest, own],
    total: { prefix: "user/", keys: 1503, bytes: 1501 * 188 + 600 + own.bytes },
    isPartial: false,
  });
  const readable = rightsOf(prefixGrants({ read: ["user/1070/", "a"], write: [] })).read;
  expect(await readPrefixSizes(source, { prefix: "", count: 5, readable })).toMatchObject({
    items: [
      { ...largest, prefix: "user/" },
      { prefix: "", keys: 1, bytes: 262 },
    ],
    isPartial: true,
  });
});

test.each([
  [
    "fills",
    900,
    /^the quota of key "web" is 9\d % used \(.* of 1 MiB; queue "web\/q" \[mostly failed jobs\] has 90\d KiB\)\.$/,
  ],
  ["barely uses", 50, /^the quota of key "web" is 9\d % used \(\d+ KiB of 1 MiB\)\.$/],
])(
  "the diagnosis of a named key's quota names a queue only if it is the cause: a queue that %s it",
  (_, kib, expected) => {
    const { send, problem } = startCluster();
    const key = { id: "a".repeat(32), secret: 1, createdAt: 0, expiresAt: null };
    const grants = prefixGrants({ read: [], write: ["web/"] });
    send(
      {
        kind: "access",
        change: { kind: "create-key", name: "web", grants, key, quotaBytes: 1 << 20 },
      },
      put("queue/foreign/:failed/1", 1000 * 1024),
      put("queue/web/q/:failed/1", kib * 1024),
      put("web/data", (950 - kib) * 1024),
    );
    expect(problem()).toMatch(expected);
  },
);
