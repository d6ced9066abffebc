/** Measures how long a node with a long log takes to start serving requests. */
import { rmSync } from "node:fs";
import { encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { millis, nodeId } from "../../../src/base/ids.ts";
import { Client } from "../../../src/connection/client.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { wellKnownKeys } from "../../../src/protocol/encryption.ts";
import { temporaryFolder } from "../../shared/cluster.ts";
import { executable, say } from "../../shared/programs.ts";
import { copyLogs, preparedCluster, prepareLogs } from "../prepared.ts";
import { median } from "../statistics.ts";
import { counted, number } from "../table.ts";
import { type Row, row } from "./row.ts";

const address = { host: "127.0.0.1", port: 17_790 };
const waitMsMax = 120_000;

/**
 * Startup times in milliseconds, measured from process launch. The exception is `journalMs`, which
 * is the time that the node reports for reading its journal.
 */
type Start = {
  readonly journalMs: number;
  readonly listensMs: number;
  readonly servesMs: number;
};

/**
 * Measures startup on a single-node cluster, where no other node competes for the CPU or delays the
 * first request.
 */
export async function startRows(entries: number, turns: number): Promise<readonly Row[]> {
  const preparedFolder = temporaryFolder();
  try {
    prepareLogs(preparedFolder, 1, { entries, keys: 10_000, valueBytes: 64 });
    const starts: Start[] = [];
    while (starts.length < turns) {
      starts.push(await startFrom(preparedFolder));
      say(`start with ${number(entries)} entries: ${number(starts.at(-1)?.servesMs ?? 0)} ms`);
    }
    return rowsOf(entries, starts);
  } finally {
    rmSync(preparedFolder, { recursive: true, force: true });
  }
}

function rowsOf(entries: number, starts: readonly Start[]): readonly Row[] {
  const start = `start with ${number(entries)} entries in the log`;
  const middle = (of: (start: Start) => number): number => median(starts.map(of));
  const shown = (ms: number): string =>
    `median ${number(ms)} ms, ${counted(starts.length, "time")}`;
  return [
    row(`${start}, until it listens`, shown(middle(({ listensMs }) => listensMs))),
    row(`${start}, reading the journal alone`, shown(middle(({ journalMs }) => journalMs))),
    row(
      `${start}, until a put is acknowledged; its election timeout is part of it`,
      shown(middle(({ servesMs }) => servesMs)),
    ),
  ];
}

async function startFrom(preparedFolder: string): Promise<Start> {
  const folder = temporaryFolder();
  copyLogs(preparedFolder, folder, 1);
  const listen = `${address.host}:${address.port}`;
  const flags = ["--id", "1", "--listen", listen, "--data", folder, preparedCluster.flag];
  const words = [executable, "node", ...flags, "--insecure", "--snapshot-every", "1000000000"];
  const began = performance.now();
  const child = Bun.spawn(words, { stdin: "ignore", stdout: "ignore", stderr: "pipe" });
  try {
    const lines = linesOf(child.stderr);
    const back = await lineWith(lines, /read \d+ log entries in (\d+) ms/);
    await lineWith(lines, /listens on/);
    const listensMs = performance.now() - began;
    await firstPut();
    return { journalMs: Number(back[1]), listensMs, servesMs: performance.now() - began };
  } finally {
    child.kill("SIGKILL");
    await child.exited;
    rmSync(folder, { recursive: true, force: true });
  }
}

async function firstPut(): Promise<void> {
  const nodes = [{ id: nodeId(1), address }];
  const cluster = preparedCluster.id;
  const client = await Client.open({
    nodes,
    cluster,
    keys: wellKnownKeys,
    datagramBytesMax: 60_000,
  });
  const key = toBinaryString(encodeUtf8("bench-1"));
  const condition = { kind: "always" } as const;
  const { kind } = await client.request({
    operation: putOperation(key, encodeUtf8("there"), { condition }),
    ...({ consistency: "linearizable", retryOf: null } as const),
    deadline: millis(client.now + waitMsMax),
  });
  client.close();
  if (kind !== "committed") throw new Error(`the first put is ${kind}`);
}

async function* linesOf(stream: ReadableStream<Uint8Array>): AsyncGenerator<string> {
  const decoder = new TextDecoder();
  let rest = "";
  for await (const bytes of stream) {
    const lines = `${rest}${decoder.decode(bytes, { stream: true })}`.split("\n");
    rest = lines.pop() ?? "";
    yield* lines;
  }
}

async function lineWith(lines: AsyncGenerator<string>, wanted: RegExp): Promise<RegExpExecArray> {
  const received: string[] = [];
  for (;;) {
    const { value, done } = await lines.next();
    if (done === true) throw new Error(`the node did not start: ${received.join("; ")}`);
    received.push(value);
    const found = wanted.exec(value);
    if (found !== null) return found;
  }
}
