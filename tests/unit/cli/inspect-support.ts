/** Creates logs for the `inspect` tests, using the same code in src/storage that a node uses. */

import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { encodeUtf8, fromBinaryString } from "../../../src/base/bytes.ts";
import { featureLevel, logIndex, millis, nodeId, term } from "../../../src/base/ids.ts";
import { Replay } from "../../../src/cli/commands/inspect/log-reader.ts";
import { rootCommand } from "../../../src/cli/commands/root.ts";
import { type Operation, putOperation } from "../../../src/operations/command.ts";
import { encodeCommand } from "../../../src/operations/encoding.ts";
import type { Configuration, Entry } from "../../../src/raft/types.ts";
import { SimDisk } from "../../../src/simulator/disk.ts";
import type { DiskEffect } from "../../../src/storage/disk.ts";
import { type Disk, performDiskEffect } from "../../../src/storage/disk.ts";
import { snapshotName, temporarySnapshotName } from "../../../src/storage/file-names.ts";
import type { Journal } from "../../../src/storage/journal.ts";
import { openJournal } from "../../../src/storage/open-journal.ts";
import { encodeSnapshot } from "../../../src/storage/snapshot.ts";
import { restoreStore, storeSections } from "../../../src/store/snapshot-sections.ts";
import { type RunResult, runArgv, type TestOptions } from "./support.ts";

const threeVoters: Configuration = {
  voters: [nodeId(1), nodeId(2), nodeId(3)],
  outgoing: [],
  learners: [],
};

export type Body =
  | Operation
  | { readonly kind: "register" }
  /** A command given as raw bytes. */
  | { readonly kind: "raw"; readonly bytes: string }
  | "leader"
  | "level-2"
  | "level-3"
  | Configuration;

/**
 * Writes a log the same way that a node does. Each call to `write` produces one batch, which is
 * durable when the call returns.
 */
export class LogWriter {
  readonly disk: Disk;
  readonly node: number;
  commit = 0;
  last = 0;
  #term = 0;
  #sequence = 0;
  #session = 0;
  #journal: Journal;
  readonly #entries: Entry[] = [];
  readonly #members: Configuration;
  readonly #options: { cluster: number; segmentBytesMax: number; extensionBytes?: number };

  constructor(
    node = 1,
    options: {
      cluster?: number;
      segmentBytesMax?: number;
      extensionBytes?: number;
      disk?: Disk;
      members?: Configuration;
    } = {},
  ) {
    const { disk, members = threeVoters, ...rest } = options;
    this.#members = members;
    this.node = node;
    this.disk = disk ?? new SimDisk({ folder: "data", onSyncStarted: () => {} });
    this.#options = { cluster: 0x4d2, segmentBytesMax: 1 << 20, ...rest };
    this.#journal = this.#open();
  }

  /** Records a new term and a vote. */
  enterTerm(number: number, vote: number | null = null): this {
    this.#term = number;
    const votedFor = vote === null ? null : nodeId(vote);
    this.#journal.recordState({ term: term(number), votedFor });
    this.#flush();
    return this;
  }

  /**
   * Appends a batch of entries to the log. If `index` is given, the batch replaces the entries from
   * that index onward.
   */
  write(bodies: readonly Body[], index = this.last + 1): this {
    for (const [position, body] of bodies.entries()) {
      this.last = index + position;
      const entry = this.#entry(this.last, body);
      this.#entries.length = this.last - 1;
      this.#entries.push(entry);
      this.#journal.recordEntry(entry);
    }
    this.#flush();
    return this;
  }

  recordPeer(node: number, incarnation: number): this {
    this.#journal.recordPeer(nodeId(node), incarnation);
    this.#flush();
    return this;
  }

  /**
   * Marks the entries up to `index` as committed by writing a batch header with that commit index.
   */
  advanceCommit(index = this.last): this {
    this.commit = index;
    for (const effect of this.#journal.writeTrailer({ commitIndex: logIndex(index) }))
      this.#perform(effect);
    return this;
  }

  /** Takes a snapshot of the committed entries and deletes the segments that it replaces. */
  snapshot({ historyBytes = 0 } = {}): this {
    this.#journal.historyBytes = historyBytes;
    const index = logIndex(this.commit);
    const node = nodeId(this.node);
    const replay = new Replay(null, 2, "memory");
    for (const entry of this.#entries.slice(0, index)) replay.apply(entry);
    const { term: lastTerm, time } = replay;
    const last = { index, term: lastTerm };
    const header = { last, time, configuration: this.#members, cluster: this.#options.cluster };
    const { id, bytes } = encodeSnapshot(header, storeSections(replay.store));
    const file = snapshotName(node, id);
    const temporary = temporarySnapshotName(node, index, "made");
    this.disk.create(temporary, bytes);
    this.disk.sync(temporary);
    this.disk.rename(temporary, file);
    this.disk.syncFolder();
    this.#journal.recordSnapshot(id, { log: "kept", configuration: this.#members });
    this.#flush();
    for (let old = this.#journal.takeObsoleteSegment(index); old !== null;) {
      performDiskEffect(this.disk, { kind: "remove", file: old });
      old = this.#journal.takeObsoleteSegment(index);
    }
    return this;
  }

  /** Records a snapshot from the leader, which replaces the log. Its file is not written. */
  receiveSnapshot(index: number): this {
    const last = { index: logIndex(index), term: term(this.#term) };
    const id = { last, bytes: 100, checksum: 0 };
    this.#journal.recordSnapshot(id, { log: "discarded", configuration: this.#members });
    this.#flush();
    return this;
  }

  restart(): this {
    this.#journal = this.#open();
    return this;
  }

  /** Copies all files to a real folder. */
  copyTo(folder: string): void {
    for (const name of this.disk.list()) {
      writeFileSync(join(folder, name), this.disk.read(name, 0, this.disk.size(name)));
    }
  }

  #entry(index: number, body: Body): Entry {
    const id = { index: logIndex(index), term: term(this.#term), time: millis(1000 + index) };
    if (body === "leader") return { ...id, kind: "noop", body: null };
    if (body === "level-2") return { ...id, kind: "level", body: featureLevel(2) };
    if (body === "level-3") return { ...id, kind: "level", body: featureLevel(3) };
    if ("voters" in body) return { ...id, kind: "configuration", body };
    if (body.kind === "raw") return { ...id, kind: "command", body: fromBinaryString(body.bytes) };
    if (body.kind === "register") {
      this.#session = index;
      this.#sequence = 0;
      return { ...id, kind: "command", body: encodeCommand({ kind: "register", nonce: 7 }) };
    }
    this.#sequence += 1;
    const command = {
      kind: "request",
      session: this.#session,
      sequence: this.#sequence,
      acknowledged: 1,
      operation: body,
    } as const;
    return { ...id, kind: "command", body: encodeCommand(command) };
  }

  #flush(): void {
    for (const effect of this.#journal.flush({ commitIndex: logIndex(this.commit) })) {
      this.#perform(effect);
    }
  }

  #perform(effect: DiskEffect): void {
    if (effect.kind !== "sync") {
      performDiskEffect(this.disk, effect);
      return;
    }
    this.disk.sync(effect.file);
    this.#journal.onSynced(effect.operationId);
  }

  #open(): Journal {
    const { cluster, segmentBytesMax, extensionBytes } = this.#options;
    const { journal } = openJournal({
      restore: restoreStore,
      disk: this.disk,
      node: nodeId(this.node),
      cluster,
      create: { incarnation: 0xa0 + this.node, configuration: this.#members },
      segmentBytesMax,
      extensionBytes,
    });
    return journal;
  }
}

export const register: Body = { kind: "register" };

export const put = (key: string, value: string | Uint8Array): Body =>
  putOperation(key, typeof value === "string" ? encodeUtf8(value) : value);

export const cas = (key: string, expected: string, value: string): Body => ({
  kind: "cas",
  key,
  expected: encodeUtf8(expected),
  value: encodeUtf8(value),
});

export const remove = (key: string): Body => ({ kind: "delete", key });

/**
 * Returns a log with six committed entries in two terms. The second leader has replaced one
 * uncommitted write from the first leader.
 */
export const sampleLog = (node = 1): LogWriter =>
  new LogWriter(node)
    .enterTerm(1, 1)
    .write(["leader", register])
    .write([put("color", "blue"), put("shape", "round")])
    .advanceCommit()
    .write([put("color", "lost")])
    .enterTerm(2, 2)
    .write(["leader", put("color", "green")], 5)
    .advanceCommit();

/** Returns `sampleLog` plus two entries that are not known to be committed. */
export const sampleLogWithTail = (node = 1): LogWriter =>
  sampleLog(node).write([cas("color", "red", "black"), remove("shape")]);

/** A temporary folder that is deleted after the test. */
export class Folder {
  readonly path = mkdtempSync(join(tmpdir(), "inspect-"));
  [Symbol.dispose](): void {
    rmSync(this.path, { recursive: true, force: true });
  }
  /** Creates a folder that contains the files of `logs`. */
  static of(...logs: readonly LogWriter[]): Folder {
    const folder = new Folder();
    for (const log of logs) log.copyTo(folder.path);
    return folder;
  }
  file(name: string): string {
    return join(this.path, name);
  }
}

/**
 * Runs `inspect`. In both the arguments and the output, `data` is a placeholder for the folder's
 * path.
 */
export async function inspect(
  folder: Folder,
  words: readonly string[],
  options: TestOptions = {},
): Promise<RunResult> {
  const argv = words.map((word) => word.replaceAll(/^data\b/g, folder.path));
  const result = await runArgv(rootCommand, ["inspect", ...argv], options);
  const withoutPath = (text: string): string => {
    const escaped = JSON.stringify(folder.path).slice(1, -1);
    const short = text.replaceAll(escaped, "data").replaceAll(folder.path, "data");
    if (process.platform !== "win32") return short;
    // Windows paths contain backslashes, so suggested commands also put them in quotes.
    return short.replaceAll(/\bdata\\+/g, "data/").replaceAll(/'(data(?:\/[\w.-]+)?)'/g, "$1");
  };
  return {
    exit: result.exit,
    stdout: withoutPath(result.stdout),
    stderr: withoutPath(result.stderr),
  };
}

export const lines = (text: string): string[] => text.split("\n").slice(0, -1);

/** Runs `inspect --json` and parses each line of the output. */
export async function jsonOf(folder: Folder, ...words: string[]) {
  const { stdout, stderr, exit } = await inspect(folder, [...words, "--json"]);
  if (exit !== 0) throw new Error(`exit ${exit}: ${stderr}`);
  return lines(stdout).map((line) => JSON.parse(line));
}

/** Log options that start a new segment about every ten puts. */
export const smallSegments = { segmentBytesMax: 4096 };
/** Returns a log with 40 puts to four keys, spread over several segments. */
export const segmentedLog = (): LogWriter => {
  const log = new LogWriter(1, smallSegments).enterTerm(1, 1).write(["leader", register]);
  for (let n = 0; n < 40; n++) {
    log.write([put(`key${n % 4}`, "v".repeat(400) + n)]).advanceCommit();
  }
  return log;
};
