/** The order in which calls of etcd's API reach the cluster. */
import { expect, test } from "bun:test";
import { Call, type EtcdServices, methodsByGrpcPath } from "../../../src/gateway/etcd/services.ts";
import type { Operation } from "../../../src/store/command.ts";

test("a revoke does not overtake a keep-alive that precedes it in the same packet", async () => {
  const sent: string[] = [];
  const request = async ({ kind }: Operation) => {
    sent.push(kind);
    return { kind: "lease-unknown" };
  };
  const services = { store: { request, header: () => ({}) } } as unknown as EtcdServices;
  const call = (name: string) =>
    new Promise((end) => {
      const method = methodsByGrpcPath.get(`/etcdserverpb.Lease/${name}`)!;
      const writer = { send: async () => undefined, end };
      const stream = method.open(services, new Call({ url: "", requiresLeader: false }), writer);
      stream.receive({ ID: 1 });
      stream.finish();
    });
  await Promise.all([call("LeaseKeepAlive"), call("LeaseRevoke")]);
  expect(sent).toEqual(["lease-keep-alive", "lease-revoke"]);
});
