/** Tests the Prometheus text format of the metrics, and the health checks. */
import { expect, test } from "bun:test";
import { millis } from "../../../src/base/ids.ts";
import { formatMetrics } from "../../../src/diagnostics/metrics.ts";
import type { FeedMessage } from "../../../src/diagnostics/reports/cluster-activity.ts";
import { healthResponse } from "../../../src/gateway/health.ts";
import { activity } from "../protocol/samples.ts";

const status = `(node 1 (role leader) (level 10) (term 3) (leader 1) (commit 7) (log (first 1) (last 9)) (applied 7)
  (followers (2 (match 8)) (3 (match 4))) (store (revision 5) (keys 4)) (waiting (writes 2))
  (counters (dropped-malformed 6) (leader-changes 2)))`;

const message = (text: string): FeedMessage => ({
  ...{ at: millis(0), node: 1, address: "127.0.0.1:7101", error: null },
  activity: { ...activity, status: text },
});

const silent: FeedMessage = { ...message(""), node: 2, activity: null, error: "refused" };

test("every line is a comment or a sample, and every sample has a type", () => {
  const types = new Map<string, string>();
  const lines = formatMetrics([message(status), silent])
    .trimEnd()
    .split("\n");
  for (const line of lines) {
    const [, name, type] = /^# TYPE (\S+) (gauge|counter|histogram)$/.exec(line) ?? [];
    if (name !== undefined) types.set(name, type ?? "");
    if (line.startsWith("#")) continue;
    const [, sample = ""] = /^([a-z_]+)\{(\w+="[^"]*",?)+\} [\d.e+-]+$/.exec(line) ?? [];
    const base = sample.replace(/_(bucket|sum|count)$/, "");
    expect([line, types.get(sample) ?? types.get(base)]).not.toContainEqual(undefined);
  }
});

test.each([
  'etcd_server_has_leader{node="1"} 1',
  'etcd_server_leader_changes_seen_total{node="1"} 2',
  'etcd_server_proposals_pending{node="1"} 2',
  'rusty_boat_follower_lag_entries{node="1",follower="3"} 5',
  'rusty_boat_keys{node="1"} 4',
  'rusty_boat_events_total{node="1",name="dropped-malformed"} 6',
  // The sample data has one duration of up to 0.05 ms and two of up to 0.07 ms, with a sum of
  // 0.5 ms.
  'etcd_disk_wal_fsync_duration_seconds_bucket{node="1",le="0.00005"} 1',
  'etcd_disk_wal_fsync_duration_seconds_bucket{node="1",le="0.00007071"} 3',
  'etcd_disk_wal_fsync_duration_seconds_sum{node="1"} 0.0005',
  'etcd_disk_wal_fsync_duration_seconds_count{node="1"} 3',
  'etcd_network_peer_round_trip_time_seconds_count{node="1",To="2"} 3',
])("the metrics contain %s", (line) => {
  expect(formatMetrics([message(status)]).split("\n")).toContain(line);
});

test("the wait in the leader's queue has samples only if the node reports it", () => {
  const older = message(status);
  expect(formatMetrics([older])).not.toMatch(/^rusty_boat_write_wait/m);
  const durations = { ...activity.durations, queue: { counts: [5, 2], sumMs: 1500 } };
  const metrics = formatMetrics([{ ...older, activity: { ...activity, status, durations } }]);
  expect(metrics).toContain('rusty_boat_write_wait_duration_seconds_sum{node="1"} 1.5\n');
  expect(metrics).toContain('rusty_boat_write_wait_duration_seconds_count{node="1"} 7\n');
});

const health = async (path: "/livez" | "/readyz", one: FeedMessage) => {
  const response = healthResponse(path, [one], true);
  return { status: response.status, text: await response.text() };
};

test("a node without a leader is alive, but not ready", async () => {
  const leaderless = message(status.replace("(leader 1)", "(leader none)"));
  expect(await health("/livez", leaderless)).toEqual({
    ...{ status: 200, text: "[+]event-loop ok\n[+]disk ok\nlivez check passed\n" },
  });
  const ready = await health("/readyz", leaderless);
  expect(ready.status).toBe(503);
  expect(ready.text).toContain("[-]leader failed: no leader is known\n");
  expect((await health("/readyz", message(status))).status).toBe(200);
});

test("a node is not alive if it does not respond or its disk is stalled", async () => {
  expect((await health("/livez", silent)).text).toContain("the node does not respond: refused");
  expect((await health("/readyz", silent)).text).not.toContain("[+]");
  const stalled = message(status.replace("(role", "(disk stalled) (role"));
  expect((await health("/livez", stalled)).status).toBe(503);
});

test("a node is alive but not ready if it is repairing its journal, has lost it, or is far behind", async () => {
  for (const change of [
    ["(role leader)", "(role repairing)"],
    ["(commit 7)", "(commit 2000)"],
    ["(commit 7)", "(commit 7) (rejected-by 2)"],
  ] as const) {
    const changed = message(status.replace(change[0], change[1]));
    expect((await health("/readyz", changed)).status).toBe(503);
    expect((await health("/livez", changed)).status).toBe(200);
  }
});

test("a node that is loading a snapshot is alive but not ready, and omits its store metrics instead of reporting zeros", async () => {
  const loading = message(
    status.replace("(store (revision 5) (keys 4))", "(loading-snapshot (loaded 1))"),
  );
  expect((await health("/livez", loading)).status).toBe(200);
  expect((await health("/readyz", loading)).text).toContain("failed: it is loading a snapshot");
  expect(formatMetrics([loading])).not.toMatch(/^rusty_boat_(revision|keys|leases|sessions)\{/m);
});
