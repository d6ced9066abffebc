/** Applies commands to a release's store, and keeps them with their results as a recorded log. */
import { fromBinaryString } from "../../../src/base/bytes.ts";
import { type Random, seededRandom } from "../../../src/base/random.ts";
import { putOperation, type Reply, type StoreLimits } from "../../../src/operations/command.ts";
import { prefixGrants } from "../../../src/operations/rights.ts";
import type { Store } from "../../../src/store/store.ts";
import { type LogEvent, LogPlayer, type RecordedLog, type StoreCode } from "./recorded-logs.ts";

export type ReleasedCode = StoreCode & { readonly encodeCommand: (command: object) => Uint8Array };
export type Write = (operation: object) => Reply | null;

export const txn = (success: object[], fields: object = {}): object => ({
  kind: "txn",
  compare: { kind: "and", operands: [] },
  success,
  failure: [],
  ...fields,
});

export const put = (key: string, value = "", expiry: object | null = null): object =>
  putOperation(key, fromBinaryString(value), { expiry });

export const remove = (key: string): object => ({ kind: "delete", key });

export const range = (prefix: string): object => ({ prefix, from: "", to: "" });

export class LogRecorder {
  readonly log: RecordedLog;
  readonly random: Random;
  /** The most by which the time advances from one command to the next. */
  stepMsMax = 20;
  readonly #code: ReleasedCode;
  readonly #player: LogPlayer;

  constructor(
    code: ReleasedCode,
    { name, seed, limits }: { name: string; seed: number; limits: Partial<StoreLimits> },
  ) {
    this.log = { name, limits, events: [], results: [] };
    this.random = seededRandom(seed);
    this.#code = code;
    this.#player = new LogPlayer(code, limits);
  }

  get store(): Store {
    return this.#player.machine.store;
  }

  get usedBytes(): number {
    return this.#code.usedBytes(this.store);
  }

  get unixMs(): number {
    return 1.8e12 + this.#player.position.time;
  }

  pick<const Item>(...items: Item[]): Item {
    return items[this.random.below(items.length)]!;
  }

  onceIn(count: number): boolean {
    return this.random.below(count) === 0;
  }

  /** Returns the fields if the store has reached the level that introduced them. */
  fromLevel(level: number, fields: object): object {
    return this.store.level >= level ? fields : {};
  }

  keysBelow(prefix: string): string[] {
    const keys = this.store.keys.keysFrom(prefix).take(30).toArray();
    return keys.filter((key) => key.startsWith(prefix));
  }

  existingKey(prefix: string): string {
    const keys = this.keysBelow(prefix);
    return keys.length === 0 ? `${prefix}absent` : this.pick(...keys);
  }

  add(event: LogEvent): void {
    this.log.events.push(event);
    this.log.results.push(this.#player.play(event));
  }

  apply(command: object, elapsedMs = this.random.below(this.stepMsMax + 1)): Reply | null {
    this.add(["command", elapsedMs, this.#code.encodeCommand(command).slice()]);
    return this.#player.reply;
  }

  /** Runs `run` on a copy of the store, and leaves its entries out of the log. */
  tryOut<Result>(run: () => Result): Result {
    const player = this.#player;
    const { machine } = player;
    const position = { ...player.position };
    const { length } = this.log.events;
    player.play(["restart"]);
    const result = run();
    player.machine = machine;
    Object.assign(player.position, position);
    this.log.events.length = length;
    this.log.results.length = length;
    return result;
  }

  setQuota(memoryBytes: number, fields: object = {}): void {
    const quota = { memoryBytes, diskBytes: memoryBytes, historyBytes: 50_000, ...fields };
    this.apply({ kind: "quota", quota });
  }

  setClock(shiftMs = 0): void {
    this.apply({ kind: "time", unixMs: this.unixMs + shiftMs, doubtMs: this.pick(0, 0, 300) });
  }

  /** Expires what the leader would expire after `elapsedMs`. */
  expire(elapsedMs = 0): void {
    const leases = this.#player.machine.expiry.takeExpired(this.#player.position.time + elapsedMs);
    this.apply({ kind: "expire", leases }, elapsedMs);
  }

  /** Returns a function that writes in a session, and registers again if the session is lost. */
  connect(fields: object = {}): Write {
    let session: number | undefined;
    let sequence = 0;
    return (operation) => {
      session ??= this.apply({ kind: "register", nonce: 1, ...fields })?.session;
      sequence += 1;
      const request = { kind: "request", session: session ?? 1, sequence, acknowledged: sequence };
      const reply = this.apply({ ...request, operation, ...fields });
      if (reply?.kind === "session-unknown" || session === undefined)
        [session, sequence] = [undefined, 0];
      return reply;
    };
  }

  /** Creates the named key "app", and connects with it. Level 1 has only the given `write`. */
  connectWithNamedKey(write: Write, prefixes: string[], quotaBytes: number): Write {
    if (this.store.level < 2) return write;
    const [name, grants] = ["app", prefixGrants({ read: [], write: prefixes })];
    const key = { id: "1".repeat(32), secret: 1, createdAt: 0, expiresAt: null };
    const quota = this.fromLevel(3, { quotaBytes });
    write({ kind: "access", change: { kind: "create-key", name, grants, key, ...quota } });
    const { serial } = this.store.access.byName.get(name)!;
    return this.connect({ author: { serial, name, child: null, isOnBehalf: false } });
  }

  bytesBelow(prefix: string): number {
    let bytes = 0;
    for (const [key, { value }] of this.store.keys)
      if (key.startsWith(prefix)) bytes += this.store.keys.itemBytes(key.length, value.length);
    return bytes;
  }

  /** Sets the named key's quota to what it uses now, plus `freeBytes`. */
  setKeyQuota(write: Write, prefix: string, freeBytes: number): void {
    const quotaBytes = this.bytesBelow(prefix) + freeBytes;
    write({ kind: "access", change: { kind: "set-key-quota", name: "app", quotaBytes } });
  }
}

/** Prepares the store, and returns a function that adds a few random entries to the log. */
export type Workload = (recorder: LogRecorder) => () => void;
