/**
 * The corruption grid with servers that repair their journals. Each case must meet these
 * requirements:
 *
 * - If every entry has an intact copy, all servers repair themselves and all values are read
 *   correctly.
 * - If an entry has no intact copy, the damaged servers refuse to start and report its index, and
 *   no wrong value is returned.
 * - If the only servers that may have an intact copy are down, the others wait for them and elect
 *   no leader.
 */
import { assert, must } from "../../src/base/assert.ts";
import { SimCluster } from "../../src/simulator/cluster.ts";
import type { SimServer } from "../../src/simulator/server.ts";
import { checkServed, damaged, type Size, type Written } from "./corruption-grid.ts";

export type RepairOutcome = "repaired" | "refused" | "waiting";

/** Only the first `present` servers are started. */
export type RepairSize = Size & { readonly present: number };

/**
 * Long enough for the repair requests, the repair's time limit and the final responses, plus a
 * margin.
 */
const repairMsMax = 12_000;
/**
 * How long to check that the servers keep waiting. A server that was going to give up would have
 * done so by then.
 */
const waitingMs = 6000;

export function playRepair(
  journals: readonly Written[],
  of: number,
  size: RepairSize,
): RepairOutcome {
  const { servers, present, entries } = size;
  const cluster = new SimCluster({
    seed: 1 + of,
    servers,
    settings: { damagedJournalPolicy: "repair" },
  });
  const all = [...cluster.servers.values()].slice(0, present);
  all.forEach((server, at) => {
    const { disk } = server;
    const journal = must(journals[at], "every server has a journal");
    disk.create(journal.file, damaged(journal, at, of));
    disk.sync(journal.file);
    disk.syncFolder();
    server.start();
  });
  if (lostEntries(of, size).length > 0) return checkUnrepairable(cluster, all, size);
  const runs = () => all.every(({ replica }) => replica !== null);
  assert(cluster.runUntil(runs, repairMsMax), "every server repairs itself");
  checkServed(cluster, entries);
  for (const { replica } of all) {
    const last = replica?.state.log.lastIndex ?? 0;
    assert(last >= entries, "every server holds all entries again");
  }
  return "repaired";
}

/** Checks a case in which some entry is damaged on every running server. */
function checkUnrepairable(
  cluster: SimCluster,
  all: readonly SimServer[],
  { servers, present }: RepairSize,
): "refused" | "waiting" {
  const refuses = () => all.every(({ failure }) => failure !== null);
  const outcome = cluster.runUntil(refuses, present < servers ? waitingMs : repairMsMax);
  assert(cluster.leaders().length === 0, "servers that repair their journals elect no leader");
  if (present < servers) {
    assert(
      all.every(({ repairer }) => repairer !== null),
      "every server waits for the servers that are down",
    );
    return "waiting";
  }
  assert(outcome, "every server refuses to start");
  for (const server of all) checkRefused(server);
  return "refused";
}

function checkRefused({ id, failure, disk }: SimServer): void {
  assert(failure !== null, `n${id} refused to start`);
  const { code, exitCode: exit, reason: why } = failure.details;
  assert(
    code === "journal-unrepairable" && exit === 6,
    `n${id} reports that no server has a copy: ${code}`,
  );
  assert(
    /no other node has a good copy of entr(y|ies) \d/.test(why),
    `n${id} reports the entries: ${why}`,
  );
  assert(disk.list().length === 1, `n${id} keeps its file and creates no other`);
}

/** Returns the entries that have no intact copy on any running server. */
export function lostEntries(of: number, { present, entries }: RepairSize): readonly number[] {
  const all = Array.from({ length: entries }, (_, entry) => entry);
  return all.filter((entry) => {
    for (let server = 0; server < present; server++) {
      if (((of >> (server * entries + entry)) & 1) === 0) return false;
    }
    return true;
  });
}
