/** Members, probes and metrics of etcd's API. The same expectations run against etcd, if it is built. */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { isEtcdBuilt } from "../../scripts/shared/go-programs.ts";
import { buildRelease, hasRelease, skippedWithout } from "../../scripts/shared/releases.ts";
import { EtcdMembers } from "../harness/etcd-members.ts";
import { buildExecutable, eventually } from "../harness/real-cluster.ts";

beforeAll(buildExecutable);

if (!isEtcdBuilt())
  process.stdout.write(
    "  skipped: the members of etcd, because it is not built (bun run verify etcd-commands)\n",
  );

type Named = { readonly header: { readonly member_id: string; readonly cluster_id: string } };
type Listed = Named & { readonly members: { readonly ID: string; readonly name: string }[] };

const systems = isEtcdBuilt() ? (["rusty-boat", "etcd"] as const) : (["rusty-boat"] as const);
describe.each([...systems])("three members of %s", (system) => {
  let members: EtcdMembers;
  beforeAll(async () => {
    members = await EtcdMembers.up(system, system === "etcd" ? 32_020 : 32_000);
  });
  afterAll(() => members.destroy());

  const json = async <Json>(n: number, path: string, request: object = {}) =>
    (await (await members.post(n, path, request)).json()) as Json;
  const allUrls = () =>
    Object.fromEntries(members.numbers.map((n) => [`node${n}`, [members.url(n)]]));

  test("each lists the client URLs of all", async () => {
    for (const n of members.numbers)
      for (const linearizable of [true, false])
        expect(await members.clientUrls(n, { linearizable })).toEqual(allUrls());
  });

  test("each answers as itself, and one as the leader", async () => {
    const listed = await json<Listed>(1, "cluster/member/list");
    const { cluster_id } = listed.header;
    expect(cluster_id).toMatch(/^[1-9]/);
    const leaders = [];
    for (const n of members.numbers) {
      const member_id = listed.members.find(({ name }) => name === `node${n}`)!.ID;
      const range = await json<Named>(n, "kv/range", { key: "YQ==" });
      const status = await json<Named & { leader: string }>(n, "maintenance/status");
      for (const { header } of [range, status])
        expect(header).toMatchObject({ member_id, cluster_id });
      if (status.leader === member_id) leaders.push(n);
    }
    expect(leaders).toHaveLength(1);
  });

  test("without a quorum, a member knows no leader, and lists the members unless the list is to be linearizable", async () => {
    await Promise.all([members.kill(2), members.kill(3)]);
    type Status = { leader?: string; errors?: string[] };
    const status = await eventually("the member has no leader", async () => {
      const status = await json<Status>(1, "maintenance/status");
      return status.leader === undefined ? status : null;
    });
    expect(status.errors).toEqual(["etcdserver: no leader"]);
    expect(await members.clientUrls(1)).toEqual(allUrls());
    const signal = AbortSignal.timeout(200);
    const linearizable = members.post(1, "cluster/member/list", { linearizable: true }, { signal });
    expect(await linearizable.then(({ ok }) => ok).catch(() => false)).toBeFalse();
  });

  test("the URL of a stopped member is known after a restart of all others", async () => {
    await members.kill(1);
    for (const n of [1, 2]) members.start(n);
    for (const n of [1, 2]) await members.waitFor(n, "/health");
    for (const n of [1, 2]) expect(await members.clientUrls(n)).toEqual(allUrls());
  });
});

test.skipIf(!hasRelease("f6f3598a"))(
  `beside a node of f6f3598a, the others list each other, and the URLs of --etcd-advertise${skippedWithout("f6f3598a")}`,
  async () => {
    const members = new EtcdMembers(32_040);
    try {
      const advertised = ["http://db-2.example:2379", members.url(3)];
      members.start(3, { program: (await buildRelease("f6f3598a")).executable });
      members.start(1);
      members.start(2, {
        flags: [`--etcd=${members.address(2)}`, `--etcd-advertise=${advertised.join()}`],
      });
      for (const n of members.numbers) await members.waitFor(n, "/health");
      for (const n of [1, 2])
        expect(await members.clientUrls(n, { linearizable: true })).toEqual({
          ...{ node1: [members.url(1)], node2: advertised, node3: [] },
        });
    } finally {
      await members.destroy();
    }
  },
);
