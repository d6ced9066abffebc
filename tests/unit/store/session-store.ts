/**
 * A test store with one client session, at the latest feature level by default. Each command is
 * encoded and then applied as the next log entry.
 */
import { must } from "../../../src/base/assert.ts";
import { logIndex, millis } from "../../../src/base/ids.ts";
import { latestLevel } from "../../../src/machine/feature-level.ts";
import { storeDefinition } from "../../../src/store/machine.ts";
import {
  type Operation,
  putOperation,
  type Reply,
  type StoreCommand,
} from "../../../src/store/operations/command.ts";
import { encodeCommand } from "../../../src/store/operations/encoding.ts";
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
