/**
 * The `verify platforms` checks for the files in docs/deploy that need no containers. `verify
 * deployment` runs the others.
 */
import assert from "node:assert/strict";
import { delimiter, join } from "node:path";
import { withRustyBoat } from "../../shared/etcd-servers.ts";
import { installPackages } from "../../shared/installs.ts";
import { ApiServer, installKubernetes } from "../../shared/kubernetes.ts";
import { temporaryFolder } from "../../shared/leftovers.ts";
import { blocksIn } from "../../shared/manual.ts";
import { endPrograms, Program, until } from "../../shared/processes.ts";
import { output, root } from "../../shared/programs.ts";
import type { Row } from "./job.ts";

const fileOf = (name: string): string => join(root, "docs", "deploy", name);
const pathWith = (folder: string): string => `${folder}${delimiter}${process.env["PATH"]}`;

const lintRow: Row = {
  title: "Dockerfiles: dockerfile-utils",
  async install() {
    const linter = join(
      await installPackages(["dockerfile-utils@0.16.3"]),
      ".bin/dockerfile-utils",
    );
    return async () => {
      for (const file of ["Dockerfile", "app/Dockerfile"])
        assert.equal(await output([linter, "lint", fileOf(file)]), "");
    };
  },
};

/**
 * Checks that the manual's upgrade loop restarts a pod only while all other pods are ready. There
 * is no kubelet, so this function marks pods as ready itself.
 */
async function checkUpgrade(server: ApiServer, programs: string): Promise<void> {
  const folder = temporaryFolder();
  const variables = { KUBECONFIG: server.writeConfig(), PATH: pathWith(programs), HOME: folder };
  new Program(folder, [
    ...[join(programs, "kube-controller-manager"), `--kubeconfig=${variables.KUBECONFIG}`],
    ...["--controllers=statefulset,disruption", "--leader-elect=false", "--secure-port=0"],
  ]);
  const images = (): Promise<string> =>
    server.kubectl("get", "pods", "--output=jsonpath={.items[*].spec.containers[0].image}");
  const untilImages = (wanted: string) => until(async () => (await images()) === wanted, wanted);
  const setReady = (pod: number) => {
    const status = { phase: "Running", conditions: [{ type: "Ready", status: "True" }] };
    const patch = `--patch=${JSON.stringify({ status })}`;
    return server.kubectl("patch", "pod", `rusty-boat-${pod}`, "--subresource=status", patch);
  };
  await untilImages("rusty-boat:local rusty-boat:local rusty-boat:local");
  for (const pod of [2, 3]) await setReady(pod);
  await server.kubectl("set", "image", "statefulset/rusty-boat", "node=new");
  const [loop = ""] = blocksIn("deploy/README.md#Upgrading");
  const upgrade = new Program(folder, ["sh", "-c", loop], variables);
  const steps = [
    { nextReady: 1, waitsWith: "rusty-boat:local rusty-boat:local rusty-boat:local" },
    { nextReady: 3, waitsWith: "rusty-boat:local rusty-boat:local new" },
    { nextReady: 2, waitsWith: "rusty-boat:local new new" },
  ];
  for (const { nextReady, waitsWith } of steps) {
    await untilImages(waitsWith);
    upgrade.text = "";
    await upgrade.printed(/disruption budget/);
    assert.equal(await images(), waitsWith);
    await setReady(nextReady);
  }
  await upgrade.output();
  await untilImages("new new new");
}

const kubernetesRow: Row = {
  title: "Kubernetes: the API server with strict validation, an upgrade with its controllers",
  async install() {
    const programs = await installKubernetes();
    return () =>
      withRustyBoat(1)(async (address) => {
        const server = new ApiServer(programs, address);
        try {
          await server.waitUntilReady();
          const files = ["kubernetes.yaml", "kubernetes-backup.yaml"].flatMap((name) => [
            "-f",
            fileOf(name),
          ]);
          await server.kubectl("apply", "--validate=strict", "--warnings-as-errors", ...files);
          await checkUpgrade(server, programs);
        } finally {
          await endPrograms();
          await server.stop();
        }
      });
  },
};

export const containerRows: readonly Row[] = [lintRow, kubernetesRow];
