/** Kills the leader of three real nodes under load. */
import { test } from "bun:test";
import { killLeaderUnderLoad } from "../support/harness/kill-leader.ts";

test("no write is lost and the history is linearizable when the leader of three nodes is killed", () =>
  killLeaderUnderLoad({ size: 3, kills: 3 }));
