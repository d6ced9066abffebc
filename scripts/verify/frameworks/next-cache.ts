/**
 * Checks `rusty-boat/next` and the proxy of the Next.js guide with two instances of a real application,
 * first on three nodes and then on an embedded node.
 */
import assert from "node:assert/strict";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { type Cluster, connectOptionsOf, nodesOf, withCluster } from "../../shared/cluster.ts";
import { type Program, until } from "../../shared/processes.ts";
import { say } from "../../shared/programs.ts";
import { commonFiles, newFiles, oldFiles } from "./next-application.ts";
import type { Project, Row } from "./project.ts";
import { nextPackages } from "./web.ts";

type Build = "old" | "new";
type Instance = { readonly origin: string; readonly build: Build; readonly server: Program };
type Pair = readonly [Instance, Instance];
type Page = { readonly price: number; readonly render: string };

const ports = { first: 35_924, second: 35_925, cluster: 35_930 } as const;
const commonPaths: readonly string[] = ["/static", "/dynamic", "/route-cache"];
const pathsOf = ({ build }: Instance): readonly string[] =>
  build === "old" ? [...commonPaths, "/old/listed", "/old/fetch"] : commonPaths;

async function request({ origin }: Instance, path: string, init?: RequestInit): Promise<string> {
  const response = await fetch(origin + path, { ...init, signal: AbortSignal.timeout(60_000) });
  const text = await response.text();
  assert.equal(response.status, 200, `${path}: ${text.slice(0, 500)}`);
  return text;
}

async function read(instance: Instance, path: string): Promise<Page> {
  const text = await request(instance, path);
  const [, build, price, render = ""] = /\[build=(\w+) price=(\d+) render=(.*?)\]/.exec(text) ?? [];
  assert.equal(build, instance.build, `${path}: ${text.slice(0, 500)}`);
  return { price: Number(price), render };
}

/** Calls `updateTag` by submitting a form. Next.js responds once the handlers have finished. */
async function updateTag(instance: Instance): Promise<void> {
  const body = new FormData();
  body.set(/name="(\$ACTION_ID_\w+)"/.exec(await request(instance, "/form"))![1]!, "");
  await request(instance, "/form", { method: "POST", body, headers: { origin: instance.origin } });
}

/** A route handler responds before its revalidation has finished, so callers must poll. */
const revalidate = (instance: Instance, what: object): Promise<string> =>
  request(instance, "/revalidate", { method: "POST", body: JSON.stringify(what) });

/** Waits until both instances serve the same render. Next.js stores some results after it responds. */
const untilShared = ([first, second]: Pair, path: string): Promise<void> =>
  until(
    async () => (await read(first, path)).render === (await read(second, path)).render,
    `a shared ${path}`,
    30_000,
  );

class Shop {
  readonly project: Project;
  price = 1;

  constructor(project: Project) {
    this.project = project;
    this.raisePrice();
  }

  raisePrice(): void {
    this.price += 1;
    this.project.write({ price: `${this.price}` });
  }

  async start(build: Build, port: number, variables: object): Promise<Instance> {
    const origin = `http://127.0.0.1:${port}`;
    const line = `node_modules/.bin/next start -H 127.0.0.1 -p ${port}`;
    // The URL is part of a fetch's key, so it is the same for both instances.
    const ORIGIN = `http://127.0.0.1:${ports.first}`;
    const server = this.project.run(line, { ...variables, BUILD: build, ORIGIN });
    return { origin, build, server: await server.printed(/Ready/) };
  }

  async expectCurrent(instance: Instance): Promise<void> {
    for (const path of pathsOf(instance))
      assert.equal((await read(instance, path)).price, this.price, path);
  }

  untilCurrent(instance: Instance, path: string): Promise<void> {
    const isCurrent = async (): Promise<boolean> =>
      (await read(instance, path)).price === this.price;
    return until(isCurrent, `the new price on ${path}`, 30_000);
  }
}

async function checkUpdate(shop: Shop, [first, second]: Pair): Promise<void> {
  for (const instance of [first, second])
    for (const path of pathsOf(instance)) await untilShared([instance, instance], path);
  shop.raisePrice();
  await updateTag(first);
  await shop.expectCurrent(second);
  await shop.expectCurrent(first);
}

async function checkRevalidations(shop: Shop, pair: Pair): Promise<void> {
  const [first, second] = pair;
  await checkUpdate(shop, pair);
  for (const path of pathsOf(first)) {
    await untilShared(pair, path);
    shop.raisePrice();
    await revalidate(first, { path });
    await shop.untilCurrent(second, path);

    // A stale entry is served while its next render is held.
    await untilShared(pair, path);
    shop.raisePrice();
    shop.project.write({ hold: "" });
    await revalidate(first, { profile: "max" });
    await until(async () => {
      assert.equal((await read(second, path)).price, shop.price - 1, path);
      return existsSync(join(shop.project.folder, "held"));
    }, `a background render of ${path}`);
    shop.project.remove("hold", "held");
    await shop.untilCurrent(second, path);
    await updateTag(first);
  }
}

async function checkOvertakenRender(shop: Shop, [first, second]: Pair): Promise<void> {
  for (const path of pathsOf(first)) {
    await updateTag(first);
    shop.project.write({ hold: "" });
    const overtaken = read(second, path);
    await until(() => existsSync(join(shop.project.folder, "held")), `a render of ${path}`);
    shop.raisePrice();
    await updateTag(first);
    shop.project.remove("hold", "held");
    await overtaken;
    assert.equal((await read(first, path)).price, shop.price, path);
  }
}

/** Next.js gives the second page the result of the function that the first page has started. */
async function checkJoinedFunction(shop: Shop, [first, second]: Pair): Promise<void> {
  const { project } = shop;
  await updateTag(first);
  project.write({ hold: "" });
  const leading = read(second, "/static");
  await until(() => existsSync(join(project.folder, "held")), "a render of /static");
  shop.raisePrice();
  await updateTag(first);
  project.remove("joined");
  const joining = read(second, "/joining");
  await until(() => existsSync(join(project.folder, "joined")), "a render of /joining");
  project.remove("hold", "held");
  await Promise.all([leading, joining]);
  await untilShared([first, second], "/joining");
  assert.equal((await read(first, "/joining")).price, shop.price);
}

async function checkOldRoutes(shop: Shop, pair: Pair): Promise<void> {
  const [first, second] = pair;
  assert.equal((await fetch(`${first.origin}/old/unlisted`)).status, 404);
  for (const path of ["/router/listed", "/router/unlisted"]) await untilShared(pair, path);
  shop.raisePrice();
  await request(first, "/api/revalidate");
  await shop.untilCurrent(second, "/router/listed");
  for (let visit = 0; visit < 2; visit++) await request(first, "/old/large");
  await first.server.printed(/cannot cache .*old\/large/);
  assert.equal(first.server.text.match(/cannot cache/g)?.length, 1);
  await updateTag(first);
}

async function checkProxy(pair: Pair): Promise<void> {
  const statuses: number[] = [];
  for (const { origin } of [...pair, ...pair, ...pair])
    statuses.push((await fetch(`${origin}/login`, { method: "POST" })).status);
  assert.deepEqual(statuses, [200, 200, 200, 200, 200, 429]);
}

/** Stops the remaining nodes, and checks that only an instance's first page waits for them. */
async function checkOutage(shop: Shop, pair: Pair, pids: readonly number[]): Promise<void> {
  for (const pid of pids) process.kill(pid, "SIGSTOP");
  try {
    shop.raisePrice();
    await Promise.all(pair.map((instance) => read(instance, "/static")));
    for (const instance of pair) {
      const startedAt = performance.now();
      await shop.expectCurrent(instance);
      const pageMs = (performance.now() - startedAt) / pathsOf(instance).length;
      say(`a page of the ${instance.build} build takes ${pageMs.toFixed(0)} ms in the outage`);
      assert.ok(pageMs < 1000);
    }
    await revalidate(pair[0], { path: "/static" });
    await pair[0].server.printed(/TimeoutError/);
  } finally {
    for (const pid of pids) process.kill(pid, "SIGCONT");
  }
  await shop.untilCurrent(pair[1], "/static");
}

function expectNoErrors(instances: readonly Instance[]): void {
  for (const { server } of instances)
    assert.doesNotMatch(server.text, /Error(?!: Internal: NoFallback)|cannot (open|read|write)/);
}

async function checkCluster(shop: Shop, cluster: Cluster): Promise<void> {
  const { nodes, secretFile } = await connectOptionsOf(cluster);
  const variables = { RUSTY_BOAT_NODES: nodes, RUSTY_BOAT_SECRET_FILE: secretFile };
  const startPair = (build: Build): Promise<Pair> =>
    Promise.all([
      shop.start(build, ports.first, variables),
      shop.start(build, ports.second, variables),
    ]);

  say("revalidations");
  const old = await startPair("old");
  // The build's files still have the first price.
  await shop.expectCurrent(old[0]);
  await checkRevalidations(shop, old);
  await checkOvertakenRender(shop, old);
  await checkJoinedFunction(shop, old);
  await checkOldRoutes(shop, old);
  await checkProxy(old);

  say("a rolling deploy");
  await old[1].server.exit("SIGKILL");
  const mixed: Pair = [old[0], await shop.start("new", ports.second, variables)];
  await checkUpdate(shop, mixed);
  await checkUpdate(shop, [mixed[1], mixed[0]]);

  say("a killed leader");
  const members = await nodesOf(cluster);
  const leader = members.find(({ role }) => role === "leader")!;
  process.kill(leader.pid, "SIGKILL");
  for (const instance of mixed) await shop.expectCurrent(instance);
  await checkUpdate(shop, mixed);
  expectNoErrors([...old, mixed[1]]);

  say("an outage");
  const pids = members.filter((member) => member !== leader).map(({ pid }) => pid);
  await checkOutage(shop, mixed, pids);
  await checkUpdate(shop, mixed);
  for (const { server } of mixed) await server.exit("SIGKILL");
}

async function checkEmbedded(shop: Shop): Promise<void> {
  say("an embedded node");
  const getClient = 'async () => (await import("./lib/boat.js")).boat';
  shop.project.edit("cache-handler.js", { from: "(getBoat)", to: `(${getClient})` });
  const pair = await Promise.all([
    shop.start("new", ports.first, {}),
    shop.start("new", ports.second, {}),
  ]);
  await checkRevalidations(shop, pair);
  await checkOvertakenRender(shop, pair);
  await checkJoinedFunction(shop, pair);
  expectNoErrors(pair);
}

/** Builds both versions before any node runs. */
async function buildBoth({ folder, remove, run, write }: Project): Promise<void> {
  const build = async (BUILD: Build): Promise<void> => {
    say(`building the ${BUILD} version`);
    const program = run("node_modules/.bin/next build", { BUILD });
    program.exitMs = 600_000;
    assert.doesNotMatch(await program.output(), /RustyBoatWarning|Error|not supported/);
  };
  const guideConfig = readFileSync(join(folder, "next.config.js"), "utf8");
  remove("app", "instrumentation.js");
  write({ ...commonFiles, ...oldFiles, "guide.config.js": guideConfig, price: "1" });
  await build("old");
  remove("app", "pages", "proxy.js");
  write({ ...commonFiles, ...newFiles });
  await build("new");
}

export const nextCacheRows: readonly Row[] = [
  {
    name: "two instances of Next.js with a shared cache",
    runtime: "node",
    packages: nextPackages,
    async check(project) {
      await buildBoth(project);
      const shop = new Shop(project);
      await withCluster({ nodes: 3, basePort: ports.cluster }, (cluster) =>
        checkCluster(shop, cluster),
      );
      await checkEmbedded(shop);
    },
  },
];
