/** `bun run verify etcd-kubernetes`: runs a real Kubernetes API server on top of rusty-boat. */

import type { Cluster } from "../shared/cluster.ts";
import { integer, parseCommandLine } from "../shared/command-line.ts";
import { killLeader, withRustyBoat } from "../shared/etcd-servers.ts";
import { ApiServer, installKubernetes } from "../shared/kubernetes.ts";
import { buildExecutable, say } from "../shared/programs.ts";

/** Number of concurrent kubectl processes. */
const concurrency = 8;
const attemptsMax = 5;
const pageSize = 500;
const watchDelayMsMax = 30_000;

const { flags } = parseCommandLine({
  name: "verify etcd-kubernetes",
  description: `Runs the API server of Kubernetes on a cluster of three nodes, whose leader is killed three times. kubectl creates
objects, lists them in pages, deletes them, and watches all changes. Needs micromamba, which installs both programs
from conda-forge. Exit code 1: an object is missing, the watch has a gap, or a kill came too late.`,
  flags: {
    objects: integer("number of objects", { default: 5000 }),
  },
});
const objectCount = flags.objects;
const names = Array.from({ length: objectCount }, (_, at) => `object-${at}`);
const objectsPath = "/api/v1/namespaces/default/configmaps";

type ConfigMap = { readonly metadata: { readonly name: string; readonly resourceVersion: string } };

/**
 * Records the changes to all objects. Like a Kubernetes controller, it resumes after the last
 * change if the connection drops.
 */
class ObjectWatch {
  readonly changes = new Map<string, string[]>();
  changeCount = 0;
  readonly #server: ApiServer;
  #version: string;
  readonly #closing = new AbortController();

  constructor(server: ApiServer, from: string) {
    this.#server = server;
    this.#version = from;
    void this.#run();
  }

  async #run(): Promise<void> {
    while (!this.#closing.signal.aborted) await this.#read().catch(() => Bun.sleep(100));
  }

  async #read(): Promise<void> {
    const path = `${objectsPath}?watch=1&allowWatchBookmarks=1&resourceVersion=${this.#version}`;
    // Unlike `get --watch`, a raw request can start at a given resource version.
    const command = this.#server.kubectlCommand("get", `--raw=${path}`);
    const { stdout } = Bun.spawn(command, { signal: this.#closing.signal });
    let text = "";
    for await (const chunk of stdout.pipeThrough(new TextDecoderStream())) {
      text += chunk;
      const lines = text.split("\n");
      text = lines.pop()!;
      for (const line of lines) this.#onEvent(JSON.parse(line));
    }
  }

  #onEvent({ type, object }: { readonly type: string; readonly object: ConfigMap }): void {
    if (type === "ERROR") throw new Error(`the watch has a gap: ${JSON.stringify(object)}`);
    this.#version = object.metadata.resourceVersion;
    if (type === "BOOKMARK") return;
    const { name } = object.metadata;
    this.changeCount += 1;
    this.changes.set(name, [...(this.changes.get(name) ?? []), type]);
  }

  /**
   * Waits until every object's sequence of changes equals `expected`, or until the timeout. Returns
   * the names of the objects that still differ.
   */
  async findOthers(expected: string): Promise<readonly string[]> {
    const deadline = performance.now() + watchDelayMsMax;
    for (;;) {
      const others = names.filter((name) => this.changes.get(name)?.join(" ") !== expected);
      if (others.length === 0 || performance.now() > deadline) return others;
      await Bun.sleep(100);
    }
  }

  [Symbol.dispose](): void {
    this.#closing.abort();
  }
}

/**
 * Runs a kubectl command on all objects, and retries after failures. On a retry, errors that match
 * `repeated` are ignored, because they result from the earlier attempt.
 */
async function forAllObjects(
  server: ApiServer,
  words: readonly string[],
  repeated: RegExp,
): Promise<void> {
  const startedAt = performance.now();
  const work = async (part: number): Promise<void> => {
    const items = names
      .filter((_, at) => at % concurrency === part)
      .map((name) => ({
        apiVersion: "v1",
        kind: "ConfigMap",
        metadata: { name },
        data: { text: name.repeat(20) },
      }));
    const stdin = new Blob(items.map((item) => JSON.stringify(item)));
    for (let attempt = 1; items.length > 0; attempt++) {
      const command = server.kubectlCommand(...words, "--filename=-");
      const child = Bun.spawn(command, { stdin, stdout: "ignore", stderr: "pipe" });
      const errors = (await child.stderr.text()).trim().split("\n");
      const error = errors.find((line) => attempt === 1 || !repeated.test(line));
      if ((await child.exited) === 0 || error === undefined) return;
      if (attempt === attemptsMax) throw new Error(error);
      say(`kubectl runs again after: ${error}`);
    }
  };
  await Promise.all(Array.from({ length: concurrency }, (_, part) => work(part)));
  const seconds = (performance.now() - startedAt) / 1000;
  say(`kubectl ${words[0]}: ${names.length} objects in ${seconds.toFixed(1)} s`);
}

/** Returns the names of all objects, using a paginated list. */
async function listNames(server: ApiServer): Promise<readonly string[]> {
  const listed = await server.kubectl("get", "configmaps", "-o=name", `--chunk-size=${pageSize}`);
  return listed.match(/object-\d+/g) ?? [];
}

async function verify(server: ApiServer, cluster: Cluster): Promise<readonly string[]> {
  const problems: string[] = [];
  const expect = (isTrue: boolean, problem: string): void => {
    if (!isTrue) problems.push(problem);
  };
  const { metadata } = JSON.parse(await server.kubectl("get", `--raw=${objectsPath}?limit=1`));
  using watch = new ObjectWatch(server, metadata.resourceVersion);
  let kills = 0;
  /**
   * Waits for `work`, and kills the leader each time the average number of changes seen per object
   * reaches the next value in `shares`.
   */
  const killDuring = async (work: Promise<void>, shares: readonly number[]): Promise<void> => {
    let isWorking = true;
    const ended = Promise.allSettled([work]).then(() => {
      isWorking = false;
    });
    for (const share of shares) {
      while (isWorking && watch.changeCount < share * objectCount)
        await Promise.race([ended, Bun.sleep(20)]);
      if (await killLeader(cluster, () => isWorking)) kills += 1;
    }
    await work;
  };
  await killDuring(
    forAllObjects(server, ["create", "--validate=false"], /AlreadyExists/),
    [0.25, 0.6],
  );
  const missing = await watch.findOthers("ADDED");
  expect(missing.length === 0, `the watch has not seen ${missing.length} objects once`);
  const listed = await listNames(server);
  expect(Bun.deepEquals(listed, names.toSorted()), `the list of ${listed.length} objects is wrong`);
  await killDuring(forAllObjects(server, ["delete", "--wait=false"], /NotFound/), [1.25]);
  const left = await watch.findOthers("ADDED DELETED");
  expect(left.length === 0, `the watch has not seen the deletion of ${left.length} objects`);
  expect((await listNames(server)).length === 0, "deleted objects are listed");
  expect(kills === 3, `only ${kills} of 3 leaders were killed while kubectl ran; raise --objects`);
  return problems;
}

async function main(): Promise<void> {
  if (Bun.which("micromamba") === null) return say("skipped: micromamba is not installed");
  const programs = await installKubernetes();
  await buildExecutable();
  const problems = await withRustyBoat(3)(async (address, cluster) => {
    const server = new ApiServer(programs, address);
    try {
      await server.waitUntilReady();
      say("the API server is ready");
      return await verify(server, cluster);
    } finally {
      await server.stop();
    }
  });
  for (const problem of problems) say(problem);
  say(problems.length === 0 ? "nothing was lost, and the watch has no gap" : "failed");
  process.exit(problems.length === 0 ? 0 : 1);
}

await main();
