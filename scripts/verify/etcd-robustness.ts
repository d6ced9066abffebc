/** `bun run verify etcd-robustness`: builds and runs etcd/robustness/main.go. */

import { join } from "node:path";
import { integer, parseCommandLine } from "../shared/command-line.ts";
import { killLeader, withRustyBoat } from "../shared/etcd-servers.ts";
import { etcdVersion, prepareGoProgram } from "../shared/go-programs.ts";
import { buildExecutable, fail, say } from "../shared/programs.ts";

/** Time between leader kills. It leaves enough time for an election and a node restart. */
const killEveryMs = 4000;

const { flags } = parseCommandLine({
  name: "verify etcd-robustness",
  description: `Judges a cluster of three nodes with etcd's robustness tests: its generated requests, and its model of correct
responses. The requests of etcd's own users and those of Kubernetes are sent while the leader is killed every few
seconds. A third run compacts the store all the time, without failures. Needs Go. Exit code 1: a response is wrong,
the checker has reached no verdict, or no leader was killed.`,
  flags: {
    seconds: integer("length of each run", { default: 20 }),
  },
});
const seconds = flags.seconds;

/**
 * Runs one workload. Returns true if all responses were correct and, unless this is the compaction
 * run, at least one leader was killed under load.
 */
const verify = (checker: string, traffic: string, isCompacting: boolean): Promise<boolean> =>
  withRustyBoat(3)(async (address, cluster) => {
    say(`requests of ${traffic}${isCompacting ? ", with compactions" : ""}`);
    // The tests expect three endpoints.
    const endpoints = [address, address, address].join(",");
    const words = ["-endpoints", endpoints, "-traffic", traffic, "-seconds", `${seconds}`];
    if (isCompacting) words.push("-compact");
    const child = Bun.spawn([checker, ...words], { stdout: "inherit", stderr: "inherit" });
    const endsAt = performance.now() + 1000 * seconds;
    const isLoaded = (): boolean => child.exitCode === null && performance.now() < endsAt;
    let kills = 0;
    while (!isCompacting && performance.now() + killEveryMs < endsAt) {
      await Promise.race([Bun.sleep(killEveryMs), child.exited]);
      if (child.exitCode !== null) break;
      if (await killLeader(cluster, isLoaded)) kills += 1;
    }
    if (!isCompacting) say(`leaders killed during the requests: ${kills}`);
    return (await child.exited) === 0 && (isCompacting || kills > 0);
  });

async function main(): Promise<void> {
  if (Bun.which("go") === null) return say("skipped: Go is not installed");
  await buildExecutable();
  const program = await prepareGoProgram(
    join(import.meta.dir, "etcd", "robustness"),
    [`go.etcd.io/etcd/tests/v3@v${etcdVersion}`],
    "some minutes",
  );
  if (program.kind === "unavailable") fail(program.reason);
  const checker = join(program.folder, "robustness");
  const results = [
    await verify(checker, "etcd", false),
    await verify(checker, "kubernetes", false),
    await verify(checker, "etcd", true),
  ];
  process.exitCode = results.every(Boolean) ? 0 : 1;
}

await main();
