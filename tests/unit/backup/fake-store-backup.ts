/** A `StoreBackup` with a fake cluster and a fake target. */
import { spyOn } from "bun:test";
import { Catalog } from "../../../src/backup/catalog.ts";
import * as ownership from "../../../src/backup/writing/ownership.ts";
import { backupLimits, StoreBackup } from "../../../src/backup/writing/store-backup.ts";

/** Opens a backup of a store at revision 1. Each later revision has 10 bytes of changes. */
export async function open(limits = {}, id = 7) {
  const state = { revision: 1, now: 0, compacted: 0, files: [], events: [] };
  const source = {
    identity: async () => ({ id, restoreMark: null }),
    currentRevision: async () => state.revision,
    clusterId: async () => 3,
    leadMs: async () => 0,
    changes: async ({ from }, keep) =>
      from === state.compacted ? null : { to: from, pages: [keep(new Uint8Array(10))] },
  };
  const target = {
    encryption: { encrypted: false, recipientCount: 0 },
    prepare() {},
    pathOf: (name) => name,
    stores: async () => [],
    remove: () => Promise.reject(new Error("not allowed")),
    async write(name) {
      state.files.push(name.split(".")[0].replaceAll(/\b0+/g, ""));
      return { name, bytes: 1 };
    },
  };
  const found = { owner: { id, parent: null, isUpgraded: false }, catalog: new Catalog([]) };
  using _found = spyOn(ownership, "findOwnFiles").mockResolvedValue(found);
  const context = {
    source,
    keepMs: null,
    report: (event) => state.events.push(event),
    limits: { ...backupLimits, ...limits },
    clock: { now: () => state.now },
    unixMs: () => 1000,
  };
  const backup = await StoreBackup.open(context, target);
  const fetchTo = (revision) => {
    state.revision = revision;
    return backup.fetch(target);
  };
  return { backup, state, target, context, fetchTo };
}
