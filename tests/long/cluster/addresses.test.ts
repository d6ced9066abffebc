/**
 * Tests real nodes with IPv6 addresses, with a peer name that cannot be resolved, and at the
 * address of a lost node.
 */
import { afterEach, beforeAll, beforeEach, expect, test } from "bun:test";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  RealCluster,
  runExecutable,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";

const basePort = await freePorts();
let folder: string;
const nodes = new Map<number, Bun.Subprocess>();
const addressOf = (id: number): string => `[::1]:${basePort + id}`;

function start(id: number, ...flags: readonly string[]): Bun.Subprocess {
  const words = ["node", `--id=${id}`, `--data=${folder}`, "--cluster-id=00000000abcd", ...flags];
  if (!flags.some((flag) => flag.startsWith("--secret-file"))) words.push("--insecure");
  const node = Bun.spawn([executable, ...words], { stdio: ["ignore", "ignore", "ignore"] });
  nodes.set(id, node);
  return node;
}

async function kill(id: number): Promise<void> {
  nodes.get(id)?.kill("SIGKILL");
  await nodes.get(id)?.exited;
}

/** Runs a `cluster` command against node 1, which is enough to discover the other nodes. */
const cluster = (...words: readonly string[]) =>
  runExecutable(["cluster", ...words, "--json", `--nodes=${addressOf(1)}`]);

type Status = {
  readonly leader: number | null;
  readonly members: { readonly voters: readonly number[] } | null;
};

/** Waits until the cluster has a leader and these voters. */
const expectVoters = (...voters: readonly number[]): Promise<Status> =>
  eventually(`the voters are ${voters}`, async () => {
    const { stdout } = await cluster("status");
    const status: Status | null = stdout === "" ? null : JSON.parse(stdout);
    return status?.members?.voters.join() === voters.join() ? status : null;
  });

beforeAll(buildExecutable);

beforeEach(() => {
  folder = temporaryFolder();
});
afterEach(() => Promise.all([...nodes.keys()].map(kill)));

test("a peer name that cannot be resolved does not stop a node", async () => {
  const peers = `--peers=1=${addressOf(1)},2=${addressOf(2)},3=node-3.invalid:${basePort + 3}`;
  for (const id of [1, 2]) start(id, `--listen=${addressOf(id)}`, peers);
  await eventually("both nodes respond", async () => {
    const { stdout } = await cluster("status");
    return stdout.split('"reachable":true').length === 3 ? "yes" : null;
  });
});

test("with IPv6 addresses, a node can be replaced at the same address, leadership transferred and a node removed", async () => {
  const peers = `--peers=${[1, 2, 3].map((id) => `${id}=${addressOf(id)}`).join(",")}`;
  for (const id of [1, 2, 3]) start(id, `--listen=${addressOf(id)}`, peers);
  await expectVoters(1, 2, 3);
  await kill(3);
  start(4, `--listen=${addressOf(3)}`, `--join=${addressOf(1)},${addressOf(2)}`, "--replaces=3");
  const { leader } = await expectVoters(1, 2, 4);
  const successor = leader === 1 ? 2 : 1;
  expect((await cluster("transfer", `${successor}`)).exit).toBe(0);
  expect((await cluster("remove", "4")).exit).toBe(0);
  await expectVoters(1, 2);
});

test("`cluster add` fails if another node in the cluster already has the next ID", async () => {
  const local = await RealCluster.up({ size: 1, basePort: basePort + 10, flags: ["--http=off"] });
  try {
    const id = local.clusterId.toString(16).padStart(12, "0");
    const flags = [
      `--data=${folder}/other`,
      `--cluster-id=${id}`,
      `--secret-file=${local.secretFile}`,
    ];
    start(2, ...flags, `--listen=127.0.0.1:${basePort + 19}`, `--join=127.0.0.1:${basePort + 10}`);
    await eventually("the other node 2 is a voter", async () => {
      const { stdout } = await local.runClusterCommand("status", "--json");
      return stdout.includes('"voters":[1,2]') ? "yes" : null;
    });
    const { exit, stderr } = await local.runClusterCommand("add");
    expect(stderr).toContain("join-failed");
    expect(exit).toBe(1);
  } finally {
    await local.destroy();
  }
});
