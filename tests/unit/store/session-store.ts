/**
 * A test store with one client session, at the latest feature level by default. Each command is
 * encoded and then applied as the next log entry.
 */
import { must } from "../../../src/base/assert.ts";
import { logIndex, millis } from "../../../src/base/ids.ts";
import { latestLevel } from "../../../src/machine/feature-level.ts";
import {
  type Operation,
  putOperation,
  type Reply,
  type StoreCommand,
} from "../../../src/operations/command.ts";
import { encodeCommand } from "../../../src/operations/encoding.ts";
import { prefixGrants } from "../../../src/operations/rights.ts";
import { storeDefinition } from "../../../src/store/machine.ts";
import type { Store } from "../../../src/store/store.ts";

export const put = (key: string, bytes: number, options?: Parameters<typeof putOperation>[2]) =>
  putOperation(key, new Uint8Array(bytes), options);

export class SessionStore {
  machine = storeDefinition().create();
  #index = 0;
  #sequence = 0;

  constructor(level = latestLevel) {
    this.machine.setLevel(level);
    this.apply({ kind: "register", nonce: 1 });
  }

  get store(): Store {
    return this.machine.store;
  }

  apply(command: StoreCommand): Reply {
    this.#index += 1;
    const position = { index: logIndex(this.#index), time: millis(this.#index) };
    return must(this.machine.apply(encodeCommand(command), position, null), "a known command");
  }

  write(operation: Operation): Reply {
    const sequence = ++this.#sequence;
    return this.apply({ kind: "request", session: 1, sequence, acknowledged: sequence, operation });
  }

  /** Replaces the store with one that is loaded from its snapshot. */
  restart(): void {
    const { level } = this.store;
    const [reader, loader] = [this.machine.snapshot(1000), storeDefinition().restore(level)];
    for (let block = reader.next(); block !== null; block = reader.next())
      if (block.bytes.length > 0) loader.add(block);
    this.machine = must(loader.finish(), "the snapshot is valid");
    this.machine.setLevel(level);
  }
}

let keyCount = 0;

/** Creates a named key with a quota, and returns a function that writes using that key. */
export function createKey(bench: SessionStore, name: string, write: string[], quotaBytes: number) {
  const id = (++keyCount).toString(16).padStart(32, "0");
  const key = { id, secret: 1, createdAt: 0, expiresAt: null };
  const grants = prefixGrants({ read: ["config/"], write });
  bench.write({ kind: "access", change: { kind: "create-key", name, grants, key, quotaBytes } });
  while (bench.store.slices.hasWork) bench.store.slices.advance();
  const { serial } = bench.store.access.byName.get(name)!;
  const author = { serial, name, child: null, isOnBehalf: false };
  const { session } = bench.apply({ kind: "register", nonce: 1, author }) as { session: number };
  let sequence = 0;
  return (operation: Operation) =>
    bench.apply({
      kind: "request",
      session,
      sequence: ++sequence,
      acknowledged: 1,
      operation,
      author,
    });
}
