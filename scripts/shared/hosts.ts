/**
 * Hosts for measurements: in one network namespace, or each in its own with an emulated link between them (measure/go/link).
 * This process stays outside and starts programs on the hosts. The network of the machine is not changed.
 */
import { join } from "node:path";
import { prepareGoProgram } from "./go-programs.ts";
import { output, root, start, stopAtExit } from "./programs.ts";

export type Child = ReturnType<typeof start>;

export type Host = {
  readonly ip: string;
  /** The words before a command that runs on this host. */
  readonly enter: readonly string[];
  /** The process ends with the network at the latest. */
  readonly start: (words: readonly string[]) => Child;
};

export type Network = AsyncDisposable & {
  /** Ids start at 1. Hosts can share an address, so their programs need different ports. */
  readonly host: (id: number) => Host;
};

/** An absent condition does not apply. All apply to each direction. */
export type Conditions = {
  readonly roundTripMs?: number;
  /** The probability that a packet is dropped. */
  readonly lossPercent?: number;
  /** The limit for all that one host sends. A packet that would wait for longer than `queueMs` is dropped. */
  readonly megabitsPerSecond?: number;
  readonly queueMs?: number;
  /** Larger IP packets are dropped without an ICMP message. */
  readonly packetBytesMax?: number;
};

/** Bytes of IP packets, with their headers. `sent` includes the packets that were dropped. */
export type Traffic = Readonly<Record<"sent" | "receivedTcp" | "receivedUdp", number>>;

export type LinkedNetwork = Network & {
  readonly setConditions: (conditions: Conditions) => Promise<void>;
  /** Since the start, in the order of the hosts. */
  readonly traffic: () => Promise<readonly Traffic[]>;
};

export const ethernetMtu = 1500;

const isRoot = process.getuid?.() === 0;
const unshare = ["unshare", ...(isRoot ? [] : ["--map-root-user"]), "--net"];
const ipOf = (id: number): string => `10.99.0.${id}`;

/** Returns why network namespaces cannot be used; null if they can. */
export const namespaceProblem = (): Promise<string | null> =>
  output([...unshare, "nsenter", "--net=/proc/self/ns/net", "ip", "link", "set", "lo", "up"]).then(
    () => null,
    (error: Error) => `network namespaces are not available: ${error.message.trim()}`,
  );

/** Kills its processes when it is disposed of, or when this process ends. */
class Processes implements AsyncDisposable {
  readonly #running = new Set<Bun.Subprocess>();
  readonly #cancel = stopAtExit(() => this.#kill());

  add<T extends Bun.Subprocess>(child: T): T {
    this.#running.add(child);
    void child.exited.then(() => this.#running.delete(child));
    return child;
  }

  /** Starts a program that prints a line for each line of its input. */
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
  /** The words before a command that runs in the namespace. */
  readonly enter: readonly string[];
};

/** A `cat` keeps the namespace alive. Without root, namespaces that exchange devices need a common parent. */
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

/** All hosts are 127.0.0.1 of this machine. */
export const loopbackNetwork = (): Promise<Network> =>
  createNetwork(async (processes) => ({ host: () => processes.host("127.0.0.1", []) }));

/** All hosts share a namespace, and an address that programs do not recognize as loopback. */
export const sharedNetwork = (mtu: number): Promise<Network> =>
  createNetwork(async (processes) => {
    const namespace = await createNamespace(processes);
    await ip(namespace, `link set lo mtu ${mtu}`);
    await ip(namespace, `address add ${ipOf(1)}/32 dev lo`);
    return { host: () => processes.host(ipOf(1), namespace.enter) };
  });

/** Each host has its own namespace. The link starts without delay and loss. */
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
