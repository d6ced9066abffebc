/** `bun run verify kubernetes`: follows the Kubernetes guide on a cluster that the caller names. */
import { randomBytes } from "node:crypto";
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { basename, delimiter, join } from "node:path";
import { integer, parseCommandLine, pattern, text, toggle } from "../shared/command-line.ts";
import { temporaryFolder } from "../shared/leftovers.ts";
import { blocksIn, containerPages } from "../shared/manual.ts";
import { report } from "../shared/processes.ts";
import { fail, output, root, say } from "../shared/programs.ts";
import { hasRelease, releaseNames } from "../shared/releases.ts";
import { runSteps } from "./deployment/steps.ts";
import { bucketManifest, writerManifest } from "./kubernetes/fixtures.ts";
import { cleanup, kubernetesScenarios } from "./kubernetes/scenarios.ts";

const { flags, usageError } = parseCommandLine({
  name: "verify kubernetes",
  description: `Runs the Kubernetes commands of docs/deploy as written, in new namespaces that it deletes afterward. It needs
kubectl, curl, local port 7200, and a cluster that has a default storage class and can pull the three images.
Run it on an otherwise idle machine, because nodes that get too little CPU time fail calls and lose locks.
Exit code 1: a scenario has failed, or could not be run.`,
  flags: {
    context: text("NAME", "the kubectl context of the cluster (required)"),
    image: text("IMAGE", "docs/deploy/Dockerfile, built from this checkout (required)"),
    "old-image": text("IMAGE", "the same, built from the last release (required)"),
    "app-image": text("IMAGE", "docs/deploy/app/Dockerfile, built from this checkout (required)"),
    restarts: integer("the number of rolling restarts", { default: 10, min: 0 }),
    "cpu-request": text("CPU", "each node's CPU request; lower it for a small cluster", "500m"),
    only: pattern("the scenarios whose title matches"),
    verbose: toggle("print the output of every step"),
  },
});

const required = (name: "context" | "image" | "old-image" | "app-image"): string =>
  flags[name] || usageError(`--${name} is required`);

const context = required("context");
const images = { new: required("image"), old: required("old-image"), app: required("app-image") };
const kubectl = Bun.which("kubectl") ?? fail("kubectl is not on the PATH");
const lastRelease = releaseNames.at(-1)!;
const scenarios = kubernetesScenarios(flags.restarts);

/** Exits unless the scenarios run every block of the guide that uses kubectl. */
function checkCoverage(): void {
  const commands = scenarios.flatMap(({ steps }) => steps.map((step) => step.commands)).join();
  for (const block of containerPages().flatMap((page) => blocksIn(page)))
    if (block.includes("kubectl") && !commands.includes(block))
      fail(`no scenario runs these commands of docs/deploy:\n${block}`);
}

const adapt = (manifest: string, image = images.new): string =>
  manifest
    .replaceAll("rusty-boat:local", image)
    .replaceAll("rusty-boat-app:local", images.app)
    .replaceAll("cpu: 500m", `cpu: ${flags["cpu-request"]}`);

/** Creates a folder with the manifests, and a `kubectl` that is bound to the context and namespace. */
async function prepareFolder(): Promise<string> {
  const folder = temporaryFolder();
  for (const path of ["docs/deploy/restore", "docs/deploy/upgrade", "old/docs/deploy", "bin"])
    mkdirSync(join(folder, path), { recursive: true });
  for (const name of readdirSync(join(root, "docs/deploy"), {
    recursive: true,
    encoding: "utf8",
  })) {
    if (!basename(name).startsWith("kubernetes")) continue;
    const manifest = readFileSync(join(root, "docs/deploy", name), "utf8");
    writeFileSync(join(folder, "docs/deploy", name), adapt(manifest));
  }
  for (const path of ["docs/deploy/kubernetes.yaml", "docs/deploy/kubernetes-backup.yaml"]) {
    const manifest = await output(["git", "-C", root, "show", `${lastRelease}:${path}`]);
    writeFileSync(join(folder, "old", path), adapt(manifest, images.old));
  }
  writeFileSync(join(folder, "bucket.json"), bucketManifest(images.new));
  writeFileSync(join(folder, "writer.json"), writerManifest(images.app));
  const wrapper = '#!/bin/sh\nexec "$KUBECTL" --context "$CONTEXT" --namespace "$NAMESPACE" "$@"\n';
  writeFileSync(join(folder, "bin/kubectl"), wrapper, { mode: 0o755 });
  return folder;
}

checkCoverage();
if (!hasRelease(lastRelease)) fail(`the upgrade needs commit ${lastRelease} in the git history`);
const selected = scenarios.filter(({ title }) => flags.only.test(title));
if (selected.length === 0) fail("--only matches no scenario");
await output([kubectl, "config", "get-contexts", context]).catch(fail);
for (const { title, steps } of selected) {
  const folder = await prepareFolder();
  const namespace = `verify-rusty-boat-${randomBytes(4).toString("hex")}`;
  const variables = {
    KUBECTL: kubectl,
    CONTEXT: context,
    NAMESPACE: namespace,
    APP_NAMESPACE: `${namespace}-app`,
    PATH: `${join(folder, "bin")}${delimiter}${process.env["PATH"]}`,
  };
  say(`using the namespaces ${namespace} and ${variables.APP_NAMESPACE} in ${context}`);
  await report(title, () =>
    runSteps(steps, { folder, variables, cleanup, isVerbose: flags.verbose }),
  );
}
