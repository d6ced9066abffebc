/** A simulated node that can be backed up to a target in memory, and restored from one. */
import { expect } from "bun:test";
import { Backup } from "../../../src/backup/backup.ts";
import { Destination } from "../../../src/backup/destination.ts";
import { type RestoreOptions, restoreBackup } from "../../../src/backup/restore/restore.ts";
import { AccessReader } from "../../../src/backup/saved-access.ts";
import { BackupTarget } from "../../../src/backup/target.ts";
import { concat, decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import { machineOf } from "../../../src/connection/client.ts";
import { Connection } from "../../../src/connection/connection.ts";
import { type Operation, putOperation } from "../../../src/operations/command.ts";
import type { UserChange } from "../../../src/operations/user-commands.ts";
import { storeOf } from "../../../src/simulator/server.ts";
import { keysOfLease } from "../../../src/store/leases/leases.ts";
import { simulatedEtcd } from "../../unit/gateway/simulated-etcd.ts";

export function memoryTarget(location = "memory") {
  const files = new Map<string, Uint8Array>();
  const reads = { pending: 0, most: 0 };
  const target = new BackupTarget(location, {
    prepare: async () => undefined,
    list: async () => [...files].map(([name, { length }]) => ({ name, bytes: length })),
    async *read({ name }) {
      reads.most = Math.max(reads.most, ++reads.pending);
      await Promise.resolve();
      reads.pending -= 1;
      yield files.get(name)!;
    },
    write: async (name, blocks) => void files.set(name, concat([...blocks])),
    remove: async (name) => void files.delete(name),
  });
  return { target, files, reads };
}

let seed = 0;

export async function createSite(level?: number) {
  const { cluster, servers, boat, client, target } = await simulatedEtcd(1, level, ++seed);
  const wait = <T>(work: Promise<T>): Promise<T> => machineOf(target).wait(work);
  const options = {
    connection: new Connection(client),
    nodes: client,
    unixMs: () => cluster.timeOfDay,
  };
  const destination = new Destination("the test", options);
  const send = (operation: Operation) => wait(destination.send(operation));
  const store = () => storeOf(servers[0]!.replica!);
  await send({ kind: "noop" });
  const restore = (from: BackupTarget, more: Partial<RestoreOptions> = {}) =>
    wait(restoreBackup({ ...options, target: from, batchKeysMax: 4, ...more }));
  return {
    ...{ cluster, boat, wait, send, store, destination, restore, options, server: servers[0]! },
    [Symbol.asyncDispose]: () => cluster.close(),
    put: (
      key: string,
      value: string,
      expiry: Parameters<typeof putOperation>[2]["expiry"] = null,
    ) => send(putOperation(key, encodeUtf8(value), { expiry })),
    users: async (...changes: UserChange[]) => {
      for (const change of changes)
        await send({ kind: "access", change: { kind: "users", change } });
    },
    access: () => wait(new AccessReader((operation) => destination.send(operation)).read()),
    backUp: (to: BackupTarget) =>
      wait(
        new Backup({
          source: destination.source,
          target: to,
          keepMs: null,
          report: () => undefined,
          clock: client.clock,
        }).catchUp(),
      ),
    /** Starts a restore and interrupts it as soon as `isDue` returns true. */
    async interrupt(from: BackupTarget, isDue: () => boolean, more: Partial<RestoreOptions> = {}) {
      const throwIfAborted = () => {
        if (isDue()) throw new Error("interrupted");
      };
      await expect(
        await restore(from, { ...more, throwIfAborted }).catch(({ message }) => message),
      ).toBe("interrupted");
    },
    /** Lists each key with its value, its TTL and the first key of its lease. */
    content: () =>
      [...store().keys]
        .map(([key, { value, lease: id }]) => {
          const { leases } = store();
          const lease = leases.byId.get(id) ?? leases.ttls.get(id);
          return `${key}=${decodeUtf8(value)}${lease ? ` ${lease.ttlMs} ${[...keysOfLease(leases, id)].sort()[0]}` : ""}`;
        })
        .sort(),
  };
}
