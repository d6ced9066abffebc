/** `Backup` and `loadBackup` with a simulated node and a target in memory. */
import { afterEach, expect, setSystemTime, test } from "bun:test";
import { Backup, type BackupEvent } from "../../src/backup/backup.ts";
import { loadBackup, verifyBackup } from "../../src/backup/load.ts";
import type { Moment } from "../../src/backup/moment.ts";
import { BackupSource } from "../../src/backup/source.ts";
import { BackupTarget } from "../../src/backup/target.ts";
import { concat, decodeUtf8, encodeUtf8 } from "../../src/base/bytes.ts";
import type { Revision } from "../../src/base/ids.ts";
import { putOperation } from "../../src/store/operations/command.ts";
import { eventually } from "../harness/real-cluster.ts";
import { simulatedEtcd } from "../unit/gateway/simulated-etcd.ts";

const cleanups: (() => unknown)[] = [];
afterEach(async () => {
  for (const cleanup of cleanups.splice(0).reverse()) await cleanup();
  setSystemTime();
});

const until = (what: string, isDone: () => boolean) =>
  eventually(what, () => isDone() || null, 60_000);
const atRevision = (revision: Revision): Moment => ({ kind: "revision", revision });

async function createWorld(files = new Map<string, Uint8Array>()) {
  const { cluster, client, store } = await simulatedEtcd();
  cleanups.push(() => cluster.close());
  const faults = { isDown: false, beforeRead: (_name: string): unknown => null };
  const available = (): typeof files => {
    if (faults.isDown) throw new Error("down");
    return files;
  };
  const target = new BackupTarget("memory", {
    prepare: async () => undefined,
    list: async () => [...available()].map(([name, { length }]) => ({ name, bytes: length })),
    async *read({ name }) {
      await faults.beforeRead(name);
      if (!files.has(name)) throw Object.assign(new Error("missing"), { code: "ENOENT" });
      yield files.get(name)!;
    },
    write: async (name, blocks) => void available().set(name, concat([...blocks])),
    remove: async (name) => void available().delete(name),
  });
  const events: BackupEvent["kind"][] = [];
  const put = async (key: string, value: string): Promise<Revision> => {
    await store.request(putOperation(key, encodeUtf8(value)));
    return store.revision;
  };
  function follow({ keepMs = null as number | null, ...limits } = {} as Record<string, number>) {
    const stopping = new AbortController();
    const source = new BackupSource({
      read: (operation) => store.request(operation),
      nodes: client,
      throwIfAborted: () => stopping.signal.throwIfAborted(),
    });
    const backup = new Backup({
      source,
      target,
      keepMs,
      report: ({ kind }) => events.push(kind),
      limits: { pollMs: 2, storeMs: 0, retryMs: 2, checkMs: 5, ...limits },
    });
    const ended = backup.follow().catch((error) => error);
    const stop = (): Promise<unknown> => {
      stopping.abort();
      return ended;
    };
    cleanups.push(stop);
    const stored = (revision: Revision) =>
      until(
        "the revision is stored",
        () => backup.status().revision >= revision && backup.status().lastFullMs > 0,
      );
    return {
      backup,
      ended,
      stop,
      stored,
      save: async (key: string, value: string) => {
        const revision = await put(key, value);
        await stored(revision);
        return revision;
      },
    };
  }
  async function load(moment: Moment = { kind: "latest" }): Promise<string> {
    const { warning, ...loaded } = await loadBackup(target, { moment, prefix: "" });
    using copy = loaded.copy;
    const keys = [...copy.pages()].flat().map(({ key, value }) => `${key}=${decodeUtf8(value!)}`);
    return `${keys.join(" ")}${warning === null ? "" : " (warning)"}`;
  }
  const names = (kind: string): string[] =>
    [...files.keys()].filter((name) => name.endsWith(kind)).sort();
  return { store, files, faults, target, events, put, follow, load, names };
}

test("a backup continues after its restart and after an outage of the target, without a new full copy", async () => {
  const { follow, put, load, faults, events, names } = await createWorld();
  const first = follow();
  expect(first.backup.status().lagMs).toBe(Number.POSITIVE_INFINITY);
  await first.stored(await put("a", "1"));
  await first.save("a", "2");
  await first.stop();
  const whileStopped = await put("b", "1");
  const second = follow();
  await second.stored(whileStopped);
  faults.isDown = true;
  const whileDown = await put("a", "3");
  await until(
    "the lag shows the outage",
    () => second.backup.status().lagMs > 100 && events.includes("failed"),
  );
  faults.isDown = false;
  await second.save("c", "1");
  expect([
    await load(atRevision(whileStopped)),
    await load(atRevision(whileDown)),
    await load(),
  ]).toEqual(["a=2 b=1", "a=3 b=1", "a=3 b=1 c=1"]);
  expect(names("full")).toHaveLength(1);
});

test("a backup that has fallen behind takes a new full copy, and the gap is no damage", async () => {
  const { follow, put, load, store, names, target, events } = await createWorld();
  const first = follow();
  await first.stored(await put("a", "1"));
  const before = await first.save("a", "2");
  await first.stop();
  const lost = await put("a", "3");
  await store.request({ kind: "compact", revision: await put("a", "4") });
  const second = follow();
  await until("there is a new full copy", () => names("full").length === 2);
  await second.save("b", "1");
  expect([await load(atRevision(before)), await load()]).toEqual(["a=2", "a=4 b=1"]);
  await expect(load(atRevision(lost))).rejects.toThrow("does not have the keys of revision");
  expect((await verifyBackup(target, {})).problems).toEqual([]);
  expect(events).toContain("gap");
});

test("a missing file of changes is reported by a restore and by the verification", async () => {
  const { follow, put, load, files, names, target } = await createWorld();
  const running = follow();
  await running.stored(await put("a", "0"));
  for (const value of "1234") await running.save("a", value);
  await running.stop();
  files.delete(names("changes").at(-2)!);
  await expect(load()).rejects.toThrow("a file is missing");
  expect((await verifyBackup(target, {})).problems).toHaveLength(1);
});

test("small files are merged, also while a restore reads them", async () => {
  const { follow, put, load, names, faults } = await createWorld();
  const running = follow({ partsMax: 3 });
  await running.stored(await put("a", "0"));
  while (names("changes").length < 1) await running.save("a", "0");
  const wanted = await running.save("a", "1");
  const [part] = names("changes");
  faults.beforeRead = async (name) => {
    while (name === part && names("changes").includes(part)) await running.save("a", "2");
  };
  expect(await load(atRevision(wanted))).toBe("a=1");
});

test("a time gives the last revision before it, and --keep removes only what is older", async () => {
  const { follow, put, load, names } = await createWorld();
  const hour = (count: number): number => Date.UTC(2030, 0, 1) + count * 3_600_000;
  const at = (timeMs: number) => load({ kind: "time", timeMs });
  for (const count of [0, 2, 4, 6]) {
    setSystemTime(hour(count));
    const running = follow({ keepMs: 3 * 3_600_000, fullMs: 3_600_000 });
    await running.save("a", `${count}`);
    await until(
      "there is a new full copy",
      () => running.backup.status().lastFullMs === hour(count),
    );
    setSystemTime(hour(count) + 1000);
    await running.save("a", `${count}+`);
    await running.stop();
  }
  await put("a", "later");
  expect(names("full")).toHaveLength(3);
  expect([
    await at(hour(4) + 999),
    await at(hour(4) + 1000),
    await at(hour(3)),
    await at(hour(6) + 1000),
  ]).toEqual(["a=4", "a=4+", "a=2+ (warning)", "a=6+"]);
  await expect(at(hour(1))).rejects.toThrow("does not have the keys of 2030-01-01T01:00");
  await expect(at(hour(9))).rejects.toThrow("it ends at 2030-01-01T06:00:01");
});

test("the backup of one store is not continued with another one that has the same cluster id", async () => {
  const old = await createWorld();
  const running = old.follow();
  await running.stored(await old.put("a", "1"));
  await running.save("a", "2");
  await running.stop();
  const count = old.files.size;
  const { follow, put } = await createWorld(old.files);
  expect((await follow().ended).message).toContain("the cluster is at revision 1");
  for (const value of "xyz") await put("a", value);
  expect((await follow().ended).message).toContain("the cluster has other keys at revision 3");
  expect(old.files.size).toBe(count);
});
