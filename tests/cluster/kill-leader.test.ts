/** Kills the leader of three real nodes under load. */
import { test } from "bun:test";
import { killLeaderUnderLoad } from "../support/harness/kill-leader.ts";
import { sweep } from "../support/harness/sweep.ts";

test("no write is lost and the history is linearizable when the leader of three nodes is killed", () =>
  killLeaderUnderLoad({ size: 3, kills: sweep({ sample: 1, whole: 3 }) }));
