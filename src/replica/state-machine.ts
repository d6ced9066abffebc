/** Applies each committed entry to the store once, in log order, and returns its reply (§5.3). */

import { assert, unreachable } from "../base/assert.ts";
import type { FeatureLevel, LogIndex, Millis } from "../base/ids.ts";
import { indexAfter, noIndex } from "../base/ids.ts";
import { decodeCommand, viewPlainPut } from "../protocol/command.ts";
import type { Entry } from "../raft/types.ts";
import type { RecoveredJournal } from "../storage/open-journal.ts";
import type { ReadOperation, Reply, StoreCommand } from "../store/command.ts";
import { bucketHash } from "../store/hash-index.ts";
import type { Leases } from "../store/leases.ts";
import { levelOfCommand } from "../store/levels.ts";
import {
  applyCommand,
  applyPlainPut,
  createStore,
  type EntryPosition,
  readStore,
  type Store,
  type StoreLimits,
  setLevel,
} from "../store/store.ts";
import type { DivergenceCheck } from "./divergence-check.ts";

export class StateMachine {
  readonly #divergenceCheck: DivergenceCheck;
  #currentStore: Store;
  #lastApplied: LogIndex;
  readonly #limitsAt: (level: FeatureLevel) => StoreLimits;

  /** Starts with the store of a snapshot, or with an empty store before the first entry. */
  constructor(
    from: { readonly store: Store; readonly applied: LogIndex } | null,
    limitsAt: (level: FeatureLevel) => StoreLimits,
    divergenceCheck: DivergenceCheck,
  ) {
    this.#limitsAt = limitsAt;
    this.#currentStore = this.#withLimits(from?.store ?? createStore());
    this.#lastApplied = from?.applied ?? noIndex;
    this.#divergenceCheck = divergenceCheck;
  }

  get store(): Store {
    return this.#currentStore;
  }

  get applied(): LogIndex {
    return this.#lastApplied;
  }

  /** Replaces the store by that of an installed snapshot. */
  restore(store: Store, applied: LogIndex): void {
    assert(applied > this.#lastApplied, "an installed snapshot is newer than the store");
    this.#currentStore = this.#withLimits(store);
    this.#lastApplied = applied;
  }

  /** Sets this server's limits: a new store, or one from a snapshot, has the default limits. */
  #withLimits(store: Store): Store {
    setLevel(store, store.level, this.#limitsAt(store.level));
    return store;
  }

  get level(): FeatureLevel {
    return this.store.level;
  }

  get keyCount(): number {
    return this.store.keys.size;
  }

  /** Callers must not change the leases. */
  get leases(): Leases {
    return this.store.leases;
  }

  /** Cluster time of the last applied command. */
  get time(): Millis {
    return this.store.time;
  }

  get sessionCount(): number {
    return this.store.sessions.byId.size;
  }

  /**
   * `decoded` is the entry's command if the caller has already decoded it; otherwise null. Returns null if the entry is
   * not a command. Returns "unknown-command", and applies nothing, if the level of the store does not have the command.
   */
  apply(entry: Entry, decoded: StoreCommand | null): Reply | "unknown-command" | null {
    assert(entry.index === indexAfter(this.#lastApplied), "each entry is applied once, in order");
    const reply = this.#applyEntry(entry, decoded);
    if (reply === "unknown-command") return reply;
    this.#lastApplied = entry.index;
    this.#checkDivergence();
    return reply;
  }

  #applyEntry(entry: Entry, decoded: StoreCommand | null): Reply | "unknown-command" | null {
    switch (entry.kind) {
      case "command":
        return this.#applyCommand(entry, entry.body, decoded);
      case "level":
        setLevel(this.store, entry.body, this.#limitsAt(entry.body));
        return null;
      case "noop":
      case "configuration":
        return null;
      default:
        return unreachable(entry);
    }
  }

  /** Loads the keys that the next entries write into the processor's cache. This has no effect on the store. */
  prefetch(entries: readonly Entry[]): void {
    const hashes: number[] = [];
    for (const entry of entries) {
      const put = entry.kind === "command" ? viewPlainPut(entry.body) : null;
      if (put !== null)
        hashes.push(bucketHash({ bytes: put.bytes, from: put.keyFrom, to: put.keyTo }));
    }
    this.store.keys.prefetchKeys(hashes);
  }

  #applyCommand(
    position: EntryPosition,
    body: Uint8Array,
    decoded: StoreCommand | null,
  ): Reply | "unknown-command" {
    const put = decoded === null ? viewPlainPut(body) : null;
    if (put !== null) return applyPlainPut(this.store, position.time, put);
    const command = decoded ?? decodeCommand(body);
    if (command === null || levelOfCommand(command) > this.level) return "unknown-command";
    return applyCommand(this.store, position, command);
  }

  /** If the leader has sent the hash of its store at this index, compares it with ours. */
  #checkDivergence(): void {
    if (this.#divergenceCheck.awaitedIndex === this.#lastApplied)
      this.#divergenceCheck.onApplied(this.store.keys.contentHash);
  }

  /** `now` is cluster time. */
  read(operation: ReadOperation, now: Millis): Reply {
    return readStore(this.store, operation, now);
  }
}

/** The initial store: that of the snapshot, or null if the log starts at the first entry. */
export function recoveredState({ snapshot, base }: RecoveredJournal) {
  assert(snapshot !== null || base.index === 0, "a compacted log has a snapshot");
  return snapshot === null
    ? null
    : { store: snapshot.store, applied: snapshot.metadata.last.index };
}
