/**
 * Reads, writes and plays the logs in fixtures/random-logs. A log holds encoded commands and the
 * results that a release computed for them, so replaying it needs neither the release nor the
 * generator. Each file is one MessagePack value, compressed with Brotli.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { brotliCompressSync, brotliDecompressSync, constants, crc32 } from "node:zlib";
import { pack, unpack } from "msgpackr";
import type { FeatureLevel } from "../../../src/base/ids.ts";
import type { Reply, StoreLimits } from "../../../src/operations/command.ts";
import type { StoreMachine, storeDefinition } from "../../../src/store/machine.ts";
import type { Store } from "../../../src/store/store.ts";
import { snapshotBlocks } from "../harness/snapshot-blocks.ts";

/** `name` is "format-1" or "level-N". */
export const pathOfLogs = (name: string): string =>
  join(import.meta.dir, "../fixtures/random-logs", `${name}.msgpack.br`);

export const readLogs = <Logs>(name: string): Logs =>
  unpack(brotliDecompressSync(readFileSync(pathOfLogs(name))));

export const writeLogs = (name: string, logs: object): void =>
  writeFileSync(
    pathOfLogs(name),
    brotliCompressSync(pack(logs), { params: { [constants.BROTLI_PARAM_QUALITY]: 9 } }),
  );

/** An entry of a format 1 log, with its reply and sometimes with the snapshot after it. */
export type Format1Entry = readonly [
  time: number,
  command: Uint8Array,
  reply: Uint8Array,
  snapshot: { readonly file: Uint8Array; readonly id: object } | null,
];

export type LogEvent =
  | readonly [kind: "command", elapsedMs: number, bytes: Uint8Array]
  | readonly [kind: "level", level: number]
  /** A configuration with one member at this port. */
  | readonly [kind: "member", port: number]
  /** The store is replaced with one that is loaded from its snapshot. */
  | readonly [kind: "restart"];

export type RecordedLog = {
  readonly name: string;
  /** Limits that are lower than the level's, so that a short log reaches them. */
  readonly limits: Partial<StoreLimits>;
  readonly events: LogEvent[];
  /** What `LogPlayer.play` returned for each event. */
  readonly results: string[];
};

export type RecordedLevel = {
  readonly release: string;
  readonly limits: StoreLimits;
  readonly logs: readonly RecordedLog[];
};

/** The parts of a source tree that playing a log needs. */
export type StoreCode = {
  readonly storeDefinition: typeof storeDefinition;
  readonly limitsAt: (level: FeatureLevel) => StoreLimits;
  readonly replySchema: { encode(reply: Reply): Uint8Array };
  readonly usedBytes: (store: Store) => number;
};

/** Sixteen bits are enough, because a wrong rule changes many results. */
const digest = (data: Uint8Array | string): string => (crc32(data) & 0xffff).toString(16);

export class LogPlayer {
  machine: StoreMachine;
  /** The reply to the last command, or null if the store's level does not have that command. */
  reply: Reply | null = null;
  readonly position = { index: 0, time: 0 };
  readonly #code: StoreCode;
  readonly #limits: Partial<StoreLimits>;
  readonly #definition: ReturnType<typeof storeDefinition>;

  constructor(code: StoreCode, limits: Partial<StoreLimits>) {
    this.#code = code;
    this.#limits = limits;
    const limitsAt = (level: FeatureLevel) => ({ ...code.limitsAt(level), ...this.#limits });
    this.#definition = code.storeDefinition({ sliceKeys: 7, limitsAt });
    this.machine = this.#definition.create();
  }

  /** Applies an event, and describes its outcome and the store after it. */
  play(event: LogEvent): string {
    const outcome = this.#apply(event);
    const { pacing, store } = this.machine;
    while (pacing.hasWork) pacing.advance();
    pacing.reclaim();
    const { revision, compactRevision } = store.keys;
    const state = [this.machine.hash, revision, compactRevision, this.#code.usedBytes(store)];
    return `${outcome}, store ${digest(state.join())}`;
  }

  #apply(event: LogEvent): string {
    if (event[0] === "restart") return this.#restart();
    this.position.index += 1;
    if (event[0] === "level") {
      this.machine.setLevel(event[1]);
      return "level";
    }
    if (event[0] === "member") {
      const memberInfo = [{ id: 1, address: { host: "db", port: event[1] } }];
      this.machine.onConfiguration({ voters: [1], outgoing: [], learners: [], memberInfo });
      return "member";
    }
    this.position.time += event[1];
    const reply = this.machine.apply(new Uint8Array(event[2]), { ...this.position }, null);
    this.reply = reply;
    return reply === null
      ? "ignored"
      : `${reply.kind} ${digest(this.#code.replySchema.encode(reply))}`;
  }

  #restart(): string {
    const { level } = this.machine.store;
    const loader = this.#definition.restore(level);
    const sections = new Map<number, number>();
    for (const block of snapshotBlocks(this.machine)) {
      sections.set(block.kind, crc32(block.bytes, sections.get(block.kind)));
      if (loader.add(block) !== "added") throw new Error("the store cannot load its own snapshot");
    }
    this.machine = loader.finish();
    this.machine.setLevel(level);
    return `snapshot ${[...sections].map(([name, sum]) => `${name}:${digest(`${sum}`)}`).join(" ")}`;
  }
}
