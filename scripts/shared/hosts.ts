/**
 * Virtual hosts for measurements. They either share one network namespace, or each have their own,
 * connected by an emulated link (measure/go/link). This process stays outside the namespaces and
 * starts programs inside them. The machine's own network configuration is not changed.
 */
import { join } from "node:path";
import { prepareGoProgram } from "./go-programs.ts";
import { output, root, start, stopAtExit } from "./programs.ts";

export type Child = ReturnType<typeof start>;

export type Host = {
  readonly ip: string;
  /** The command prefix that runs a program on this host. */
  readonly enter: readonly string[];
  /** Starts a process on this host. It is killed when the network is disposed of. */
  readonly start: (words: readonly string[]) => Child;
};

export type Network = AsyncDisposable & {
  /** Returns a host by ID, starting at 1. Hosts may share an IP address, so use distinct ports. */
  readonly host: (id: number) => Host;
};

/** The impairments of an emulated link. Each applies in both directions, and is off if omitted. */
export type Conditions = {
  readonly roundTripMs?: number;
  /** The probability that a packet is dropped, in percent. */
  readonly lossPercent?: number;
  /**
   * Each host's outgoing bandwidth. Packets that would queue for longer than `queueMs` are dropped.
   */
  readonly megabitsPerSecond?: number;
  readonly queueMs?: number;
  /** IP packets larger than this are dropped silently, without an ICMP message. */
  readonly packetBytesMax?: number;
};

/** A host's traffic in bytes, including IP headers. `sent` includes dropped packets. */
export type Traffic = Readonly<Record<"sent" | "receivedTcp" | "receivedUdp", number>>;

export type LinkedNetwork = Network & {
  readonly setConditions: (conditions: Conditions) => Promise<void>;
  /** Returns each host's total traffic so far, in host order. */
  readonly traffic: () => Promise<readonly Traffic[]>;
};

export const ethernetMtu = 1500;

const isRoot = process.getuid?.() === 0;
const unshare = ["unshare", ...(isRoot ? [] : ["--map-root-user"]), "--net"];
const ipOf = (id: number): string => `10.99.0.${id}`;

/** Returns the reason why network namespaces are unavailable, or null if they work. */
export const namespaceProblem = (): Promise<string | null> =>
  output([...unshare, "nsenter", "--net=/proc/self/ns/net", "ip", "link", "set", "lo", "up"]).then(
    () => null,
    (error: Error) => `network namespaces are not available: ${error.message.trim()}`,
  );

/** A set of child processes that are killed when it is disposed of, or when this process exits. */
class Processes implements AsyncDisposable {
  readonly #running = new Set<Bun.Subprocess>();
  readonly #cancel = stopAtExit(() => this.#kill());

  add<T extends Bun.Subprocess>(child: T): T {
    this.#running.add(child);
    void child.exited.then(() => this.#running.delete(child));
    return child;
  }

  /** Starts a program that answers each line of input with one line of output. */
  startDialog(words: readonly string[]): { pid: number; ask: (line: string) => Promise<string> } {
    const child = this.add(Bun.spawn([...words], { stdin: "pipe", stderr: "pipe" }));
    const reader = child.stdout.pipeThrough(new TextDecoderStream()).getReader();
    const ask = async (line: string): Promise<string> => {
      if (child.exitCode === null) child.stdin.write(`${line}\n`);
      let reply = "";
      while (!reply.endsWith("\n")) {
        const { done, value } = await reader.read();
        if (done) throw new Error(`${words.join(" ")} has ended: ${await child.stderr.text()}`);
        reply += value;
      }
      return reply;
    };
    return { pid: child.pid, ask };
  }

  host(ip: string, enter: readonly string[]): Host {
    return { ip, enter, start: (words) => this.add(start([...enter, ...words])) };
  }

  #kill(): void {
    for (const child of this.#running) child.kill("SIGKILL");
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#kill();
    await Promise.all([...this.#running].map(({ exited }) => exited));
    this.#cancel();
  }
}

type Namespace = {
  readonly pid: number;
  /** The command prefix that runs a program in the namespace. */
  readonly enter: readonly string[];
};

/**
 * Creates a network namespace, which a `cat` process keeps alive. Without root privileges, a device
 * can only be moved between namespaces that have a common parent.
 */
async function createNamespace(processes: Processes, parent?: Namespace): Promise<Namespace> {
  const create = parent === undefined ? unshare : [...parent.enter, "unshare", "--net"];
  const { pid, ask } = processes.startDialog([...create, "cat"]);
  await ask("");
  const asUser = isRoot ? [] : ["--user", "--preserve-credentials"];
  const namespace = { pid, enter: ["nsenter", `--target=${pid}`, "--net", ...asUser] };
  await ip(namespace, "link set lo up");
  return namespace;
}

const ip = ({ enter }: Namespace, command: string): Promise<string> =>
  output([...enter, "ip", ...command.split(" ")]);

async function createNetwork<T>(
  create: (processes: Processes) => Promise<T>,
): Promise<T & AsyncDisposable> {
  const processes = new Processes();
  const dispose = (): Promise<void> => processes[Symbol.asyncDispose]();
  try {
    return { ...(await create(processes)), [Symbol.asyncDispose]: dispose };
  } catch (error) {
    await dispose();
    throw error;
  }
}

/** Creates a network in which every host is this machine's 127.0.0.1. */
export const loopbackNetwork = (): Promise<Network> =>
  createNetwork(async (processes) => ({ host: () => processes.host("127.0.0.1", []) }));

/**
 * Creates a network in which all hosts share one namespace and one IP address. Programs do not
 * recognize that address as loopback.
 */
export const sharedNetwork = (mtu: number): Promise<Network> =>
  createNetwork(async (processes) => {
    const namespace = await createNamespace(processes);
    await ip(namespace, `link set lo mtu ${mtu}`);
    await ip(namespace, `address add ${ipOf(1)}/32 dev lo`);
    return { host: () => processes.host(ipOf(1), namespace.enter) };
  });

/** Creates a network with one namespace per host. The link initially has no delay or loss. */
export const linkedNetwork = (count: number, mtu = ethernetMtu): Promise<LinkedNetwork> =>
  createNetwork(async (processes) => {
    const built = await prepareGoProgram(join(root, "scripts", "measure", "go", "link"));
    if (built.kind === "unavailable") throw new Error(`no link emulator: ${built.reason}`);
    const parent = await createNamespace(processes);
    const link = processes.startDialog([...parent.enter, join(built.folder, "link"), `${count}`]);
    await link.ask("null");
    const hosts: Host[] = [];
    for (let id = 1; id <= count; id++) {
      const namespace = await createNamespace(processes, parent);
      await ip(parent, `link set host${id} netns ${namespace.pid}`);
      await ip(namespace, `address add ${ipOf(id)}/24 dev host${id}`);
      await ip(namespace, `link set host${id} up mtu ${mtu} txqueuelen 10000`);
      hosts.push(processes.host(ipOf(id), namespace.enter));
    }
    return {
      host: (id: number) => hosts[id - 1]!,
      setConditions: async (given: Conditions) => void (await link.ask(JSON.stringify(given))),
      traffic: async () => JSON.parse(await link.ask("null")),
    };
  });
