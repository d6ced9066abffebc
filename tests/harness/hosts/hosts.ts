/**
 * Simulates separate hosts on this machine, using network namespaces that are connected by a switch
 * in this process (switch.ts). The process itself acts as one more host, which runs the clients.
 *
 * The process must run in the fresh namespaces that tests/long/hosts/hosts.test.ts creates, so that
 * nothing is left behind when it exits.
 */
import { closeSync, openSync, readlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { assert } from "../../../src/base/assert.ts";
import { eventually, executable } from "../real-cluster.ts";
import type { Switch } from "./switch.ts";

const port = 7101;
/** The minimum MTU that IPv6 guarantees. */
const mtu = 1280;
const clientHost = 100;

async function run(...words: readonly string[]): Promise<void> {
  const child = Bun.spawn([...words], { stdin: "ignore", stdout: "ignore", stderr: "pipe" });
  const errors = await child.stderr.text();
  if ((await child.exited) !== 0) throw new Error(`${words.join(" ")}: ${errors}`);
}

type Host = {
  readonly id: number;
  /** An idle process that keeps the host's network namespace alive. */
  readonly anchor: Bun.Subprocess;
  node: Bun.Subprocess | null;
};

export class Hosts {
  readonly #folder: string;
  readonly #network: Switch;
  readonly #hosts: Host[] = [];
  /** The third byte of every node's IP address. Incrementing it gives all nodes new addresses. */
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

  /**
   * Creates a virtual Ethernet interface called `name`, and connects its other end to the switch.
   */
  async #plugIn(id: number, name: string): Promise<void> {
    const [plug, address] = [`port${id}`, `02:00:00:00:00:${id.toString(16).padStart(2, "0")}`];
    await run("ip", "link", "add", "dev", plug, "type", "veth", "peer", "name", name);
    await run("ip", "link", "set", "dev", name, "address", address, "mtu", `${mtu}`, "up");
    // A real network card splits a buffer of several datagrams into separate frames. Without this
    // setting, the switch would receive the buffer in one piece.
    await run("ip", "link", "set", "dev", name, "gso_max_segs", "1");
    // This machine must not answer ARP requests on behalf of the hosts behind the switch.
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

  /** Returns the prefix that makes a command run in the host's network namespace. */
  #enter = (id: number): readonly string[] => [
    "nsenter",
    `--net=/proc/${this.#hostOf(id).anchor.pid}/ns/net`,
  ];

  /** Gives every host a new IP address, and updates the host names to match. */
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
    // Overwrite the file in place, with content of the same length. If a name were missing even
    // briefly, the resolver would look it up on the network.
    writeFileSync(join(this.#folder, "hosts"), lines.join(""), { flag: "r+" });
  }

  /** Starts a node on each host. All flags except `--listen` are the same on every start. */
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
