/**
 * Runs the API server of Kubernetes on a cluster of three nodes, which kills its leader three times:
 *
 *   bun run etcd:kubernetes [--objects 5000]
 *
 * Objects are created, listed in pages and deleted, while a watch records all changes. Exit code 1: an object is missing, or the watch has
 * a gap. The API server and kubectl come from conda-forge; without micromamba, the script prints a reason and ends.
 */
import { generateKeyPairSync } from "node:crypto";
import { existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { cache } from "./etcd/go-programs.ts";
import { freePort, killLeader, withRustyBoat } from "./etcd/servers.ts";
import { type Cluster, temporaryFolder } from "./measure/cluster.ts";
import { buildExecutable, count, output, say } from "./measure/programs.ts";

const version = "1.34.3";
/** Requests at the same time. */
const concurrency = 32;
const pageSize = 500;
const requestMs = 30_000;
const startMs = 120_000;

const { values: flags } = parseArgs({ options: { objects: { type: "string", default: "5000" } } });
const objectCount = count(flags.objects, "--objects");
const names = Array.from({ length: objectCount }, (_, at) => `object-${at}`);
const objectsPath = "/api/v1/namespaces/default/configmaps";

type ConfigMaps = {
  readonly metadata: { readonly resourceVersion: string; readonly continue?: string };
  readonly items: readonly ConfigMap[];
};
type ConfigMap = { readonly metadata: { readonly name: string; readonly resourceVersion: string } };

/** Returns the folder of the programs, or null if they cannot be installed. */
async function preparePrograms(): Promise<string | null> {
  const folder = join(cache, `kubernetes-${version}`);
  const programs = join(folder, "bin");
  if (existsSync(join(programs, "kube-apiserver"))) return programs;
  if (Bun.which("micromamba") === null) return null;
  say(`installing Kubernetes ${version} in ${folder}`);
  const packages = [`kubernetes-server=${version}`, `kubernetes-client=${version}`];
  await output(["micromamba", "create", "-y", "-p", folder, "-c", "conda-forge", ...packages]);
  return programs;
}

class ApiServer {
  readonly #url: string;
  readonly #programs: string;
  readonly #process: Bun.Subprocess;

  constructor(programs: string, etcd: string) {
    const folder = temporaryFolder();
    const keyFile = join(folder, "key.pem");
    const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
    writeFileSync(keyFile, privateKey.export({ type: "pkcs8", format: "pem" }));
    const tokens = join(folder, "tokens.csv");
    writeFileSync(tokens, 'secret,admin,1,"system:masters"\n');
    const port = freePort();
    this.#url = `https://127.0.0.1:${port}`;
    this.#programs = programs;
    this.#process = Bun.spawn(
      [
        join(programs, "kube-apiserver"),
        `--etcd-servers=http://${etcd}`,
        "--service-account-issuer=https://rusty-boat.test",
        `--service-account-key-file=${keyFile}`,
        `--service-account-signing-key-file=${keyFile}`,
        `--cert-dir=${folder}`,
        "--bind-address=127.0.0.1",
        `--secure-port=${port}`,
        `--token-auth-file=${tokens}`,
        "--authorization-mode=RBAC",
        "--service-cluster-ip-range=10.0.0.0/24",
        "--disable-admission-plugins=ServiceAccount",
      ],
      { stdin: "ignore", stdout: "ignore", stderr: Bun.file(join(folder, "log")) },
    );
  }

  request(path: string, init: RequestInit = {}): Promise<Response> {
    const headers = { authorization: "Bearer secret", "content-type": "application/json" };
    const signal = AbortSignal.timeout(requestMs);
    const tls = { rejectUnauthorized: false };
    return fetch(`${this.#url}${path}`, { headers, signal, tls, ...init });
  }

  async list(query: string): Promise<ConfigMaps> {
    return (await (await this.request(`${objectsPath}?${query}`)).json()) as ConfigMaps;
  }

  kubectl(...words: readonly string[]): Promise<string> {
    const access = [`--server=${this.#url}`, "--insecure-skip-tls-verify", "--token=secret"];
    return output([join(this.#programs, "kubectl"), ...access, ...words]);
  }

  async waitUntilReady(): Promise<void> {
    const deadline = performance.now() + startMs;
    while (!(await this.request("/readyz").catch(() => null))?.ok) {
      if (performance.now() > deadline) throw new Error("the API server does not become ready");
      await Bun.sleep(200);
    }
  }

  async stop(): Promise<void> {
    this.#process.kill();
    await this.#process.exited;
  }
}

/** Records the changes of all objects. If the connection ends, continues after the last change, as a controller does. */
class ObjectWatch {
  readonly changes = new Map<string, string[]>();
  readonly #server: ApiServer;
  #version: string;
  #hasEnded = false;

  constructor(server: ApiServer, from: string) {
    this.#server = server;
    this.#version = from;
    void this.#run();
  }

  async #run(): Promise<void> {
    while (!this.#hasEnded) await this.#read().catch(() => Bun.sleep(100));
  }

  async #read(): Promise<void> {
    const path = `${objectsPath}?watch=1&allowWatchBookmarks=1&resourceVersion=${this.#version}`;
    const { body } = await this.#server.request(path, { signal: null });
    let text = "";
    for await (const chunk of body!.pipeThrough(new TextDecoderStream())) {
      text += chunk;
      const lines = text.split("\n");
      text = lines.pop()!;
      for (const line of lines) this.#onEvent(JSON.parse(line));
      if (this.#hasEnded) return;
    }
  }

  #onEvent({ type, object }: { readonly type: string; readonly object: ConfigMap }): void {
    if (type === "ERROR") throw new Error(`the watch has a gap: ${JSON.stringify(object)}`);
    this.#version = object.metadata.resourceVersion;
    if (type === "BOOKMARK") return;
    const { name } = object.metadata;
    this.changes.set(name, [...(this.changes.get(name) ?? []), type]);
  }

  /** Waits until every object has these changes, and returns the names of those that have others. */
  async findOthers(expected: string): Promise<readonly string[]> {
    const deadline = performance.now() + requestMs;
    for (;;) {
      const others = names.filter((name) => this.changes.get(name)?.join(" ") !== expected);
      if (others.length === 0 || performance.now() > deadline) return others;
      await Bun.sleep(100);
    }
  }

  close(): void {
    this.#hasEnded = true;
  }
}

/** Sends one request per object. Repeats those without a result; `done` are the statuses of success. */
async function forEachObject(
  what: string,
  send: (name: string) => Promise<Response>,
  done: readonly number[],
): Promise<void> {
  const startedAt = performance.now();
  let next = 0;
  let completed = 0;
  const work = async (): Promise<void> => {
    while (next < names.length) {
      const name = names[next++]!;
      while (!done.includes((await send(name).catch(() => null))?.status ?? 0)) await Bun.sleep(50);
      completed += 1;
      if (completed % 1000 === 0) say(`${what} ${completed} of ${names.length}`);
    }
  };
  await Promise.all(Array.from({ length: concurrency }, work));
  const seconds = (performance.now() - startedAt) / 1000;
  say(`${what} ${names.length} objects in ${seconds.toFixed(1)} s`);
}

/** Lists the objects in pages. */
async function listNames(server: ApiServer): Promise<readonly string[]> {
  const listed: string[] = [];
  let next = "";
  do {
    const { items, metadata } = await server.list(`limit=${pageSize}&continue=${next}`);
    listed.push(...items.map((item) => item.metadata.name));
    next = metadata.continue ?? "";
  } while (next !== "");
  return listed.filter((name) => name.startsWith("object-"));
}

async function verify(server: ApiServer, cluster: Cluster): Promise<readonly string[]> {
  const problems: string[] = [];
  const expect = (isTrue: boolean, problem: string): void => {
    if (!isTrue) problems.push(problem);
  };
  const { metadata } = await server.list("limit=1");
  const watch = new ObjectWatch(server, metadata.resourceVersion);
  const kills = (async () => {
    for (const share of [0.25, 0.6]) {
      while (watch.changes.size < share * objectCount) await Bun.sleep(20);
      await killLeader(cluster);
    }
  })();
  const create = (name: string): Promise<Response> => {
    const body = JSON.stringify({ metadata: { name }, data: { text: name.repeat(20) } });
    return server.request(objectsPath, { method: "POST", body });
  };
  // 409: an earlier attempt has created it.
  await forEachObject("created", create, [201, 409]);
  await kills;
  const missing = await watch.findOthers("ADDED");
  expect(missing.length === 0, `the watch has not seen ${missing.length} objects once`);
  const listed = new Set(await listNames(server));
  expect(
    names.every((name) => listed.has(name)),
    `the list has only ${listed.size} objects`,
  );
  const fromKubectl = (await server.kubectl("get", "configmaps", "-o", "name")).split("\n");
  expect(fromKubectl.length > objectCount, `kubectl lists only ${fromKubectl.length} objects`);
  const remove = (name: string) => server.request(`${objectsPath}/${name}`, { method: "DELETE" });
  const lastKill = killLeader(cluster);
  await forEachObject("deleted", remove, [200, 404]);
  await lastKill;
  const left = await watch.findOthers("ADDED DELETED");
  expect(left.length === 0, `the watch has not seen the deletion of ${left.length} objects`);
  expect((await listNames(server)).length === 0, "deleted objects are listed");
  watch.close();
  return problems;
}

async function main(): Promise<void> {
  const programs = await preparePrograms();
  if (programs === null) return say("skipped: micromamba is not installed");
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
