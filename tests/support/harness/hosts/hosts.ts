/**
 * Simulates separate hosts on this machine, using network namespaces. They are connected either by
 * a switch in this process, which can inject faults (switch.ts), or by a bridge in the kernel. The
 * process itself acts as one more host, which runs the clients.
 *
 * The process must run in fresh namespaces (namespaces.ts), so that nothing is left behind when it
 * exits.
 */
import { closeSync, openSync, readlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { assert } from "../../../../src/base/assert.ts";
import { eventually, executable } from "../real-cluster.ts";
import type { Switch } from "./switch.ts";

const port = 7101;
/** The switch has the minimum MTU that IPv6 guarantees, and the bridge has Ethernet's MTU. */
const mtus = { switch: 1280, bridge: 1500 };
const clientHost = 100;

async function run(...words: readonly string[]): Promise<void> {
  const child = Bun.spawn([...words], { stdin: "ignore", stdout: "ignore", stderr: "pipe" });
  const errors = await child.stderr.text();
  if ((await child.exited) !== 0) throw new Error(`${words.join(" ")}: ${errors}`);
}

/** A shell script that makes a host drop IP fragments, as many networks do. */
const dropFragments = `for name in ipv4/ipfrag ipv6/ip6frag; do for limit in low high; do
  file=/proc/sys/net/\${name}_\${limit}_thresh; [ ! -e $file ] || echo 0 > $file; done; done`;

export type IpVersion = 4 | 6;

type NodeOptions = {
  /** The host to listen on. "own" stands for the host's own IPv4 address. */
  readonly listenHost: string;
  readonly program?: string;
  readonly flags?: readonly string[];
};

type Host = {
  readonly id: number;
  /** An idle process that keeps the host's network namespace alive. */
  readonly anchor: Bun.Subprocess;
  node: Bun.Subprocess | null;
};

export class Hosts {
  readonly #folder: string;
  readonly #network: Switch | "bridge";
  readonly #hosts: Host[] = [];
  /** The third byte of every node's IP address. Incrementing it gives all nodes new addresses. */
  #generation = 0;

  private constructor(folder: string, network: Switch | "bridge") {
    this.#folder = folder;
    this.#network = network;
  }

  static async create(folder: string, network: Switch | "bridge", count: number): Promise<Hosts> {
    const hosts = new Hosts(folder, network);
    await run("ip", "link", "set", "lo", "up");
    if (network === "bridge") await run("ip", "link", "add", "dev", "hub", "up", "type", "bridge");
    await run("sh", "-ec", dropFragments);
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
    const mtu = this.#network === "bridge" ? mtus.bridge : mtus.switch;
    await run("ip", "link", "add", "dev", plug, "type", "veth", "peer", "name", name);
    await run("ip", "link", "set", "dev", name, "address", address, "mtu", `${mtu}`, "up");
    // A real network card splits a buffer of several datagrams into separate frames. Without this
    // setting, the switch would receive the buffer in one piece.
    await run("ip", "link", "set", "dev", name, "gso_max_segs", "1");
    if (this.#network === "bridge")
      return await run("ip", "link", "set", "dev", plug, "master", "hub", "up");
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
    await run(...this.enter(id), "ip", "link", "set", "dev", "lo", "up");
    await run(...this.enter(id), "sh", "-ec", dropFragments);
  }

  #hostOf(id: number): Host {
    const host = this.#hosts[id - 1];
    assert(host !== undefined, "the host exists");
    return host;
  }

  /** Returns the prefix that makes a command run in the host's network namespace. */
  enter = (id: number): readonly string[] => [
    "nsenter",
    `--net=/proc/${this.#hostOf(id).anchor.pid}/ns/net`,
  ];

  /** Gives every host a new IP address, and updates the host names to match. */
  async changeAddresses(): Promise<void> {
    this.#generation += 1;
    for (const id of this.ids) {
      const ip = [...this.enter(id), "ip"];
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

  ipv6Of = (id: number): string => `fd77::${id}`;

  /** Gives every host an IPv6 address as well. */
  async addIpv6(): Promise<void> {
    await run("ip", "addr", "add", `${this.ipv6Of(clientHost)}/64`, "dev", "client", "nodad");
    for (const id of this.ids) {
      const address = `${this.ipv6Of(id)}/64`;
      await run(...this.enter(id), "ip", "addr", "add", address, "dev", `eth${id}`, "nodad");
    }
  }

  /** Lets the host names resolve to addresses of these versions. No node may be running. */
  setNames(versions: readonly IpVersion[]): void {
    const lines = this.ids.flatMap((id) =>
      versions.map((version) => {
        const address = version === 4 ? this.addressOf(id).host : this.ipv6Of(id);
        return `${address} ${this.nameOf(id).host}\n`;
      }),
    );
    writeFileSync(join(this.#folder, "hosts"), lines.join(""));
  }

  /** Starts a node on each host. All flags except `--listen` are the same on every start. */
  startNodes(listenHost: "own" | "0.0.0.0"): void {
    for (const id of this.ids) this.startNode(id, { listenHost });
  }

  startNode(id: number, { listenHost, program = executable, flags = [] }: NodeOptions): void {
    const peers = this.ids.map((id) => `${id}=${this.nameOf(id).host}:${port}`).join();
    const listen = listenHost === "own" ? this.addressOf(id).host : listenHost;
    const data = join(this.#folder, `host${id}`);
    const common = [
      ...[`--id=${id}`, `--listen=${listen}:${port}`, `--peers=${peers}`, `--data=${data}`],
      `--secret-file=${join(this.#folder, "secret")}`,
    ];
    const log = openSync(join(this.#folder, `node${id}.txt`), "a");
    this.#hostOf(id).node = Bun.spawn([...this.enter(id), program, "node", ...common, ...flags], {
      ...{ stdin: "ignore", stdout: "ignore", stderr: log },
    });
    closeSync(log);
  }

  async killNodes(ids = this.ids): Promise<void> {
    const nodes = ids.map((id) => this.#hostOf(id).node);
    for (const node of nodes) node?.kill("SIGKILL");
    for (const node of nodes) await node?.exited;
  }
}
