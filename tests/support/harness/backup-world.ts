/**
 * A test fixture for `Backup`: a simulated node that a test can replace with a fresh one, and an
 * in-memory backup target.
 */
import { Backup } from "../../../src/backup/backup.ts";
import { loadBackup } from "../../../src/backup/load.ts";
import type { RestorePoint } from "../../../src/backup/restore-point.ts";
import { BackupSource } from "../../../src/backup/source.ts";
import { RefusedError } from "../../../src/backup/storage.ts";
import { BackupTarget } from "../../../src/backup/target.ts";
import { type BackupEvent, formatEvent } from "../../../src/backup/writing/events.ts";
import { assert } from "../../../src/base/assert.ts";
import { concat, decodeUtf8, encodeUtf8 } from "../../../src/base/bytes.ts";
import { exitCodes, OperatorError } from "../../../src/base/error.ts";
import { addMs, type Revision } from "../../../src/base/ids.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { noIdentity, restoringCaller } from "../../../src/operations/identity.ts";
import { simulatedEtcd } from "../../unit/gateway/simulated-etcd.ts";
import { memoryListing } from "./memory-listing.ts";
import { eventually } from "./real-cluster.ts";

const cleanups: (() => unknown)[] = [];

export async function closeWorlds(): Promise<void> {
  for (const cleanup of cleanups.splice(0).reverse()) await cleanup();
}

export const until = (what: string, isDone: () => boolean) =>
  eventually(what, () => isDone() || null, 20_000);
export const atRevision = (revision: Revision): RestorePoint => ({ kind: "revision", revision });

const systemError = (code: string): Error => Object.assign(new Error(code), { code });
export const clusterError = (code: string): Error =>
  new OperatorError({
    code,
    message: code,
    reason: "",
    suggestions: [],
    exitCode: exitCodes.notApplied,
  });

export async function createWorld(files = new Map<string, Uint8Array>()) {
  // Each world uses a different seed, so that its store has a unique ID.
  const { cluster, client, store } = await simulatedEtcd(1, undefined, cleanups.length + 1);
  cleanups.push(() => cluster.close());
  /** The client and store that are currently reachable at the node's address. */
  const address = { client, store };
  const faults = {
    ...{ isDown: false, isRefused: false, hasFolder: true, canRemove: true },
    room: Number.POSITIVE_INFINITY,
    ...{ hasNoLeader: false, hasNoId: false, unnamedUntil: 0 as Revision },
    beforeRead: (_name: string): unknown => null,
    beforeRequest: (_kind: string): unknown => null,
  };
  const available = (): typeof files => {
    if (faults.isDown) throw new Error("down");
    if (faults.isRefused) throw new RefusedError("AccessDenied");
    if (!faults.hasFolder) throw systemError("ENOENT");
    return files;
  };
  const target = new BackupTarget("memory", {
    async prepare() {
      faults.hasFolder = true;
    },
    ...memoryListing(available),
    async *read({ name }) {
      await faults.beforeRead(name);
      if (!files.has(name)) throw systemError("ENOENT");
      yield files.get(name)!;
    },
    async write(name, blocks) {
      const bytes = concat(await Array.fromAsync(blocks));
      const used = [...available().values()].reduce((sum, { length }) => sum + length, 0);
      if (used + bytes.length > faults.room) throw systemError("ENOSPC");
      files.set(name, bytes);
    },
    async remove(name) {
      if (!faults.canRemove) throw systemError("EPERM");
      available().delete(name);
    },
  });
  const [events, reports]: [BackupEvent["kind"][], string[]] = [[], []];
  const put = async (key: string, value: string): Promise<Revision> => {
    await store.request(putOperation(key, encodeUtf8(value)));
    return store.revision;
  };
  /** Writes a key as part of a restore, which is allowed while the store's restore mark is set. */
  const restorePut = async (key: string, value: string): Promise<Revision> => {
    const operation = putOperation(key, encodeUtf8(value));
    const request = {
      operation,
      consistency: "linearizable",
      retryOf: null,
      onBehalfOf: restoringCaller,
    } as const;
    const result = await client.request({ ...request, deadline: addMs(client.now, 5000) });
    assert(result.kind === "committed" && result.reply.kind === "written", "the key is written");
    return result.reply.revision;
  };
  function create(
    { keepMs = null as number | null, ...limits } = {} as Record<string, number>,
    to = target,
  ) {
    const stopping = new AbortController();
    const source = new BackupSource({
      async read(operation) {
        await faults.beforeRequest(operation.kind);
        if (faults.hasNoLeader) throw clusterError("no-leader");
        const reply = await address.store.request(operation);
        const { unnamedUntil } = faults;
        const isUpgraded = reply.kind === "identity" && unnamedUntil > 0;
        return isUpgraded ? { ...reply, identity: { ...reply.identity, unnamedUntil } } : reply;
      },
      nodes: new Proxy(client, {
        get(_, name) {
          const member = Reflect.get(address.client, name);
          return typeof member === "function" ? member.bind(address.client) : member;
        },
      }),
      throwIfAborted: () => stopping.signal.throwIfAborted(),
    });
    // Write files as the releases did whose stores had no ID.
    const identity = source.identity.bind(source);
    source.identity = async () => (faults.hasNoId ? noIdentity : identity());
    const backup = new Backup({
      source,
      target: to,
      keepMs,
      report(event) {
        events.push(event.kind);
        reports.push(formatEvent(event));
      },
      limits: { pollMs: 2, storeMs: 0, retryMs: 2, checkMs: 5, checkMsMax: 5, ...limits },
    });
    return { backup, stopping, source };
  }
  function follow(options: Record<string, number> = {}, to = target) {
    const { backup, stopping } = create(options, to);
    const ended = backup.follow().catch((error) => error);
    const stop = (): Promise<unknown> => {
      stopping.abort();
      return ended;
    };
    cleanups.push(stop);
    const stored = (revision: Revision) =>
      until("the revision is stored", () => backup.status().revision >= revision);
    const save = async (key: string, value: string) => {
      const revision = await put(key, value);
      await stored(revision);
      return revision;
    };
    return { backup, ended, stop, stored, save };
  }
  async function load(moment: RestorePoint = { kind: "latest" }, from = target): Promise<string> {
    const { warning, ...loaded } = await loadBackup(from, { moment, prefix: "" });
    using copy = loaded.copy;
    const keys = [...copy.pages()].flat().map(({ key, value }) => `${key}=${decodeUtf8(value!)}`);
    const trust = loaded.plainFile === null ? "" : " (unencrypted)";
    return `${keys.join(" ")}${warning === null ? "" : " (warning)"}${trust}`;
  }
  const names = (kind: string): string[] =>
    [...files.keys()].filter((name) => name.endsWith(kind)).sort();
  return {
    store,
    address,
    files,
    faults,
    target,
    events,
    reports,
    put,
    restorePut,
    create,
    follow,
    load,
    names,
  };
}

export type World = Awaited<ReturnType<typeof createWorld>>;
