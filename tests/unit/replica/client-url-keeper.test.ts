/** Tests that every member learns the client URLs of all members. */
import { expect, test } from "bun:test";
import { must } from "../../../src/base/assert.ts";
import { nodeId } from "../../../src/base/ids.ts";
import { parseNodeStatus } from "../../../src/client/status/node-status.ts";
import { latestLevel } from "../../../src/machine/feature-level.ts";
import { encodeCommand } from "../../../src/operations/encoding.ts";
import { SimCluster } from "../../../src/simulator/cluster.ts";
import { type SimServer, storeOf } from "../../../src/simulator/server.ts";
import { storeDefinition } from "../../../src/store/machine.ts";

function startCluster() {
  const cluster = new SimCluster({ seed: 1, servers: 3 });
  const servers = [...cluster.servers.values()] as [SimServer, SimServer, SimServer];
  for (const server of servers) server.clientUrls = [`http://n${server.id}:1`];
  cluster.start();
  cluster.clock.advance(2500);
  const restart = (server: SimServer, urls = server.clientUrls): void => {
    server.kill();
    server.clientUrls = urls;
    server.start();
  };
  return { cluster, servers, restart };
}

const listedBy = ({ replica }: SimServer): string =>
  [...parseNodeStatus(replica!.describe())!.clientUrls.values()].join(" ");

test("a changed or removed URL is written to the log, but an unchanged URL is not", () => {
  const { cluster, servers, restart } = startCluster();
  restart(servers[0], ["https://new:2"]);
  restart(servers[1], []);
  cluster.clock.advance(3000);
  const { replica } = must(cluster.leaders()[0], "there is a leader");
  expect(storeOf(replica!).clientUrls.map(({ urls }) => urls)).toEqual([
    ["https://new:2"],
    ["http://n3:1"],
  ]);
  const { lastIndex } = replica!.state.log;
  cluster.clock.advance(2000);
  expect(replica!.state.log.lastIndex).toBe(lastIndex);
});

test("a restarted member lists the URLs of all members", () => {
  const { cluster, servers, restart } = startCluster();
  const follower = servers.find((server) => server !== cluster.leaders()[0])!;
  restart(follower);
  cluster.clock.advance(200);
  expect(listedBy(follower)).toBe("http://n1:1 http://n2:1 http://n3:1");
});

test("URLs are preserved in snapshots and cannot be set by clients", () => {
  const members = [{ id: nodeId(2), urls: ["http://a:1", "https://[::1]:2"] }];
  const { create, restore } = storeDefinition();
  const machine = create();
  machine.store.clientUrls = members;
  const [reader, loader] = [machine.snapshot(1000), restore(latestLevel)];
  for (let block = reader.next(); block !== null; block = reader.next()) loader.add(block);
  expect(loader.finish()?.store.clientUrls).toEqual(members);
  expect(machine.validate(encodeCommand({ kind: "client-urls", members }))).toBeNull();
});
