/**
 * Stand-in for Maelstrom: starts adapter processes, forwards their messages with a small delay,
 * drops messages that cross a partition, and sends client requests.
 */
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { between, type Random } from "../../../src/base/random.ts";
import { type JsonObject, type Message, readMessage } from "./protocol.ts";

type Adapter = Bun.Subprocess<"pipe", "pipe", "pipe">;

/** The response body, or `silence` if no response arrived in time. */
export type Answer =
  { readonly kind: "answer"; readonly body: JsonObject } | { readonly kind: "silence" };

export type NetworkOptions = {
  readonly nodes: number;
  readonly folder: string;
  readonly random: Random;
  /**
   * The adapter's executable and arguments. The node's data folder is appended as the last
   * argument.
   */
  readonly adapter: readonly string[];
};

const delayMs = { min: 0, max: 3 } as const;

export class MaelstromNetwork {
  readonly names: readonly string[];
  readonly counts = { carried: 0, lost: 0 };
  readonly #random: Random;
  readonly #adapters = new Map<string, Adapter>();
  /**
   * The side of the partition that each node is on. Only nodes on the same side can communicate.
   */
  #groups = new Map<string, number>();
  readonly #pending = new Map<number, (answer: Answer) => void>();
  #messageCount = 0;
  /** Descriptions of the nodes' protocol violations and unexpected exits. */
  readonly protocolErrors: string[] = [];
  #isEnding = false;

  private constructor({ nodes, folder, random, adapter }: NetworkOptions) {
    this.#random = random;
    this.names = Array.from({ length: nodes }, (_, at) => `n${at}`);
    for (const name of this.names) this.#start(name, adapter, join(folder, name));
  }

  /** Starts all nodes and waits for `init_ok` from each. */
  static async up(options: NetworkOptions): Promise<MaelstromNetwork> {
    const network = new MaelstromNetwork(options);
    const inits = network.names.map((name) => {
      const body = { type: "init", node_id: name, node_ids: network.names };
      return network.request({ client: "c0", node: name, body, withinMs: 10_000 });
    });
    for (const answer of await Promise.all(inits)) {
      if (answer.kind === "answer" && answer.body["type"] === "init_ok") continue;
      throw new Error(`a node did not start: ${JSON.stringify(answer)}`);
    }
    return network;
  }

  /** Sends one client request. Partitions do not affect clients. */
  request(request: {
    readonly client: string;
    readonly node: string;
    readonly body: JsonObject;
    readonly withinMs: number;
  }): Promise<Answer> {
    const { client, node, body, withinMs } = request;
    this.#messageCount += 1;
    const id = this.#messageCount;
    return new Promise((resolve) => {
      const timer = setTimeout(() => complete({ kind: "silence" }), withinMs);
      const complete = (answer: Answer): void => {
        clearTimeout(timer);
        this.#pending.delete(id);
        resolve(answer);
      };
      this.#pending.set(id, complete);
      this.#write({ src: client, dest: node, body: { ...body, msg_id: id } });
    });
  }

  /** Splits the nodes into groups that cannot reach each other, replacing any earlier partition. */
  partition(groups: readonly (readonly string[])[]): void {
    this.#groups = new Map(groups.flatMap((group, side) => group.map((name) => [name, side])));
  }

  heal(): void {
    this.partition([]);
  }

  /** Writes a raw line to a node's stdin. Tests use this to send malformed input. */
  writeLine(node: string, line: string): void {
    const stdin = this.#adapters.get(node)?.stdin;
    stdin?.write(`${line}\n`);
    stdin?.flush();
  }

  async end(): Promise<void> {
    this.#isEnding = true;
    const exits = [...this.#adapters.values()].map((adapter) => {
      adapter.stdin.end();
      return adapter.exited;
    });
    const timer = setTimeout(() => {
      for (const adapter of this.#adapters.values()) adapter.kill("SIGKILL");
    }, 5000);
    await Promise.all(exits);
    clearTimeout(timer);
  }

  #start(name: string, argv: readonly string[], folder: string): void {
    mkdirSync(folder, { recursive: true });
    const adapter = Bun.spawn([...argv, folder], {
      stdin: "pipe",
      stdout: "pipe",
      stderr: "pipe",
    });
    this.#adapters.set(name, adapter);
    void eachLine(adapter.stdout, (line) => this.#onLine(name, line));
    let last = "";
    void eachLine(adapter.stderr, (line) => {
      last = line;
    });
    void adapter.exited.then((code) => {
      if (!this.#isEnding) this.protocolErrors.push(`${name} ended with ${code}: ${last}`);
    });
  }

  #onLine(from: string, line: string): void {
    const message = readMessage(line);
    if (message === null) return this.#addProtocolError(from, line);
    if (message.src !== from) return this.#addProtocolError(from, line);
    if (this.#adapters.has(message.dest)) return this.#forward(message);
    const id = message.body["in_reply_to"];
    if (typeof id !== "number") return this.#addProtocolError(from, line);
    // A response that arrives after its request has timed out is ignored.
    this.#pending.get(id)?.({ kind: "answer", body: message.body });
  }

  #addProtocolError(from: string, line: string): void {
    this.protocolErrors.push(`${from} wrote what is no message: ${line.slice(0, 200)}`);
  }

  /**
   * Delivers a message after a random delay, or drops it if a partition separates the two nodes at
   * that time.
   */
  #forward(message: Message): void {
    this.counts.carried += 1;
    setTimeout(
      () => {
        if (this.#isPartitioned(message)) this.counts.lost += 1;
        else this.#write(message);
      },
      between(this.#random, delayMs),
    );
  }

  #isPartitioned({ src, dest }: Message): boolean {
    return this.#groups.get(src) !== this.#groups.get(dest);
  }

  #write(message: Message): void {
    this.writeLine(message.dest, JSON.stringify(message));
  }
}

async function eachLine(
  stream: ReadableStream<Uint8Array<ArrayBuffer>>,
  onLine: (line: string) => void,
): Promise<void> {
  const decoder = new TextDecoder();
  let rest = "";
  for await (const chunk of stream) {
    const lines = (rest + decoder.decode(chunk, { stream: true })).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines) onLine(line);
  }
}
