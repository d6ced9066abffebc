/** Runs the tests of the npm package `etcd3` against a follower of a three-node cluster. */
import { afterAll } from "bun:test";
import { testEtcdClient } from "../../support/harness/etcd-client-tests.ts";
import { EtcdMembers } from "../../support/harness/etcd-members.ts";
import { freePorts } from "../../support/harness/ports.ts";
import { buildExecutable, eventually } from "../../support/harness/real-cluster.ts";

let members: EtcdMembers;

testEtcdClient(async () => {
  await buildExecutable();
  members = await EtcdMembers.up("rusty-boat", await freePorts());
  return await eventually("a member follows another one", async () => {
    for (const n of members.numbers) {
      const { header, leader } = await (await members.post(n, "maintenance/status")).json();
      if (leader !== undefined && leader !== header.member_id) return members.address(n);
    }
    return null;
  });
});
afterAll(() => members.destroy());
