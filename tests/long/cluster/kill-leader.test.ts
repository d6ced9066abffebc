/** Kills the leader of five real nodes under load. */
import { test } from "bun:test";
import { killLeaderUnderLoad } from "../../support/harness/kill-leader.ts";
import { isSoak } from "../../support/harness/real-cluster.ts";

test("no write is lost and the history is linearizable when the leader of five nodes is killed", () =>
  killLeaderUnderLoad({ size: 5, kills: isSoak ? 10 : 5 }));
