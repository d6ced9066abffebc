/**
 * Tests the files in docs/deploy. The StatefulSet's command runs locally, with loopback addresses
 * in place of the pod names.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { blocksIn } from "../../../scripts/shared/manual.ts";
import { open } from "../../../src/embedded.ts";
import { ensureSecretFile } from "../../../src/platform/secret-file.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  jitVariables,
  runExecutable,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";
import { lacksProgram } from "../../support/harness/skip.ts";

const basePort = await freePorts();
const read = (name: string): string =>
  readFileSync(join(import.meta.dir, "../../../docs/deploy", name), "utf8");

type Container = {
  readonly image: string;
  readonly imagePullPolicy: string;
  readonly command: readonly string[];
  readonly env: readonly { readonly name: string; readonly value?: string }[];
};
type StatefulSet = { spec: { template: { spec: { containers: readonly Container[] } } } };
const container = (Bun.YAML.parse(read("kubernetes.yaml")) as StatefulSet[]).at(-1)!.spec.template
  .spec.containers[0]!;

const folder = temporaryFolder();
const secretFile = join(folder, "secret");
const pods = new Map<number, Bun.Subprocess>();

beforeAll(buildExecutable);
afterAll(async () => {
  for (const pod of pods.values()) pod.kill("SIGKILL");
  await Promise.all([...pods.values()].map(({ exited }) => exited));
  rmSync(folder, { recursive: true });
});

function startPod(index: number): void {
  const name = `rusty-boat-${index}`;
  const here = (text: string): string =>
    text
      .replaceAll("$(POD_NAME)", name)
      .replaceAll(
        /rusty-boat-(\d)\.rusty-boat:7101/g,
        (_, id) => `127.0.0.1:${basePort + Number(id)}`,
      )
      .replaceAll("[::]:7101", `127.0.0.1:${basePort + index}`)
      .replaceAll("/etc/rusty-boat/secret", secretFile)
      .replaceAll("/etc/", `${folder}/`);
  const env = {
    ...jitVariables,
    ...Object.fromEntries(container.env.map(({ name, value = "" }) => [name, here(value)])),
    ...{ POD_NAME: name, RUSTY_BOAT_ID: `${index}`, RUSTY_BOAT_DATA: join(folder, name) },
    PATH: `${dirname(executable)}:${process.env["PATH"]}`,
  };
  pods.set(index, Bun.spawn(container.command.map(here), { env, stderr: "ignore" }));
}

const untilVoters = (voters: string) =>
  eventually(`the voters are ${voters}`, async () => {
    const words = [
      "cluster",
      "status",
      "--json",
      `--nodes=127.0.0.1:${basePort + 1}`,
      `--secret-file=${secretFile}`,
    ];
    const { exit, stdout } = await runExecutable(words);
    if (exit !== 0 || !stdout.includes(`"voters":[${voters}]`)) return null;
    // Two initial members can elect a leader while the third still waits for their confirmation.
    return JSON.parse(stdout).nodes.every(({ applied }) => applied > 0) ? voters : null;
  });

test("a pod that has lost its volume replaces its node when the documented patch is applied", async () => {
  ensureSecretFile(secretFile);
  for (const index of [1, 2, 3]) startPod(index);
  await untilVoters("1,2,3");
  pods.get(2)!.kill();
  await pods.get(2)!.exited;
  rmSync(join(folder, "rusty-boat-2"), { recursive: true });
  const { data } = JSON.parse(/--patch '(.*)'/.exec(read("kubernetes-maintenance.md"))![1]!);
  mkdirSync(join(folder, "rusty-boat-replacements"));
  for (const [pod, flags] of Object.entries<string>(data))
    writeFileSync(join(folder, "rusty-boat-replacements", pod), flags);
  startPod(2);
  expect(await untilVoters("1,3,4")).toBe("1,3,4");
});

test("the StatefulSet uses the image that the Dockerfile builds, without a registry", () => {
  expect(read("Dockerfile")).toContain(`docker build -t ${container.image} `);
  expect(container.imagePullPolicy).toBe("IfNotPresent");
});

test("the images copy no executable from the host, and .dockerignore allows exactly the files that they copy", () => {
  const dockerfiles = read("Dockerfile") + read("app/Dockerfile");
  const copied = [...dockerfiles.matchAll(/^COPY (?!--from=)(.*) \S+$/gm)].flatMap(([, files]) =>
    files!.split(" "),
  );
  const sent = read("../../.dockerignore").match(/(?<=^!).*/gm)!;
  expect(copied.sort()).toEqual(sent.sort());
  expect(copied.join()).not.toMatch(/dist|node_modules/);
});

test("the pods reserve their memory, listen on IPv4 and IPv6, and are restarted only by evictions", () => {
  const { resources } = container as never as { resources: Record<string, { memory: string }> };
  expect(resources["limits"]).toEqual({ memory: resources["requests"]!.memory });
  for (const file of readdirSync(join(import.meta.dir, "../../../docs/deploy"), {
    recursive: true,
  }))
    if (/yaml|Dockerfile/.test(file)) expect(read(file)).not.toContain("0.0.0.0");
  expect(Bun.YAML.parse(read("kubernetes.yaml"))).toMatchObject([
    { spec: { ipFamilyPolicy: "PreferDualStack" } },
    { spec: { maxUnavailable: 1 } },
    { spec: { updateStrategy: { type: "OnDelete" } } },
  ]);
});

const restoreManifest = "restore/kubernetes-restore.yaml";
const verifyManifest = "restore/kubernetes-verify.yaml";
const podOf = (file: string) => [Bun.YAML.parse(read(file))].flat().at(-1).spec.template.spec;

test("applying the whole folder starts no restore", () => {
  for (const file of readdirSync(join(import.meta.dir, "../../../docs/deploy")))
    if (file.endsWith(".yaml")) expect(read(file)).not.toContain("--overwrite");
});

test.each(["kubernetes-backup.yaml", restoreManifest, verifyManifest])(
  "%s has a writable home folder",
  (file) => {
    const { containers, volumes } = podOf(file);
    const [{ env, volumeMounts }] = containers;
    const home = env.find(({ name }) => name === "HOME").value;
    const { name } = volumeMounts.find(({ mountPath }) => mountPath === home);
    expect(volumes).toContainEqual({ name, emptyDir: {} });
  },
);

test.each([
  ...["", "-app", "-backup", "-embedded"].map((suffix) => `kubernetes${suffix}.yaml`),
  restoreManifest,
  verifyManifest,
  "upgrade/kubernetes-upgrade.yaml",
])("%s has the settings of the restricted level, and patient probes", (file) => {
  const spec = podOf(file);
  expect(spec).toMatchObject({
    securityContext: { runAsNonRoot: true, seccompProfile: { type: "RuntimeDefault" } },
    containers: [
      { securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: ["ALL"] } } },
    ],
  });
  for (const [name, probe] of Object.entries(spec.containers[0]))
    if (name.endsWith("Probe")) expect(probe.timeoutSeconds).toBeGreaterThanOrEqual(5);
});

test.each(["rusty-boat.service", "rusty-boat-backup.service"])(
  "%s may list the machine's addresses",
  (unit) => {
    expect(read(unit)).toMatch(/^RestrictAddressFamilies=.*AF_NETLINK/m);
  },
);

test("Compose restarts the nodes after Docker restarts", () => {
  const { services } = Bun.YAML.parse(read("compose.yaml")) as {
    services: Record<string, { restart: string }>;
  };
  expect([1, 2, 3].map((id) => services[`node${id}`]!.restart)).toEqual(
    Array(3).fill("unless-stopped"),
  );
});

test("the upgrade job's command reaches an embedded node with the pods' secret", async () => {
  const { containers, volumes } = podOf("upgrade/kubernetes-upgrade.yaml");
  const [{ args, env }] = containers;
  const embedded = podOf("kubernetes-embedded.yaml");
  expect(embedded.volumes).toContainEqual(volumes[0]);
  const peers = embedded.containers[0].env.find(({ name }) => name === "PEERS").value;
  expect(env).toContainEqual({ name: "RUSTY_BOAT_NODES", value: peers.replaceAll(/\d=/g, "") });

  ensureSecretFile(secretFile);
  const listen = `127.0.0.1:${basePort + 5}`;
  await using _boat = await open({ data: join(folder, "embedded"), listen, secretFile });
  const result = await runExecutable([...args, `--nodes=${listen}`, `--secret-file=${secretFile}`]);
  expect(result).toMatchObject({ exit: 0, stdout: expect.stringContaining("level") });
});

test.skipIf(lacksProgram("openssl"))(
  "the certificate and the settings for Prometheus match",
  async () => {
    const page = "deploy/kubernetes-metrics.md";
    const [createCertificate] = blocksIn(page)[0].split("kubectl");
    expect(Bun.spawnSync(["sh", "-ec", createCertificate], { cwd: folder }).exitCode).toBe(0);
    const settings = read("kubernetes.yaml").matchAll(
      /# - \{ name: (\w+), value: \/etc\/rusty-boat\/(\S+)/g,
    );
    const env = Object.fromEntries([...settings].map(([, name, file]) => [name, file]));
    ensureSecretFile(secretFile);
    const http = `127.0.0.1:${basePort + 7}`;
    const flags = [`--listen=127.0.0.1:${basePort + 6}`, `--http=${http}`, "--secret-file=secret"];
    await using _node = Bun.spawn([executable, "node", "--id=1", ...flags], {
      cwd: folder,
      env: { ...jitVariables, ...env },
      stderr: "ignore",
    });
    const [job] = Bun.YAML.parse(blocksIn(page, "yaml")[0]).scrape_configs;
    const tls = {
      ca: readFileSync(join(folder, "boat.crt")),
      serverName: job.tls_config.server_name,
    };
    await eventually("the node serves its metrics", async () => {
      const response = await fetch(`${job.scheme}://${http}/metrics`, { tls }).catch(() => null);
      return (await response?.text())?.includes("rusty_boat_has_leader") || null;
    });
  },
);
