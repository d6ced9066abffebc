/**
 * `bun run verify deployment`: follows the deployment guides in real containers. It first installs
 * what it needs, and then runs itself again in namespaces that have no network.
 *
 * With Compose and with systemd, it also writes from every node, restarts and replaces nodes,
 * restores a lost cluster, and upgrades from the last release.
 */
import { cpSync, existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { parseCommandLine, pattern, toggle } from "../shared/command-line.ts";
import { installConda } from "../shared/installs.ts";
import { temporaryFolder } from "../shared/leftovers.ts";
import { blocksIn, containerPages } from "../shared/manual.ts";
import { report } from "../shared/processes.ts";
import {
  buildExecutable,
  buildLibrary,
  executable,
  fail,
  output,
  root,
  say,
  stopAtExit,
} from "../shared/programs.ts";
import { buildRelease, hasRelease, releaseNames } from "../shared/releases.ts";
import { createImagesStep, installBaseImages } from "./deployment/base-images.ts";
import { containerScenarios } from "./deployment/containers.ts";
import { machineScenarios } from "./deployment/machines.ts";
import { inNamespaces, missingPackages, startPodman } from "./deployment/podman.ts";
import { runSteps } from "./deployment/steps.ts";

const { flags } = parseCommandLine({
  name: "verify deployment",
  description: `Builds the container image, and runs the commands of docs/deploy and docs/operations/deploying.md as written, with
Podman, Docker Compose and systemd. It needs root on Debian, and micromamba. It names the Debian packages that are
missing, and installs the rest into ~/.cache/rusty-boat. Exit code 1: a scenario has failed, or could not be run.`,
  flags: {
    only: pattern("the scenarios whose title matches"),
    verbose: toggle("print the output of every step"),
    "in-namespaces": toggle(null),
  },
});

const scenarios = [...containerScenarios, ...machineScenarios];
const lastRelease = releaseNames.at(-1)!;

/** Exits unless the scenarios run every block of the guides, except those for Kubernetes. */
function checkCoverage(): void {
  const commands = scenarios.flatMap(({ steps }) => steps.map((step) => step.commands)).join();
  for (const page of [...containerPages(), "operations/deploying.md", "operations/memory.md"])
    for (const block of blocksIn(page))
      if (!block.includes("kubectl") && !commands.includes(block))
        fail(`no scenario runs these commands of docs/${page}:\n${block}`);
}

function checkMachine(): void {
  if (process.platform !== "linux" || process.getuid?.() !== 0)
    fail("the deployment check needs root on Linux");
  const missing = missingPackages();
  if (missing.length > 0)
    fail(`install these first: apt-get update && apt-get install ${missing.join(" ")}`);
  if (!hasRelease(lastRelease)) fail(`the upgrade needs commit ${lastRelease} in the git history`);
}

/** Installs or finds everything that comes from the network. */
async function install() {
  const compose = await installConda("docker-compose", ["docker-compose"]);
  return {
    compose: join(compose, "bin", "docker-compose"),
    baseImages: await installBaseImages(),
    oldExecutable: (await buildRelease(lastRelease)).executable,
  };
}

/** Copies the checkout as a user has it after `npm install`, without secrets or data. */
async function copyCheckout(): Promise<string> {
  const folder = temporaryFolder();
  const list = [
    "ls-files",
    "-z",
    "--cached",
    "--others",
    "--exclude-standard",
    ":!tests/support/fixtures",
  ];
  const files = (await output(["git", "-C", root, ...list])).split("\0").filter(Boolean);
  for (const file of [...files, "dist/library"])
    if (existsSync(join(root, file)))
      cpSync(join(root, file), join(folder, file), { recursive: true });
  cpSync(executable, join(folder, "rusty-boat"));
  return folder;
}

/** Makes the machines' names resolve, and lets `ssh` log in to them with a new key. */
async function setUpSsh(folder: string): Promise<string> {
  const hosts = [1, 2, 3, 4, 5].map((id) => `10.0.0.${id} db-${id}\n`);
  writeFileSync(join(folder, "hosts"), `127.0.0.1 localhost\n${hosts.join("")}`);
  await output(["mount", "--bind", join(folder, "hosts"), "/etc/hosts"]);
  const key = join(folder, "ssh-key");
  await output(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key]);
  const options = "-o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o LogLevel=error";
  const ssh = `#!/bin/sh\nexec ${Bun.which("ssh")} -F none -i ${key} ${options} "$@"\n`;
  writeFileSync(join(folder, "bin", "ssh"), ssh, { mode: 0o755 });
  return `${key}.pub`;
}

async function runScenarios(): Promise<void> {
  const { compose, baseImages, oldExecutable } = await install();
  const folder = process.env["TMPDIR"]!;
  const variables = { ...(await startPodman(folder, compose)), OLD_EXECUTABLE: oldExecutable };
  cpSync(executable, join(folder, "bin", "rusty-boat"));
  const publicKey = await setUpSsh(folder);
  const options = { variables, isVerbose: flags.verbose };
  await runSteps([createImagesStep(baseImages, publicKey)], { ...options, folder });
  for (const { title, steps } of scenarios.filter((one) => flags.only.test(one.title)))
    await report(title, async () => runSteps(steps, { ...options, folder: await copyCheckout() }));
}

if (flags["in-namespaces"]) await runScenarios();
else {
  checkCoverage();
  checkMachine();
  if (!scenarios.some(({ title }) => flags.only.test(title))) fail("--only matches no scenario");
  await install().catch(fail);
  say("building the executable and the library …");
  await buildExecutable();
  await buildLibrary();
  const words = [process.execPath, import.meta.path, ...process.argv.slice(2), "--in-namespaces"];
  // This process removes the folder, because the mounts in it disappear only with the namespaces.
  const child = Bun.spawn([...inNamespaces, ...words], {
    env: { ...process.env, TMPDIR: temporaryFolder() },
    stdio: ["ignore", "inherit", "inherit"],
  });
  stopAtExit(() => child.kill("SIGKILL"));
  process.exit(await child.exited);
}
