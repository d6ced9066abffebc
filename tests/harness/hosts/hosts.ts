/**
 * Separate hosts on this machine: network namespaces, joined by a switch in this process
 * (switch.ts). The process itself is a further host, for clients. It must run in new namespaces,
 * which tests/long/hosts/hosts.test.ts creates, so nothing remains when it ends.
 */
import { closeSync, openSync, readlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { assert } from "../../../src/base/assert.ts";
import { eventually, executable } from "../real-cluster.ts";
import type { Switch } from "./switch.ts";

const port = 7101;
/** A datagram over IPv6 has at least this size. */
const mtu = 1280;
const clientHost = 100;

async function run(...words: readonly string[]): Promise<void> {
  const child = Bun.spawn([...words], { stdin: "ignore", stdout: "ignore", stderr: "pipe" });
  const errors = await child.stderr.text();
  if ((await child.exited) !== 0) throw new Error(`${words.join(" ")}: ${errors}`);
}

type Host = {
  readonly id: number;
  /** Keeps the network namespace. */
  readonly anchor: Bun.Subprocess;
  node: Bun.Subprocess | null;
};

export class Hosts {
  readonly #folder: string;
  readonly #network: Switch;
  readonly #hosts: Host[] = [];
  /** All addresses change with it. */
  #generation = 0;

  private constructor(folder: string, network: Switch) {
    this.#folder = folder;
    this.#network = network;
  }

  static async create(folder: string, network: Switch, count: number): Promise<Hosts> {
    const hosts = new Hosts(folder, network);
    await run("ip", "link", "set", "lo", "up");
    await hosts.#plugIn(clientHost, "client");
    await run("ip", "addr", "add", `10.77.0.${clientHost}/16`, "dev", "client");
    for (let id = 1; id <= count; id++) await hosts.#add(id);
    writeFileSync(join(folder, "hosts"), "");
    await run("mount", "--bind", join(folder, "hosts"), "/etc/hosts");
    await hosts.changeAddresses();
    return hosts;
  }

  get ids(): readonly number[] {
    return this.#hosts.map(({ id }) => id);
  }

  bytesOfAddress(id: number): readonly number[] {
    return id === clientHost ? [10, 77, 0, id] : [10, 77, this.#generation, id];
  }

  addressOf(id: number) {
    return { host: this.bytesOfAddress(id).join("."), port };
  }

  nameOf = (id: number) => ({ host: `db-${id}`, port });

  /** Creates an interface with this name, whose other end is connected to the switch. */
  async #plugIn(id: number, name: string): Promise<void> {
    const [plug, address] = [`port${id}`, `02:00:00:00:00:${id.toString(16).padStart(2, "0")}`];
    await run("ip", "link", "add", "dev", plug, "type", "veth", "peer", "name", name);
    await run("ip", "link", "set", "dev", name, "address", address, "mtu", `${mtu}`, "up");
    // A network card cuts a buffer of several datagrams into frames. The switch would get it whole.
    await run("ip", "link", "set", "dev", name, "gso_max_segs", "1");
    // This machine must not answer for the hosts behind the switch.
    await run("ip", "link", "set", "dev", plug, "arp", "off", "up");
    this.#network.connect(id, plug);
  }

  async #add(id: number): Promise<void> {
    const anchor = Bun.spawn(["unshare", "--net", "sleep", "infinity"], { stdin: "ignore" });
    const own = readlinkSync("/proc/self/ns/net");
    await eventually("the host has a network", () =>
      readlinkSync(`/proc/${anchor.pid}/ns/net`) === own ? null : "yes",
    );
    await this.#plugIn(id, `eth${id}`);
    await run("ip", "link", "set", "dev", `eth${id}`, "netns", `${anchor.pid}`);
    this.#hosts.push({ id, anchor, node: null });
    await run(...this.#enter(id), "ip", "link", "set", "dev", "lo", "up");
  }

  #hostOf(id: number): Host {
    const host = this.#hosts[id - 1];
    assert(host !== undefined, "the host exists");
    return host;
  }

  /** Words before a command that runs on the host. */
  #enter = (id: number): readonly string[] => [
    "nsenter",
    `--net=/proc/${this.#hostOf(id).anchor.pid}/ns/net`,
  ];

  /** All hosts get new addresses at once, and their names follow. */
  async changeAddresses(): Promise<void> {
    this.#generation += 1;
    for (const id of this.ids) {
      const ip = [...this.#enter(id), "ip"];
      const { host } = this.addressOf(id);
      await run(...ip, "addr", "flush", "dev", `eth${id}`);
      await run(...ip, "addr", "add", `${host}/16`, "dev", `eth${id}`);
      await run(...ip, "link", "set", "dev", `eth${id}`, "up");
    }
    const lines = this.ids.map((id) => `${this.addressOf(id).host} ${this.nameOf(id).host}\n`);
    // In place, and with the same length: a name that is missing for a moment would be looked up in
    // the network.
    writeFileSync(join(this.#folder, "hosts"), lines.join(""), { flag: "r+" });
  }

  /** Starts a node on each host. Only `--listen` can differ from the last start. */
  startNodes(listenHost: "own" | "0.0.0.0"): void {
    const peers = this.ids.map((id) => `${id}=${this.nameOf(id).host}:${port}`).join();
    for (const host of this.#hosts) {
      const { id } = host;
      const listen = listenHost === "own" ? this.addressOf(id).host : listenHost;
      const data = join(this.#folder, `host${id}`);
      const flags = [
        ...[`--id=${id}`, `--listen=${listen}:${port}`, `--peers=${peers}`, `--data=${data}`],
        `--secret-file=${join(this.#folder, "secret")}`,
      ];
      const log = openSync(join(this.#folder, `node${id}.txt`), "a");
      host.node = Bun.spawn([...this.#enter(id), executable, "node", ...flags], {
        ...{ stdin: "ignore", stdout: "ignore", stderr: log },
      });
      closeSync(log);
    }
  }

  async killNodes(): Promise<void> {
    for (const { node } of this.#hosts) node?.kill("SIGKILL");
    for (const { node } of this.#hosts) await node?.exited;
  }
}
