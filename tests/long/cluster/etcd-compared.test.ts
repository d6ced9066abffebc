/**
 * Checks that the etcd gateway responds like etcd, both to random requests and to `etcdctl`
 * commands.
 */
import { afterEach, beforeAll, beforeEach, expect, test } from "bun:test";
import { dirname, join } from "node:path";
import { withEtcd } from "../../../scripts/shared/etcd-servers.ts";
import { prepareEtcd } from "../../../scripts/shared/go-programs.ts";
import { output } from "../../../scripts/shared/programs.ts";
import { EtcdClient } from "../../../scripts/verify/etcd/client.ts";
import {
  hashResponse,
  readRecording,
  recordedSeed,
} from "../../../scripts/verify/etcd/recording.ts";
import { EtcdSession } from "../../../scripts/verify/etcd/session.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  RealCluster,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";
import { lacksEtcd } from "../../support/harness/skip.ts";

const basePort = await freePorts();
const etcd = `127.0.0.1:${basePort - 1}`;
let cluster: RealCluster;

beforeAll(buildExecutable);
beforeEach(async () => {
  const flags = [`--etcd=${etcd}`, "--etcd-insecure", "--http=off"];
  cluster = await RealCluster.up({ size: 1, basePort, flags });
  await eventually("the server responds", () => fetch(`http://${etcd}/version`).catch(() => null));
});
afterEach(() => cluster.destroy());

test("random requests get the responses recorded from etcd (`bun run verify etcd-random` shows any difference)", async () => {
  const client = new EtcdClient(etcd);
  const session = new EtcdSession(client, recordedSeed);
  await session.restart();
  for (const [at, hash] of readRecording().entries()) {
    const step = await session.step(at + 1);
    expect({ ...step, number: at + 1, hash: hashResponse(step.response) }).toMatchObject({ hash });
  }
  client.close();
});

const script = join(import.meta.dir, "../../../scripts/verify/etcd-commands.ts");
const isEtcdMissing = lacksEtcd();

test.skipIf(isEtcdMissing)("etcdctl prints the same output as it does against etcd", async () => {
  const child = Bun.spawn([process.execPath, script, "--format", "json"], { stdout: "pipe" });
  const output = await child.stdout.text();
  expect({ exit: await child.exited, output }).toMatchObject({ exit: 0 });
});

test.skipIf(isEtcdMissing)(
  "the commands in docs/operations/etcd.md migrate the keys from etcd",
  async () => {
    const document = await Bun.file(
      join(import.meta.dir, "../../../docs/operations/etcd.md"),
    ).text();
    const [, commands = ""] = /^```bash\n([\s\S]*?)^```/m.exec(document)!;
    const programs = await prepareEtcd();
    if (programs.kind === "unavailable") throw new Error(programs.reason);
    const base64 = (text: string) => Buffer.from(text, "latin1").toString("base64");
    const target = new EtcdClient(etcd);
    await withEtcd(programs.folder)(async (address) => {
      const source = new EtcdClient(address);
      const put = (key: string, fields: object) =>
        source.send({ method: "Put", fields: { key: base64(key), ...fields } });
      await put("moved/text", { value: base64("1") });
      await put("moved/\xff\0", { value: base64("\0\xff") });
      await put("moved/empty", {});
      await source.send({ method: "LeaseGrant", fields: { ID: "7", TTL: "1000" } });
      await put("moved/leased", { value: base64("1"), lease: "7" });
      source.close();
      const run = Bun.spawn(["bash", "-euo", "pipefail", "-c", commands], {
        cwd: temporaryFolder(),
        env: {
          PATH: `${programs.folder}:${dirname(executable)}:${process.env["PATH"]}`,
          ...{ ETCDCTL_ENDPOINTS: address, RUSTY_BOAT_DATA: cluster.folder },
        },
      });
      expect(await run.exited).toBe(0);
    });
    const keys = { key: base64("moved/"), range_end: base64("moved0") };
    const moved = await target.send({ method: "Range", fields: keys });
    target.close();
    expect(moved).toMatchObject({
      fields: {
        kvs: [
          { key: base64("moved/empty") },
          { key: base64("moved/text"), value: base64("1") },
          { key: base64("moved/\xff\0"), value: base64("\0\xff") },
        ],
      },
    });
  },
);

test.skipIf(isEtcdMissing)(
  "`client import` restores the keys and leases saved by `etcdctl snapshot save`",
  async () => {
    const programs = await prepareEtcd();
    if (programs.kind === "unavailable") throw new Error(programs.reason);
    const etcdctl = (...words: string[]) =>
      output([join(programs.folder, "etcdctl"), `--endpoints=${etcd}`, ...words]);
    const client = new EtcdClient(etcd);
    const put = (key: string, fields: object) =>
      client.send({ method: "Put", fields: { key: btoa(`saved/${key}`), ...fields } });
    // These values fill several pages, each larger than the HTTP/2 flow-control window.
    for (const byte of "\0a\xff") await put(byte, { value: btoa(byte.repeat(1 << 20)) });
    const read = async () => Bun.hash(await etcdctl("get", "--prefix", "saved/", "--hex"));
    await client.send({ method: "LeaseGrant", fields: { ID: "4711", TTL: "1000" } });
    await put("leased", { lease: "4711" });
    client.close();
    const before = await read();
    const file = join(temporaryFolder(), "backup");
    await etcdctl("snapshot", "save", file);
    expect(await etcdctl("del", "--prefix", "saved/")).toBe("4\n");
    await output([executable, "client", "import", file, `--data=${cluster.folder}`]);
    expect(await read()).toBe(before);
  },
);
