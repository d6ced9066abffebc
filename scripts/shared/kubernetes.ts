/** Runs a local Kubernetes API server. */
import { generateKeyPairSync } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { freePort } from "./etcd-servers.ts";
import { installConda } from "./installs.ts";
import { temporaryFolder } from "./leftovers.ts";
import { output } from "./programs.ts";

const version = "1.34.3";
const startMs = 120_000;

/**
 * Installs the Kubernetes server and client, and returns the folder containing their executables.
 */
export async function installKubernetes(): Promise<string> {
  const packages = [`kubernetes-server=${version}`, `kubernetes-client=${version}`];
  return join(await installConda(`kubernetes-${version}`, packages), "bin");
}

export class ApiServer {
  readonly #url: string;
  readonly #folder = temporaryFolder();
  readonly #programs: string;
  readonly #process: Bun.Subprocess;

  constructor(programs: string, etcd: string) {
    const folder = this.#folder;
    const keyFile = join(folder, "key.pem");
    const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
    writeFileSync(keyFile, privateKey.export({ type: "pkcs8", format: "pem" }));
    const tokens = join(folder, "tokens.csv");
    writeFileSync(tokens, 'secret,admin,1,"system:masters"\n');
    const port = freePort();
    this.#url = `https://127.0.0.1:${port}`;
    this.#programs = programs;
    this.#process = Bun.spawn(
      [
        join(programs, "kube-apiserver"),
        `--etcd-servers=http://${etcd}`,
        "--service-account-issuer=https://rusty-boat.test",
        `--service-account-key-file=${keyFile}`,
        `--service-account-signing-key-file=${keyFile}`,
        `--cert-dir=${folder}`,
        "--bind-address=127.0.0.1",
        // Without these flags, the server requires a default route.
        ...["--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none"],
        `--secure-port=${port}`,
        `--token-auth-file=${tokens}`,
        "--authorization-mode=RBAC",
        "--service-cluster-ip-range=10.0.0.0/24",
        "--disable-admission-plugins=ServiceAccount",
      ],
      { stdin: "ignore", stdout: "ignore", stderr: Bun.file(join(folder, "log")) },
    );
  }

  kubectlCommand(...words: readonly string[]): string[] {
    const access = [`--server=${this.#url}`, "--insecure-skip-tls-verify", "--token=secret"];
    return [join(this.#programs, "kubectl"), ...access, `--cache-dir=${this.#folder}`, ...words];
  }

  kubectl(...words: readonly string[]): Promise<string> {
    return output(this.kubectlCommand(...words));
  }

  async waitUntilReady(): Promise<void> {
    const deadline = performance.now() + startMs;
    while ((await this.kubectl("get", "--raw=/readyz").catch(() => null)) === null) {
      if (performance.now() > deadline) throw new Error("the API server does not become ready");
      await Bun.sleep(1000);
    }
  }

  async stop(): Promise<void> {
    this.#process.kill();
    await this.#process.exited;
  }
}
