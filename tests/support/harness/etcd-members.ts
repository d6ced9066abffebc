/**
 * Runs a cluster whose members each serve the etcd API on their own port. The members are either
 * rusty-boat nodes or, for comparison, real etcd servers.
 */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { etcdWords } from "../../../scripts/shared/etcd-servers.ts";
import { prepareEtcd } from "../../../scripts/shared/go-programs.ts";
import * as m from "../../../src/gateway/etcd/messages.ts";
import { ensureSecretFile } from "../../../src/platform/secret-file.ts";
import { eventually, executable, steadyLeaderFlag, temporaryFolder } from "./real-cluster.ts";

export type System = "etcd" | "rusty-boat";

/**
 * A three-member cluster. Member `n` is named `node<n>`, and listens on port `basePort + n` for
 * peers and on port `basePort + 10 + n` for clients.
 */
export class EtcdMembers {
  readonly folder = temporaryFolder();
  readonly secretFile = join(this.folder, "secret");
  readonly numbers = [1, 2, 3];
  readonly #basePort: number;
  readonly #processes = new Map<number, Bun.Subprocess>();
  #etcdWords: readonly string[][] | null = null;

  constructor(basePort: number) {
    this.#basePort = basePort;
    ensureSecretFile(this.secretFile);
  }

  static async up(system: System, basePort: number): Promise<EtcdMembers> {
    const members = new EtcdMembers(basePort);
    if (system === "etcd") await members.#useEtcd();
    for (const n of members.numbers) members.start(n);
    for (const n of members.numbers) await members.waitFor(n, "/health");
    return members;
  }

  async #useEtcd(): Promise<void> {
    const programs = await prepareEtcd();
    if (programs.kind === "unavailable") throw new Error(programs.reason);
    const all = this.numbers.map((n) => ({
      ...{ name: `node${n}`, address: this.address(n), peerUrl: `http://${this.peerAddress(n)}` },
    }));
    const flags = ["--metrics=extensive"];
    const timing = ["--heartbeat-interval=30", "--election-timeout=300"];
    this.#etcdWords = all.map((one) => [
      ...etcdWords(programs.folder, one, all),
      ...flags,
      ...timing,
    ]);
  }

  peerAddress = (n: number): string => `127.0.0.1:${this.#basePort + n}`;
  address = (n: number): string => `127.0.0.1:${this.#basePort + 10 + n}`;
  url = (n: number): string => `http://${this.address(n)}`;

  /** Starts member `n`. The options apply only to rusty-boat, and are ignored for etcd. */
  start(
    n: number,
    { program = executable, flags = [`--etcd=${this.address(n)}`, "--etcd-insecure"] } = {},
  ): void {
    const peers = this.numbers.map((one) => `${one}=${this.peerAddress(one)}`).join();
    const words = this.#etcdWords?.[n - 1] ?? [
      ...[program, "node", `--id=${n}`, `--listen=${this.peerAddress(n)}`, ...flags],
      ...[`--data=${join(this.folder, `${n}`)}`, `--secret-file=${this.secretFile}`],
      ...["--heartbeat=30ms", steadyLeaderFlag, `--peers=${peers}`],
    ];
    this.#processes.set(n, Bun.spawn(words, { stdout: "ignore", stderr: "ignore" }));
  }

  async kill(n: number): Promise<void> {
    const child = this.#processes.get(n);
    child?.kill("SIGKILL");
    await child?.exited;
    await eventually(`the port of member ${n} closes`, () =>
      fetch(`${this.url(n)}/version`).then(
        () => null,
        () => true,
      ),
    );
  }

  async waitFor(n: number, path: string): Promise<void> {
    await eventually(`${path} of member ${n} succeeds`, () =>
      fetch(`${this.url(n)}${path}`).then(
        ({ ok }) => ok || null,
        () => null,
      ),
    );
  }

  post(n: number, path: string, request: object = {}, init: RequestInit = {}): Promise<Response> {
    const body = JSON.stringify(request);
    return fetch(`${this.url(n)}/v3/${path}`, { method: "POST", body, ...init });
  }

  /** Asks member `n` for the member list, and returns the client URLs keyed by member name. */
  async clientUrls(n: number, request: object = {}, init: RequestInit = {}) {
    const response = await this.post(n, "cluster/member/list", request, init);
    const { members } = m.memberListResponse.messageFromJson(await response.json());
    return Object.fromEntries(members.map(({ name, clientURLs }) => [name, clientURLs]));
  }

  async status(n: number) {
    return m.statusResponse.messageFromJson(
      await (await this.post(n, "maintenance/status")).json(),
    );
  }

  async destroy(): Promise<void> {
    await Promise.all([...this.#processes.keys()].map((n) => this.kill(n)));
    rmSync(this.folder, { recursive: true, force: true });
  }
}
