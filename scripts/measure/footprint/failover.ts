/** Kills the leader while 64 clients are writing, and measures the longest gap between replies. */

import { benchWords, nodesOf, usualLoad, withCluster } from "../../shared/cluster.ts";
import { output, say } from "../../shared/programs.ts";
import { summary } from "../statistics.ts";
import { counted, number } from "../table.ts";
import { type Row, row } from "./row.ts";

const warmupMs = 2000;
/** How long the measurement runs before the leader is killed. */
const beforeKillMs = 1000;
const seconds = 6;

export async function failoverRow(turns: number): Promise<Row> {
  const gaps: number[] = [];
  while (gaps.length < turns) {
    gaps.push(await gapAfterKill());
    say(`leader killed, turn ${gaps.length} of ${turns}: ${number(gaps.at(-1) ?? 0)} ms`);
  }
  const { median, max } = summary(gaps);
  const shown = `median ${number(median)} ms, longest ${number(max)} ms, ${counted(turns, "time")}`;
  return row("longest gap in acknowledged writes, leader killed under 64 clients", shown);
}

function gapAfterKill(): Promise<number> {
  return withCluster({ nodes: 3 }, async (cluster) => {
    const length = ["--seconds", `${seconds}`, "--warmup", `${warmupMs}ms`];
    const load = output([...benchWords(cluster, usualLoad), ...length]);
    await Bun.sleep(warmupMs + beforeKillMs);
    const leader = (await nodesOf(cluster)).find(({ role }) => role === "leader");
    if (leader === undefined) throw new Error("the cluster has no leader");
    process.kill(leader.pid, "SIGKILL");
    const { longestGapMs, errors } = JSON.parse(await load);
    if (errors > 0) say(`  ${errors} requests failed during the failover`);
    return longestGapMs;
  });
}
