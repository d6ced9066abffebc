/** Tests the Prometheus alert rules in docs/deploy/alerts.yaml. */
import { describe, expect, test } from "bun:test";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "../../../scripts/shared/programs.ts";
import { temporaryFolder } from "../../support/harness/real-cluster.ts";
import { lacksProgram } from "../../support/harness/skip.ts";

const file = join(root, "docs/deploy/alerts.yaml");
const rules = Bun.YAML.parse(readFileSync(file, "utf8")).groups.flatMap((group) => group.rules);

test("the rules use only metrics that exist", () => {
  const reference = readFileSync(join(root, "docs/reference/metrics.md"), "utf8");
  const used = rules.flatMap((rule) => rule.expr.match(/rusty_boat_\w+/g) ?? []);
  expect(used.length).toBeGreaterThan(10);
  expect(used.filter((name) => !reference.includes(`\`${name.replace(/_bucket$/, "")}\``))).toEqual(
    [],
  );
});

/**
 * The input for each alert. Each row has a time series, its values in a healthy cluster, and its
 * values in a faulty cluster.
 */
const cases = {
  RustyBoatNodeDown: [['up{node="1"}', "1x30", "0x30"]],
  RustyBoatMajorityDown: [
    ['up{node="1"}', "0x30", "0x30"],
    ['up{node="2"}', "1x30", "0x30"],
    ['up{node="3"}', "1x30", "1x30"],
  ],
  RustyBoatAllNodesGone: [
    ['up{instance="old"}', "1x9 stale", "1x9 stale"],
    ['rusty_boat_has_leader{instance="old"}', "1x9 stale", "1x9 stale"],
    ['up{instance="new"}', "_x10 1x20", "_x30"],
    ['up{instance="backup"}', "1x30", "1x30"],
    ['rusty_boat_backup_failures_total{instance="backup"}', "0x30", "0x30"],
  ],
  RustyBoatNodeSilent: [
    ['up{instance="1"}', "1x30", "1x30"],
    ['rusty_boat_has_leader{instance="1",node="1"}', "1x30", "1x9 stale"],
    ['up{instance="2"}', "1x30", "1x30"],
    ['rusty_boat_has_leader{instance="2",node="2"}', "1x30", "1x30"],
    ['up{instance="backup"}', "1x30", "1x30"],
    ['rusty_boat_backup_failures_total{instance="backup"}', "0x30", "0x30"],
  ],
  RustyBoatAllNodesSilent: [
    ['up{instance="gateway"}', "1x30", "1x30"],
    ['rusty_boat_has_leader{instance="gateway",node="1"}', "1x9 stale", "1x9 stale"],
    ['rusty_boat_has_leader{instance="gateway",node="2"}', "1x30", "1x9 stale"],
    ['up{job="rusty-boat-backup",instance="b"}', "1x30", "1x30"],
    ['rusty_boat_backup_failures_total{job="rusty-boat-backup",instance="b"}', "0x30", "0x30"],
  ],
  RustyBoatPeerSilent: [['rusty_boat_peer_silence_seconds{from="2"}', "1x30", "0+60x30"]],
  RustyBoatNoLeader: [["rusty_boat_has_leader{}", "1x30", "0x30"]],
  RustyBoatFrequentElections: [["rusty_boat_leader_changes_total{}", "9x30", "0+1x30"]],
  RustyBoatSlowDisk: [
    ['rusty_boat_sync_duration_seconds_bucket{le="0.1"}', "0+100x30", "0+90x30"],
    ['rusty_boat_sync_duration_seconds_bucket{le="1"}', "0+100x30", "0+100x30"],
    ['rusty_boat_sync_duration_seconds_bucket{le="+Inf"}', "0+100x30", "0+100x30"],
  ],
  RustyBoatDiskFull: [["rusty_boat_disk_full{}", "0x30", "1x30"]],
  RustyBoatStoreFillingUp: [["rusty_boat_quota_warning{}", "0x30", "1x30"]],
  RustyBoatStoreFull: [
    ["rusty_boat_store_bytes{}", "90x30", "99x30"],
    ["rusty_boat_quota_bytes{}", "100x30", "100x30"],
  ],
  RustyBoatLimitNearlyReached: [['rusty_boat_limit_warning{limit="leases"}', "0x30", "1x30"]],
  RustyBoatQueueHasNoWorker: [
    ['rusty_boat_queue_blocked{queue="q",reason="no-worker"}', "0x30", "1x30"],
    ['rusty_boat_queue_blocked{queue="q",reason="rate"}', "1x30", "0x30"],
  ],
  RustyBoatQueueBacklog: [
    ['rusty_boat_queue_oldest_due_seconds{queue="q"}', "700x30", "700x30"],
    ['rusty_boat_queue_blocked{queue="q",reason="pause"}', "1x30", "0x30"],
  ],
  RustyBoatJobsCrashing: [['rusty_boat_queue_crashes_total{queue="q"}', "5x20 9x10", "0+1x30"]],
  RustyBoatJobsFailing: [['rusty_boat_queue_failed_jobs_total{queue="q"}', "5x30", "5x20 6x10"]],
  RustyBoatBackupBehind: [["rusty_boat_backup_lag_seconds{}", "1x30", "90x30"]],
  RustyBoatBackupDown: [
    ['rusty_boat_backup_lag_seconds{job="backups",instance="old"}', "1x9 stale", "1x9 stale"],
    ['rusty_boat_backup_lag_seconds{job="backups",instance="new"}', "_x10 1x20", "_x30"],
  ],
};

/** Further faults, in the same form, for alerts that have more than one cause. */
const moreCases = [
  [
    "RustyBoatBackupBehind",
    [
      ["rusty_boat_backup_lag_seconds{}", "650x30", "670x30"],
      ["rusty_boat_backup_interval_seconds{}", "600x30", "600x30"],
    ],
  ],
  // A backup's port does not count, but an embedded node that runs a backup does.
  [
    "RustyBoatMajorityDown",
    [
      ['up{instance="1"}', "0x30", "0x30"],
      ['up{instance="2"}', "1x30", "0x30"],
      ['up{instance="3"}', "1x30", "1x30"],
      ['rusty_boat_has_leader{instance="3"}', "1x30", "1x30"],
      ['rusty_boat_backup_failures_total{instance="3"}', "0x30", "0x30"],
      ['up{instance="backup"}', "1x9 0x20", "1x30"],
      ['rusty_boat_backup_failures_total{instance="backup"}', "0x9 stale", "0x30"],
    ],
  ],
  [
    "RustyBoatBackupDown",
    [
      ['up{instance="a"}', "1x30", "1x9 0x20"],
      ['rusty_boat_backup_failures_total{instance="a"}', "0x30", "0x9 stale"],
      ['rusty_boat_backup_lag_seconds{instance="b"}', "1x30", "1x30"],
    ],
  ],
];

function promtool(...args) {
  const { exitCode, stdout, stderr } = Bun.spawnSync(["promtool", ...args]);
  expect(exitCode, `${stdout}${stderr}`).toBe(0);
}

describe.skipIf(lacksProgram("promtool"))("promtool", () => {
  test("accepts the file", () => promtool("check", "rules", file));

  test("confirms that each alert fires for its fault, and not in a healthy cluster", () => {
    const inputs = [
      ...rules.filter(({ alert }) => alert).map(({ alert }) => [alert, cases[alert]]),
      ...moreCases,
    ];
    const tests = inputs.flatMap(([alert, rows]) =>
      [false, true].map((isFaulty) => ({
        interval: "1m",
        input_series: rows.map(([series, healthy, faulty]) => ({
          series: series.includes("job=") ? series : series.replace("{", '{job="rusty-boat",'),
          values: isFaulty ? faulty : healthy,
        })),
        promql_expr_test: [
          {
            expr: `count(ALERTS{alertname="${alert}",alertstate="firing"})`,
            eval_time: "30m",
            exp_samples: isFaulty ? [{ labels: "{}", value: 1 }] : [],
          },
        ],
      })),
    );
    const folder = temporaryFolder();
    try {
      writeFileSync(join(folder, "test.yaml"), JSON.stringify({ rule_files: [file], tests }));
      promtool("test", "rules", join(folder, "test.yaml"));
    } finally {
      rmSync(folder, { recursive: true });
    }
  });
});
