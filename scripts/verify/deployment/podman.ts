/**
 * Sets up Podman for the deployment check, in namespaces of its own. Containers can reach only each
 * other and the check, and they end with it. The machine's network and containers are not touched.
 */
import { existsSync, mkdirSync, writeFileSync } from "node:fs";
import { delimiter, join } from "node:path";
import { until } from "../../shared/processes.ts";
import { output } from "../../shared/programs.ts";

/** The Debian packages that the check needs, each with a file or a program that it installs. */
const debianPackages: Readonly<Record<string, string>> = {
  podman: "podman",
  runc: "runc",
  netavark: "/usr/lib/podman/netavark",
  "aardvark-dns": "/usr/lib/podman/aardvark-dns",
  iptables: "iptables",
  iproute2: "ip",
  debootstrap: "debootstrap",
  "openssh-client": "ssh",
  openssl: "openssl",
  curl: "curl",
};

export const missingPackages = (): readonly string[] =>
  Object.keys(debianPackages).filter((name) => Bun.which(debianPackages[name]!) === null);

/** The prefix that runs a command in new namespaces. All of its processes end when it does. */
export const inNamespaces = [
  ...["unshare", "--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child"],
  // The shell is the namespace's first process, and reaps the daemons that Podman leaves behind.
  ...["bash", "-c", '"$@"; exit', "bash"],
] as const;

/**
 * Configures Podman to keep everything in `folder`, and starts its Docker API. Returns the
 * environment variables with which `docker` and `docker compose` use it.
 */
export async function startPodman(
  folder: string,
  compose: string,
): Promise<Readonly<Record<string, string>>> {
  await output(["ip", "link", "set", "lo", "up"]);
  // Podman keeps locks and network state in these folders, whatever its configuration says.
  for (const path of ["/run", "/dev/shm", "/var/lib/containers"]) {
    mkdirSync(path, { recursive: true });
    await output(["mount", "-t", "tmpfs", "tmpfs", path]);
  }
  const filesMax = (await output(["bash", "-c", "ulimit -Hn"])).trim();
  const files = {
    "storage.conf": `[storage]
      driver = "overlay"
      graphroot = "${folder}/storage"
      runroot = "/run/containers"`,
    // crun does not support hybrid cgroups, and Podman's default limits can exceed the machine's.
    "containers.conf": `[engine]
      runtime = "runc"
      cgroup_manager = "cgroupfs"
      events_logger = "file"
      [network]
      network_backend = "netavark"
      network_config_dir = "${folder}/networks"
      [containers]
      log_driver = "k8s-file"
      default_ulimits = ["nofile=${filesMax}:${filesMax}", "nproc=4096:4096"]`,
    "config.json": "{}",
    "bin/docker": `#!/bin/sh
      case $1 in
        compose) shift; exec ${compose} "$@";;
        build) shift; exec podman build --format docker --pull-never "$@";;
        *) exec podman "$@";;
      esac`,
  };
  mkdirSync(join(folder, "bin"));
  for (const [name, text] of Object.entries(files))
    writeFileSync(join(folder, name), `${text}\n`, { mode: 0o755 });
  const socket = "/run/docker-api.sock";
  const variables = {
    CONTAINERS_STORAGE_CONF: join(folder, "storage.conf"),
    CONTAINERS_CONF: join(folder, "containers.conf"),
    DOCKER_HOST: `unix://${socket}`,
    DOCKER_CONFIG: folder,
    // BuildKit would need a privileged container.
    DOCKER_BUILDKIT: "0",
    BUILDAH_ISOLATION: "chroot",
    PATH: `${join(folder, "bin")}${delimiter}${process.env["PATH"]}`,
  };
  Bun.spawn(["podman", "system", "service", "--time=0", variables.DOCKER_HOST], {
    env: { ...process.env, ...variables },
    stdio: ["ignore", "ignore", "ignore"],
  }).unref();
  await until(() => existsSync(socket), "Podman's API");
  return variables;
}
