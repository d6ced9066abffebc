/**
 * Tests the members, probes and metrics of the etcd API. If etcd has been built, the same
 * expectations also run against etcd itself.
 */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { hostname } from "node:os";
import { Client, credentials, type ServiceError } from "@grpc/grpc-js";
import { defaultClientUrls } from "../../../src/cli/commands/cluster/client-urls.ts";
import { EtcdMembers } from "../../support/harness/etcd-members.ts";
import { freePorts } from "../../support/harness/ports.ts";
import { buildExecutable, eventually } from "../../support/harness/real-cluster.ts";
import { lacksEtcd, lacksProgram } from "../../support/harness/skip.ts";
import { step } from "../../support/harness/step.ts";

beforeAll(buildExecutable);

type Named = { readonly header: { readonly member_id: string; readonly cluster_id: string } };
type Listed = Named & { readonly members: { readonly ID: string; readonly name: string }[] };

/**
 * The alerts in etcd's monitoring mixin (contrib/mixin/alerts), with the series that their
 * expressions select. The `up` series is left out because Prometheus itself generates it.
 */
const alerts: Readonly<Record<string, readonly RegExp[]>> = {
  etcdMembersDown: [/^etcd_network_peer_sent_failures_total\{To="\w+"\} [1-9]/m],
  etcdInsufficientMembers: [],
  etcdNoLeader: [/^etcd_server_has_leader 0$/m],
  etcdHighNumberOfLeaderChanges: [/^etcd_server_leader_changes_seen_total [1-9]/m],
  etcdHighNumberOfFailedGRPCRequests: [
    /^grpc_server_handled_total\{grpc_code="FailedPrecondition",grpc_method="LeaseGrant",grpc_service="etcdserverpb.Lease",grpc_type="unary"\} 2$/m,
    /^grpc_server_handled_total\{grpc_code="OK",grpc_method="LeaseGrant",.*\} 1$/m,
    /^grpc_server_handled_total\{grpc_code="Unavailable",grpc_method="Put",.*\} 0$/m,
  ],
  etcdGRPCRequestsSlow: [
    /^grpc_server_handling_seconds_bucket\{grpc_method="LeaseGrant",.*,grpc_type="unary",le="\+Inf"\} 3$/m,
  ],
  etcdMemberCommunicationSlow: [
    /^etcd_network_peer_round_trip_time_seconds_bucket\{To="\w+",le="\+Inf"\} \d/m,
  ],
  etcdHighNumberOfFailedProposals: [/^etcd_server_proposals_failed_total \d/m],
  etcdHighFsyncDurations: [/^etcd_disk_wal_fsync_duration_seconds_bucket\{le="\+Inf"\} \d/m],
  etcdDatabaseQuotaLowSpace: [
    /^etcd_mvcc_db_total_size_in_bytes [1-9]/m,
    /^etcd_server_quota_backend_bytes [1-9]/m,
  ],
  etcdExcessiveDatabaseGrowth: [/^etcd_mvcc_db_total_size_in_bytes [1-9]/m],
  etcdDatabaseHighFragmentationRatio: [/^etcd_mvcc_db_total_size_in_use_in_bytes [1-9]/m],
};
const alertsOnlyOfEtcd = {
  etcdHighCommitDurations: [/^etcd_disk_backend_commit_duration_seconds_bucket\{/m],
};

test("docs/reference/etcd-api.md names every alert", async () => {
  const document = await Bun.file(`${import.meta.dir}/../../../docs/reference/etcd-api.md`).text();
  for (const name of Object.keys({ ...alerts, ...alertsOnlyOfEtcd }))
    expect(document).toContain(`\`${name}\``);
});

/**
 * Calls a method of grpc.health.v1. Returns the first response in hexadecimal, or the error's code
 * and message.
 */
function askHealth(address: string, method: string, service = ""): Promise<string> {
  const client = new Client(address, credentials.createInsecure());
  const request = Buffer.from(
    service === "" ? [] : [0x0a, service.length, ...Buffer.from(service)],
  );
  const path = `/grpc.health.v1.Health/${method}`;
  const toHex = (bytes: Buffer) => bytes.toString("hex");
  const call = client.makeServerStreamRequest(path, () => request, toHex, null);
  return new Promise<string>((resolve) => {
    call.on("data", resolve);
    call.on("error", ({ code, details }: ServiceError) => resolve(`${code} ${details}`));
  }).finally(() => {
    if (method === "Watch") call.cancel();
    client.close();
  });
}
const serving = "0801";

const systems = lacksEtcd() ? (["rusty-boat"] as const) : (["rusty-boat", "etcd"] as const);
describe.each([...systems])("three members of %s", (system) => {
  let members: EtcdMembers;
  beforeAll(async () => {
    members = await EtcdMembers.up(system, await freePorts());
  });
  afterAll(() => members.destroy());

  const json = async <Json>(n: number, path: string, request: object = {}) =>
    (await (await members.post(n, path, request)).json()) as Json;
  const allUrls = () =>
    Object.fromEntries(members.numbers.map((n) => [`node${n}`, [members.url(n)]]));

  /**
   * Returns the HTTP status and the response lines. The lines are sorted because etcd runs its
   * checks in no fixed order.
   */
  const probe = async (path: string, method = "GET") => {
    const response = await fetch(`${members.url(1)}${path}`, { method });
    return [response.status, ...(await response.text()).trimEnd().split("\n").sort()].join(" | ");
  };
  const healthy = '200 | {"health":"true","reason":""}';

  test("each member lists the client URLs of all members", async () => {
    for (const n of members.numbers)
      for (const linearizable of [true, false])
        expect(await members.clientUrls(n, { linearizable })).toEqual(allUrls());
  });

  test("each member reports its own ID, and exactly one is the leader", async () => {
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

  test.each([
    ["/health", healthy],
    ["/health?serializable=true&exclude=NOSPACE", healthy],
    ["/livez", "200 | ok"],
    ["/livez?verbose", "200 | [+]serializable_read ok | ok"],
    [
      "/livez/serializable_read?exclude=serializable_read&verbose=0",
      "200 | [+]serializable_read ok | ok",
    ],
    ["/readyz?exclude=unknown", "200 | ok"],
    [
      "/readyz?verbose",
      "200 | [+]data_corruption ok | [+]linearizable_read ok | [+]non_learner ok | [+]serializable_read ok | ok",
    ],
    [
      "/readyz?verbose&exclude=data_corruption&exclude=non_learner",
      "200 | [+]linearizable_read ok | [+]serializable_read ok | ok",
    ],
    ["/readyz/linearizable_read?verbose", "200 | [+]linearizable_read ok | ok"],
  ])("GET %s", async (path, expected) => {
    expect(await probe(path)).toBe(expected);
  });

  test("probes reject unknown checks and other HTTP methods", async () => {
    for (const path of ["/livez/", "/livez/non_learner", "/readyz/constructor", "/health/x"])
      expect(await probe(path)).toStartWith("404");
    expect(await probe("/readyz", "POST")).toBe("405 | Method Not Allowed");
  });

  test.each([
    ["Check", "", serving],
    ["Check", "etcdserverpb.KV", "5 unknown service"],
    ["Watch", "", serving],
    ["Watch", "other", "0803"],
    ["List", "", expect.stringMatching(/^0a0(60a00|4)12020801$/)],
  ])("grpc.health.v1: %s for the service %j", async (method, service, expected) => {
    expect(await askHealth(members.address(1), method, service)).toEqual(expected);
  });

  test("the database size grows with the keys and stays below the quota", async () => {
    const before = (await members.status(1)).dbSize;
    await members.post(1, "kv/put", { key: "YQ==", value: btoa("x".repeat(500_000)) });
    const { dbSize, dbSizeQuota } = await eventually("the size grows", async () => {
      const status = await members.status(1);
      return status.dbSize > before + 400_000 ? status : null;
    });
    expect(dbSize).toBeLessThan(dbSizeQuota);
  });

  test("a member counts its calls, reports the loss of quorum, and remembers URLs after a restart", async () => {
    await step("a call is counted once, even if its client disconnects", async () => {
      for (let call = 0; call < 3; call++)
        await members.post(1, "lease/grant", { ID: 7, TTL: 600 });
      const leaving = new AbortController();
      await members.post(
        1,
        "watch",
        { create_request: { key: "YQ==" } },
        { signal: leaving.signal },
      );
      leaving.abort();
      const labels =
        'grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream"';
      const metrics = await eventually("the watch has ended", async () => {
        const text = await probe("/metrics");
        return text.includes(`{grpc_code="Canceled",${labels}} 1 `) ? text : null;
      });
      expect(metrics).toContain(`grpc_server_started_total{${labels}} 1 `);
    });

    await step(
      "without a quorum, a member reports no leader, and serves the member list unless it must be linearizable",
      async () => {
        await Promise.all([members.kill(2), members.kill(3)]);
        type Status = { leader?: string; errors?: string[] };
        const status = await eventually("the member has no leader", async () => {
          const status = await json<Status>(1, "maintenance/status");
          return status.leader === undefined ? status : null;
        });
        expect(status.errors).toEqual(["etcdserver: no leader"]);
        expect(await members.clientUrls(1)).toEqual(allUrls());
        const signal = AbortSignal.timeout(200);
        const linearizable = members.post(
          1,
          "cluster/member/list",
          { linearizable: true },
          { signal },
        );
        expect(await linearizable.then(({ ok }) => ok).catch(() => false)).toBeFalse();
      },
    );

    await step("without a quorum, a member is alive, but not healthy", async () => {
      expect(await probe("/health")).toBe('503 | {"health":"false","reason":"RAFT NO LEADER"}');
      expect(await probe("/health?serializable=1")).toStartWith("503");
      expect(await probe("/health?serializable=true")).toBe(healthy);
      for (const path of [
        "/livez",
        "/readyz?exclude=linearizable_read",
        "/readyz/serializable_read",
      ])
        expect(await probe(path)).toBe("200 | ok");
      expect(await askHealth(members.address(1), "Check")).toBe(serving);
      // etcd gives the same response, but only after its 7 s timeout.
      if (system !== "etcd")
        expect(await probe("/readyz")).toMatch(/^503 .*\[-\]linearizable_read failed/);
    });

    await step(
      "without a quorum, the metrics include the series that the standard alerts use",
      async () => {
        // etcd reports round trips only after its first measurement, which takes seconds.
        const ofEtcd = { ...alerts, ...alertsOnlyOfEtcd, etcdMemberCommunicationSlow: [] };
        const patterns = Object.values(system === "etcd" ? ofEtcd : alerts);
        const metrics = await eventually("messages to a member have failed", async () => {
          const text = await (await fetch(`${members.url(1)}/metrics`)).text();
          return alerts["etcdMembersDown"]![0]!.test(text) ? text : null;
        });
        expect(patterns.flat().filter((pattern) => !pattern.test(metrics))).toEqual([]);
      },
    );

    await step(
      "a stopped member's URL is still known after all other members restart",
      async () => {
        await members.kill(1);
        for (const n of [1, 2]) members.start(n);
        for (const n of [1, 2]) await members.waitFor(n, "/health");
        for (const n of [1, 2]) expect(await members.clientUrls(n)).toEqual(allUrls());
      },
    );
    members.start(3);
    for (const n of members.numbers) await members.waitFor(n, "/health");
  });
});

test.skipIf(lacksProgram("openssl"))(
  "the default URL uses a host that the certificate is valid for",
  () => {
    const urlFor = (host: string, names: string) => {
      const key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout /dev/null";
      const words = `openssl req -x509 ${key} -subj /CN=x -addext subjectAltName=${names}`;
      const certificate = Bun.spawnSync(words.split(" ")).stdout.toString();
      return defaultClientUrls({ listen: { host, port: 1 }, nodeHost: "10.0.0.1", certificate })[0];
    };
    expect(urlFor("127.0.0.1", "DNS:localhost")).toBe("https://localhost:1");
    expect(urlFor("0.0.0.0", `DNS:${hostname()}`)).toBe(`https://${hostname()}:1`);
    expect(urlFor("0.0.0.0", `DNS:${hostname()},IP:10.0.0.1`)).toBe("https://10.0.0.1:1");
  },
);
