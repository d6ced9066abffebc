/** `bun run verify etcd-robustness`: builds and runs etcd/robustness/main.go. */

import { copyFileSync, mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { integer, parseCommandLine } from "../shared/command-line.ts";
import { killLeader, withRustyBoat } from "../shared/etcd-servers.ts";
import { cache, etcdVersion } from "../shared/go-programs.ts";
import { buildExecutable, output, say } from "../shared/programs.ts";

/** Longer than an election and the restart of a node. */
const killEveryMs = 4000;

const { flags } = parseCommandLine({
  name: "verify etcd-robustness",
  description: `Judges a cluster of three nodes with etcd's robustness tests: its generated requests, and its model of correct
responses. The requests of etcd's own users and those of Kubernetes are sent while the leader is killed every few
seconds. A third run compacts the store all the time, without failures. Needs Go. Exit code 1: a response is wrong.`,
  flags: {
    seconds: integer("length of each run", { default: 20 }),
  },
});
const seconds = flags.seconds;

async function buildChecker(): Promise<string> {
  const folder = join(cache, `robustness-${etcdVersion}`);
  mkdirSync(folder, { recursive: true });
  copyFileSync(join(import.meta.dir, "etcd", "robustness", "main.go"), join(folder, "main.go"));
  writeFileSync(join(folder, "go.mod"), "module robustness\n");
  say("building etcd's robustness tests: some minutes at the first time");
  const go = (...words: string[]): Promise<string> => output(["go", "-C", folder, ...words]);
  await go("get", `go.etcd.io/etcd/tests/v3@v${etcdVersion}`);
  await go("mod", "tidy");
  await go("build", "-o", "robustness", ".");
  return join(folder, "robustness");
}

/** Returns whether all responses are correct. */
const verify = (checker: string, traffic: string, isCompacting: boolean): Promise<boolean> =>
  withRustyBoat(3)(async (address, cluster) => {
    say(`requests of ${traffic}${isCompacting ? ", with compactions" : ""}`);
    // The tests expect the addresses of three servers.
    const endpoints = [address, address, address].join(",");
    const words = ["-endpoints", endpoints, "-traffic", traffic, "-seconds", `${seconds}`];
    if (isCompacting) words.push("-compact");
    const child = Bun.spawn([checker, ...words], { stdout: "inherit", stderr: "inherit" });
    const endsAt = performance.now() + 1000 * seconds;
    while (!isCompacting && performance.now() + killEveryMs < endsAt) {
      await Promise.race([Bun.sleep(killEveryMs), child.exited]);
      if (child.exitCode !== null) break;
      await killLeader(cluster);
    }
    return (await child.exited) === 0;
  });

async function main(): Promise<void> {
  if (Bun.which("go") === null) return say("skipped: Go is not installed");
  await buildExecutable();
  const checker = await buildChecker();
  const results = [
    await verify(checker, "etcd", false),
    await verify(checker, "kubernetes", false),
    await verify(checker, "etcd", true),
  ];
  process.exitCode = results.every(Boolean) ? 0 : 1;
}

await main();
