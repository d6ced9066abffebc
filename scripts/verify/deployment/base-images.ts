/**
 * Prepares the files of the images that the deployment check starts from. No image registry is
 * used. Instead, the Dockerfile's base images are replaced by equivalents made from Debian's and
 * conda-forge's packages.
 */
import { cpSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { debianMirror, debianRelease, installNode, installOnce } from "../../shared/installs.ts";
import { temporaryFolder } from "../../shared/leftovers.ts";
import { output, root } from "../../shared/programs.ts";
import { type Step, step } from "./steps.ts";

/** Installs a minimal Debian with the given packages into a folder, and returns that folder. */
const installDebian = (name: string, packages: readonly string[]): Promise<string> =>
  installOnce(`${debianRelease}-${name}`, "debootstrap", async (folder) => {
    const include = packages.length === 0 ? [] : [`--include=${packages.join()}`];
    // debootstrap mounts /proc in the folder. The namespace removes that mount even after a crash.
    await output([
      ...["unshare", "--mount", "debootstrap", "--variant=minbase", ...include],
      ...[debianRelease, folder, await debianMirror()],
    ]);
    await output(["chroot", folder, "apt-get", "clean"]);
  });

/** Downloads the packages of the lockfile into an npm cache, because containers have no network. */
function fillNpmCache(node: string): Promise<string> {
  const lockfile = readFileSync(join(root, "package-lock.json"));
  return installOnce(`npm-cache-${Bun.hash(lockfile).toString(16)}`, "env", async (cache) => {
    const project = temporaryFolder();
    for (const file of ["package.json", "package-lock.json", ".npmrc"])
      cpSync(join(root, file), join(project, file));
    const path = `PATH=${join(node, "bin")}:${process.env["PATH"]}`;
    await output(["env", "-C", project, path, "npm", "ci", "--ignore-scripts", `--cache=${cache}`]);
  });
}

/** The folders from which the images are made. */
type BaseImages = Readonly<Record<"slim" | "machine" | "node" | "npmCache", string>>;

export async function installBaseImages(): Promise<BaseImages> {
  const node = join(await installNode(), "..", "..");
  const [slim, machine, npmCache] = await Promise.all([
    installDebian("slim", []),
    installDebian("machine", ["systemd", "dbus", "openssh-server", "curl"]),
    fillNpmCache(node),
  ]);
  return { slim, machine, node, npmCache };
}

/**
 * Creates the two images that the Dockerfiles start from, and `machine`, a server with systemd that
 * accepts the SSH key in the file `publicKey`.
 */
export const createImagesStep = (folders: BaseImages, publicKey: string): Step =>
  step(
    "create the base images",
    `import() {
      tar -C "$2" -c . | podman import --quiet --change ENV=PATH=/usr/local/bin:/usr/sbin:/usr/bin - $1
    }
    # Builds the image $1 with the files of the folder $2, from the lines that follow.
    build() { printf '%s\\n' "\${@:3}" > Dockerfile; docker build --quiet --file "$PWD/Dockerfile" --tag $1 "$2"; }

    import docker.io/library/debian:13-slim "${folders.slim}"
    # This Node.js would look for OpenSSL's configuration in the folder that it was installed in.
    node=docker.io/library/node:26-trixie-slim
    build $node "${folders.node}" 'FROM debian:13-slim' 'COPY bin /usr/local/bin' 'COPY lib /usr/local/lib' \\
      'RUN useradd --uid 1000 --create-home node' 'ENV OPENSSL_CONF=/dev/null'
    build $node "${folders.npmCache}" "FROM $node" 'COPY _cacache /root/.npm/_cacache' 'ENV npm_config_offline=true'

    import machine "${folders.machine}"
    mkdir keys; cp "${publicKey}" keys/authorized_keys
    build machine keys 'FROM machine' 'COPY authorized_keys /root/.ssh/' 'STOPSIGNAL SIGRTMIN+3'`,
  );
