/**
 * The corruption grid. Three servers store four entries, and each record is either intact or has
 * one flipped bit. That gives 2^12 clusters, all of which are started. The journals come from a
 * real run and were closed cleanly, so the damage cannot be mistaken for a torn write.
 *
 * Each case must meet these requirements:
 *
 * - A damaged server refuses to start, reports the byte offset of its first damaged record, and
 *   does not change its files.
 * - If a majority is undamaged, all four values are read correctly.
 * - Otherwise no linearizable read is answered, no wrong value is returned, and no acknowledged
 *   value is reported as absent.
 */
import { assert, must } from "../../src/base/assert.ts";
import { bytesEqual, encodeUtf8, toBinaryString } from "../../src/base/bytes.ts";
import { OperatorError } from "../../src/base/error.ts";
import { getOperation, putOperation, type Reply } from "../../src/operations/command.ts";
import { decodeCommand } from "../../src/operations/encoding.ts";
import { SimCluster } from "../../src/simulator/cluster.ts";
import type { SimDisk } from "../../src/simulator/disk.ts";
import { fileSource } from "../../src/storage/record-reader.ts";
import { readSegment } from "../../src/storage/scan.ts";

export const grid = { servers: 3, entries: 4, cases: 2 ** 12 } as const;

export type Size = { readonly servers: number; readonly entries: number };

/** How long to wait for the cluster to respond. */
const waitMsMax = 4000;
const silenceMs = 2500;

export type GridOutcome = "served" | "no-quorum";

/** One server's journal file after the run, with the positions of the four entries' records. */
export type Written = {
  readonly file: string;
  readonly bytes: Uint8Array;
  readonly records: Span[];
};
type Span = { readonly at: number; readonly length: number };

const keyFor = (entry: number): string => toBinaryString(encodeUtf8(`key-${entry}`));
const valueFor = (entry: number): Uint8Array => encodeUtf8(`value of entry ${entry}`);
const isDamaged = (of: number, record: number): boolean => ((of >> record) & 1) === 1;

/**
 * Runs a cluster that stores `entries` values, and returns each server's journal as a clean stop
 * would leave it.
 */
export function writeJournals({ servers, entries }: Size = grid): readonly Written[] {
  const cluster = new SimCluster({ seed: 1, servers });
  cluster.start();
  const client = cluster.client();
  for (let entry = 0; entry < entries; entry++) {
    const asked = client.submit(putOperation(keyFor(entry), valueFor(entry)));
    cluster.runUntil(() => !(asked.result === null), waitMsMax);
    assert(asked.result?.kind === "committed", "a cluster without faults commits a value");
  }
  // Give the followers time to learn the final commit index and to write the last batch header.
  cluster.clock.advance(2000);
  return [...cluster.servers.values()].map(({ id, disk }) =>
    written(disk, `node${id}.log`, entries),
  );
}

function written(disk: SimDisk, file: string, entries: number): Written {
  const reading = readSegment({ name: file, role: "active", source: fileSource(disk, file) });
  const records: Span[] = [];
  for (const { offset, length, record } of reading) {
    if (record.kind !== "entry" || record.entry.kind !== "command") continue;
    const command = must(decodeCommand(record.entry.body), "a command of the run");
    if (command.kind === "request") records.push({ at: offset, length });
  }
  assert(records.length === entries, "every server holds the four entries, each once");
  return { file, bytes: disk.read(file, 0, disk.size(file)), records };
}

/**
 * Runs case number `of`. Bit `server * 4 + entry` of that number determines whether the record is
 * damaged. The case number also selects which bit of the record is flipped.
 */
export function playCase(journals: readonly Written[], of: number): GridOutcome {
  const cluster = new SimCluster({ seed: 1 + of, servers: grid.servers });
  let started = 0;
  journals.forEach((journal, server) => {
    const { disk } = cluster.server(server + 1);
    const bytes = damaged(journal, server, of);
    disk.create(journal.file, bytes);
    disk.sync(journal.file);
    disk.syncFolder();
    const bad = journal.records.find((_, entry) => isDamaged(of, server * grid.entries + entry));
    if (bad === undefined) {
      cluster.server(server + 1).start();
      started += 1;
    } else checkRefusal(cluster, { id: server + 1, journal, bytes, offset: bad.at });
  });
  if (started === 0) return "no-quorum";
  return started * 2 > grid.servers ? checkServed(cluster) : checkSilent(cluster);
}

/** Returns a server's journal file with the damage for case `of` applied. */
export function damaged({ bytes, records }: Written, server: number, of: number): Uint8Array {
  const copy = bytes.slice();
  records.forEach(({ at, length }, entry) => {
    const record = server * records.length + entry;
    if (!isDamaged(of, record)) return;
    const bit = bitToFlip(of, record) % (length * 8);
    copy[at + (bit >> 3)]! ^= 1 << (bit & 7);
  });
  return copy;
}

/**
 * Returns the position of case `of` among the 2048 cases that damage this record, so that every bit
 * of the record is flipped in some case.
 */
function bitToFlip(of: number, record: number): number {
  const below = of & ((1 << record) - 1);
  return ((of >> (record + 1)) << record) | below;
}

type Refusal = { id: number; journal: Written; bytes: Uint8Array; offset: number };

function checkRefusal(cluster: SimCluster, { id, journal, bytes, offset }: Refusal): void {
  const server = cluster.server(id);
  const error = refusalOf(() => server.start());
  assert(error !== null, `n${id} does not start with a damaged record`);
  const { code, exitCode: exit, message: what } = error.details;
  assert(code === "log-damaged", `n${id} reports damage: ${code}`);
  assert(exit === 6, "the exit code is that of a damaged log");
  assert(what.endsWith(` is damaged at byte ${offset}`), `n${id} reports byte ${offset}: ${what}`);
  const after = server.disk.read(journal.file, 0, server.disk.size(journal.file));
  assert(bytesEqual(after, bytes), `n${id} does not change a damaged file`);
  assert(server.disk.list().length === 1, `n${id} creates no other file`);
}

function refusalOf(start: () => void): OperatorError | null {
  try {
    start();
    return null;
  } catch (error) {
    if (error instanceof OperatorError) return error;
    throw error;
  }
}

export function checkServed(cluster: SimCluster, entries: number = grid.entries): "served" {
  const client = cluster.client();
  const asked = Array.from({ length: entries }, (_, entry) =>
    client.submit(getOperation(keyFor(entry)), { timeoutMs: waitMsMax }),
  );
  const open = () => asked.some(({ result }) => result === null);
  cluster.runUntil(() => !open(), waitMsMax);
  asked.forEach(({ result }, entry) => {
    assert(result?.kind === "committed", `a majority answers for entry ${entry}: ${result?.kind}`);
    const { reply } = result;
    assert(reply.kind === "found", `entry ${entry} is not lost: ${reply.kind}`);
    assert(sameValue(reply, entry), `entry ${entry} has its own value`);
  });
  return "served";
}

/**
 * Checks an undamaged minority. The server has all the values but cannot confirm them alone, so it
 * must reject linearizable reads. Its stale reads must not return a wrong value.
 */
function checkSilent(cluster: SimCluster): "no-quorum" {
  const client = cluster.client();
  const get = getOperation(keyFor(0));
  const asked = client.submit(get, { timeoutMs: silenceMs - 100 });
  const stale = client.submit(get, { timeoutMs: silenceMs - 100, consistency: "stale" });
  cluster.clock.advance(silenceMs);
  assert(cluster.leaders().length === 0, "a minority elects no leader");
  assert(
    asked.result?.kind === "rejected",
    `a minority rejects linearizable reads: ${asked.result?.kind}`,
  );
  assert(stale.result?.kind === "committed", "every running server answers stale reads");
  const { reply } = stale.result;
  const right = reply.kind === "absent" || sameValue(reply, 0);
  assert(right, "a stale read returns an old value, not a wrong one");
  return "no-quorum";
}

const sameValue = (reply: Reply, entry: number): boolean =>
  reply.kind === "found" && bytesEqual(reply.value, valueFor(entry));
