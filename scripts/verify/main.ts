/**
 * `bun run verify`: runs the test suite, and the checks that are too slow for it or that need other
 * programs.
 */
import { runSubcommand } from "../shared/command-line.ts";

await runSubcommand({
  name: "verify",
  folder: import.meta.dir,
  testPrograms: {
    simulate: "tests/support/simulator/main.ts",
    recipes: "tests/support/model/main.ts",
    differential: "tests/support/differential/main.ts",
    spec: "tests/support/spec/main.ts",
    mutants: "tests/support/mutants/run.ts",
    fuzz: "tests/support/fuzz/run.ts",
    linearizable: "tests/support/simulator/linearizability/main.ts",
  },
  subcommands: {
    tests: "tiers of tests (also `npm test` and `npm run test:all`)",
    skips: "the tests that were skipped, and whether the gate allows that",
    simulate: "simulated clusters with faults (also `bun run simulate`)",
    recipes: "transactions, queues, mirrors and rate limits on simulated clusters with faults",
    differential: "whether the programs of a release give the same results with a later one",
    "queue-limits": "the limits and the turns of a queue, while workers and leaders are killed",
    spec: "the TLA+ specification, with TLC (also `bun run spec`)",
    mutants: "whether the tests detect seeded bugs, or a random sample of mutants",
    fuzz: "the parsers, with generated and damaged inputs",
    linearizable: "recorded histories (also `bun run linearizable`)",
    embedded: "embedded nodes of the packed library, on Node.js and Bun, with crashes",
    frameworks:
      "the packed library in Next.js, Vite, watch modes, test runners and process managers",
    installation: "what a new user does, with npm, pnpm and Bun, from git and from packages",
    platforms: "the package on Node.js, Bun, Deno, musl, arm64, Windows and unusual machines",
    deployment: "the container image and the deployment guides, with Podman, Compose and systemd",
    kubernetes: "the Kubernetes guide and its manifests, on a cluster that you name",
    "etcd-commands": "the outputs of etcdctl, compared with etcd",
    "etcd-kubernetes": "the API server of Kubernetes, while leaders fail",
    "etcd-kubernetes-storage": "the storage tests of Kubernetes, compared with etcd",
    "etcd-node-client": "the tests of the npm package etcd3",
    "etcd-patroni": "the tests of Patroni",
    "etcd-random": "the responses to random requests, compared with etcd",
    "etcd-robustness": "etcd's robustness tests",
    "etcd-rolling-restart":
      "leases, watches and writes of etcd's Go client, while each node restarts",
  },
});
