/**
 * Tests how a server responds to a peer that is repairing its journal. It must only send entries
 * that provably belong to the peer's log.
 */
import { describe, expect, mock, test } from "bun:test";
import {
  type LogIndex,
  logIndex,
  millis,
  type NodeId,
  nodeId,
  term,
} from "../../../src/base/ids.ts";
import {
  type RepairResponse,
  repairRequestSchema,
  repairResponseSchema,
} from "../../../src/protocol/peer-messages.ts";
import { Log } from "../../../src/raft/log.ts";
import type { Entry, EntryId } from "../../../src/raft/types.ts";
import { Counters } from "../../../src/replica/counters.ts";
import {
  fetchTiming,
  RepairServer,
  repairAnswer,
  repairSourceOf,
} from "../../../src/replica/repair/server.ts";
import {
  ChunkReader,
  type SnapshotFile,
  snapshotFile,
} from "../../../src/replica/snapshots/snapshot-file.ts";
import { fromNode, LoneReplica } from "../../support/harness/lone-replica.ts";

const id = (index: number, termNumber: number): EntryId => ({
  index: logIndex(index),
  term: term(termNumber),
});

const entry = (index: number, termNumber: number): Entry => ({
  ...{ ...id(index, termNumber), time: millis(0) },
  ...{ kind: "noop", body: null },
});

const range = (from: number, to: number, termNumber: number) => ({
  ...{ from: logIndex(from), to: logIndex(to), term: term(termNumber) },
});

/** Returns a repair source whose log has one entry for each of `terms`, starting after `base`. */
function source(terms: readonly number[], { base = id(0, 0), commit = 0 } = {}) {
  const entries = terms.map((termNumber, at) => entry(base.index + at + 1, termNumber));
  return repairSourceOf(new Log(base, entries), logIndex(commit));
}

type KnownEntries = readonly ReturnType<typeof range>[];

/**
 * Requests the entries after `previous` up to index 4, by default 3 and 4. Returns them as
 * "index.term", or returns the answer if it has no entries.
 */
const request = (
  from: ReturnType<typeof source>,
  knownEntries: KnownEntries,
  previous: { index: LogIndex; term: EntryId["term"] | null } = id(2, 1),
) => {
  const answer = repairAnswer(
    from,
    { kind: "entries", previous, to: logIndex(4), knownEntries },
    1000,
  );
  return answer.kind === "entries"
    ? answer.entries.map((one) => `${one.index}.${one.term}`).join(" ")
    : answer;
};

describe("missing entries", () => {
  test("are sent if both logs have the same entry after the gap", () => {
    expect(request(source([1, 1, 1, 2, 2]), [range(5, 5, 2)])).toBe("3.1 4.2");
  });

  test("are sent if the log has only some of the entries that the requester knows after the gap", () => {
    expect(request(source([1, 1, 1, 2, 2]), [range(5, 6, 2), range(7, 9, 3)])).toBe("3.1 4.2");
  });

  test("are sent if the log has lost the first entry after the gap but has a later entry from the same term", () => {
    const complete = source([1, 1, 1, 2, 2, 2]);
    const isLost = (at: LogIndex) => Number(at) === 5;
    const damaged = {
      ...complete,
      termAt: (at: LogIndex) => (isLost(at) ? null : complete.termAt(at)),
      entryAt: (at: LogIndex) => (isLost(at) ? null : complete.entryAt(at)),
    };
    expect(request(damaged, [range(5, 6, 2)])).toBe("3.1 4.2");
  });

  test("are sent up to the size limit, but at least one is always sent", () => {
    const knownEntries = [range(5, 5, 2)];
    const query = { kind: "entries", previous: id(2, 1), to: logIndex(4), knownEntries } as const;
    const answer = repairAnswer(source([1, 1, 1, 2, 2]), query, 1);
    expect(answer).toMatchObject({ kind: "entries", entries: [{ index: 3 }] });
  });

  test("are sent up to the responder's next gap if its own journal is damaged too", () => {
    const complete = source([1, 1, 1, 2, 2]);
    const entryAt = (at: LogIndex) => (at === 3 ? null : complete.entryAt(at));
    expect(request({ ...complete, entryAt }, [range(5, 5, 2)], id(1, 1))).toBe("2.1");
  });

  test("are sent starting with the first undamaged one", () => {
    const complete = source([1, 1, 1, 2, 2]);
    const entryAt = (at: LogIndex) => (at === 3 ? null : complete.entryAt(at));
    expect(request({ ...complete, entryAt }, [range(5, 5, 2)])).toBe("4.2");
  });

  test("are sent up to the end of the log", () => {
    expect(request(source([1, 1, 1, 2]), [range(4, 4, 2)])).toBe("3.1 4.2");
  });

  test("are sent even if the requester does not know the term before the gap", () => {
    const previous = { index: logIndex(2), term: null };
    expect(request(source([1, 1, 1, 2, 2]), [range(5, 5, 2)], previous)).toBe("3.1 4.2");
  });

  test("are sent starting with the first one that has not been compacted", () => {
    expect(request(source([2, 2], { base: id(3, 1) }), [range(5, 5, 2)])).toBe("4.2");
  });
});

test("known entries before the start of the log are skipped without looking each one up", () => {
  const complete = source([1, 1], { base: id(10_000, 1) });
  let lookups = 0;
  const termAt = (at: LogIndex) => {
    lookups += 1;
    return complete.termAt(at);
  };
  request({ ...complete, termAt }, [range(5, 10_002, 1)]);
  expect(lookups).toBeLessThan(5);
});

test("requested indexes outside the log are not looked up", () => {
  const complete = source([1], { base: id(100, 1) });
  const entryAt = mock(complete.entryAt);
  const termAt = mock(complete.termAt);
  const query = { kind: "entries", previous: id(2, 1), to: logIndex(101) } as const;
  repairAnswer({ ...complete, entryAt }, { ...query, knownEntries: [range(101, 101, 1)] }, 1000);
  expect(entryAt).toHaveBeenCalledTimes(1);
  request({ ...complete, termAt }, [range(102, 200, 1)]);
  expect(termAt).not.toHaveBeenCalled();
});

test("a repair source has no entry at its base index or past its end", () => {
  const { entryAt } = source([1], { base: id(2, 1) });
  expect([2, 3, 4].map(logIndex).map(entryAt)).toEqual([null, entry(3, 1), null]);
});

describe("no entries are sent", () => {
  test("if the log has a different, uncommitted entry after the gap", () => {
    const none = { kind: "unavailable", reason: "lagging" } as const;
    expect(request(source([1, 1, 1, 1, 1]), [range(5, 5, 2)])).toEqual(none);
    // Once an entry differs, all later entries must differ too.
    expect(request(source([1, 1, 1, 1, 1, 2]), [range(5, 5, 2), range(6, 6, 2)])).toEqual(none);
  });

  test("if the entry before the gap is the log's base and its term is unknown", () => {
    const complete = source([1, 2, 2], { base: id(2, 1) });
    const termAt = (at: LogIndex) => (at === 2 ? null : complete.termAt(at));
    expect(request({ ...complete, termAt }, [range(5, 5, 2)])).toMatchObject({ reason: "damaged" });
  });

  test("if the only requested entry is the log's base or is damaged", () => {
    const only = (from: ReturnType<typeof source>) => request(from, [range(4, 4, 2)], id(3, 1));
    expect(only(source([], { base: id(4, 2) }))).toMatchObject({ reason: "compacted" });
    expect(only({ ...source([1, 1, 1, 2]), entryAt: () => null })).toMatchObject({
      reason: "damaged",
    });
  });

  test("if the log ends before the requester's first known entry", () => {
    const none = { kind: "unavailable", reason: "lagging" } as const;
    expect(request(source([1, 1, 1]), [range(5, 5, 2)])).toEqual(none);
  });

  test("if the requested entries have all been compacted", () => {
    const none = { kind: "unavailable", reason: "compacted" } as const;
    expect(request(source([3], { base: id(8, 3) }), [range(5, 5, 2)])).toEqual(none);
    expect(request(source([2], { base: id(4, 2) }), [range(5, 5, 2)])).toEqual(none);
  });
});

test("a committed entry that differs from the requester's is reported as a conflict", () => {
  const truth = id(5, 3);
  const from = source([1, 1, 1, 3, 3], { commit: 5 });
  expect(request(from, [range(5, 5, 2)])).toEqual({ kind: "conflict", committedEntry: truth });
});

test("the logs are reported as diverged if they match after the gap but differ before it", () => {
  expect(request(source([1, 1, 1, 2, 2]), [range(5, 5, 2)], id(2, 2))).toEqual({
    kind: "diverged",
  });
});

test("a server that has lost the entry before the gap sends nothing, because it cannot compare the logs", () => {
  const none = { kind: "unavailable", reason: "damaged" } as const;
  const complete = source([1, 1, 1, 2, 2]);
  const without = (index: number) => ({
    ...complete,
    termAt: (at: LogIndex) => (at === index ? null : complete.termAt(at)),
    entryAt: (at: LogIndex) => (at === index ? null : complete.entryAt(at)),
  });
  expect(request(without(2), [range(5, 5, 2)], id(2, 2))).toEqual(none);
  expect(request(without(2), [range(5, 5, 2)])).toEqual(none);
  expect(request(without(1), [range(5, 5, 2)])).toBe("3.1 4.2");
});

describe("a snapshot fetch", () => {
  const file = (index: number): SnapshotFile => {
    const last = id(index, 1);
    const end = {
      last,
      time: millis(0),
      configuration: { voters: [], outgoing: [], learners: [] },
    };
    return snapshotFile(nodeId(1), { last, bytes: 900, checksum: index }, end);
  };

  class Stage {
    newest = file(5);
    now = 0;
    readonly responses: RepairResponse[] = [];
    readonly server: RepairServer;
    #operationId = 0;
    readonly chunkReader = new ChunkReader(() => ++this.#operationId);

    constructor(chunkBytes = 0) {
      const sendRepairResponse = (_: NodeId, response: RepairResponse) =>
        this.responses.push(response);
      this.server = new RepairServer({
        transport: { appendBytesMax: 200, sendRepairResponse },
        source: () => source([1]),
        currentSnapshot: () => this.newest,
        now: () => millis(this.now),
        chunkReader: this.chunkReader,
        counters: new Counters(),
        chunkBytes,
      });
    }

    request({ id: snapshot }: SnapshotFile, offset: number, { from = 2, round = 3 } = {}) {
      this.server.onRequest(nodeId(from), { kind: "snapshot-chunk", round, snapshot, offset });
      return this.chunkReader.drainDiskEffects();
    }
  }

  const { keepAfterRequestMs, resendMs } = fetchTiming;

  test("keeps using a superseded snapshot as long as chunks keep being requested", () => {
    const stage = new Stage();
    const old = stage.newest;
    stage.request(old, 0);
    stage.newest = file(9);
    stage.now = keepAfterRequestMs - 1;
    expect(stage.request(old, 136)).toMatchObject([{ file: old.file, offset: 136 }]);
    expect(Number(stage.server.pinnedUntil(old.file))).toBe(stage.now + keepAfterRequestMs);
    expect(Number(stage.server.pinnedUntil(stage.newest.file))).toBe(0);
    stage.chunkReader.onRead(2, new Uint8Array(10));
    expect(stage.responses).toMatchObject([
      { availableSnapshot: old.id, answer: { kind: "snapshot-chunk", offset: 136 } },
    ]);
    stage.now += keepAfterRequestMs;
    expect(stage.request(old, 146)).toEqual([]);
    expect(stage.responses.at(-1)).toMatchObject({
      ...{
        availableSnapshot: stage.newest.id,
        answer: { kind: "unavailable", reason: "other-snapshot" },
      },
    });
  });

  test("does not receive chunks from a different snapshot that another peer is fetching", () => {
    const stage = new Stage();
    stage.request(stage.newest, 0);
    expect(stage.request(file(4), 0, { from: 3 })).toEqual([]);
  });

  test("is rejected if the file can no longer be read", () => {
    const stage = new Stage();
    stage.request(stage.newest, 0);
    stage.chunkReader.onRead(1, new Uint8Array(0));
    expect(stage.responses).toMatchObject([{ round: 3, answer: { reason: "other-snapshot" } }]);
  });

  test("pins the file for a fixed time after the latest request from any peer, including retries", () => {
    const stage = new Stage(500);
    for (const from of [2, 3]) stage.request(stage.newest, 0, { from });
    stage.now = 10;
    stage.request(stage.newest, 0);
    expect(stage.server.pinnedUntil(stage.newest.file)).toBe(millis(10 + keepAfterRequestMs));
  });

  test("is not served while 16 reads are already in progress", () => {
    const stage = new Stage();
    for (let offset = 0; offset < 16; offset++)
      expect(stage.request(stage.newest, offset)).toHaveLength(1);
    expect(stage.request(stage.newest, 16)).toEqual([]);
    stage.chunkReader.onRead(1, new Uint8Array(1));
    expect(stage.request(stage.newest, 16)).toHaveLength(1);
  });

  test("resends a chunk immediately if it fits in one datagram", () => {
    const stage = new Stage();
    for (let copy = 0; copy < 2; copy++)
      expect(stage.request(stage.newest, 0)).toMatchObject([{ length: 136 }]);
  });

  test("that starts over receives its first chunk immediately", () => {
    const stage = new Stage(500);
    for (const round of [3, 4]) expect(stage.request(stage.newest, 0, { round })).toHaveLength(1);
  });

  test("for an unknown snapshot is rejected", () => {
    const stage = new Stage();
    expect(stage.request(file(4), 0)).toEqual([]);
    expect(stage.responses).toMatchObject([{ answer: { reason: "other-snapshot" } }]);
  });

  test("resends a chunk only after a timeout if it is larger than a datagram", () => {
    const stage = new Stage(500);
    expect(stage.request(stage.newest, 0)).toMatchObject([{ length: 500 }]);
    stage.now = resendMs - 1;
    expect(stage.request(stage.newest, 0)).toEqual([]);
    stage.now = resendMs;
    expect(stage.request(stage.newest, 0)).toMatchObject([{ offset: 0 }]);
    expect(stage.request(stage.newest, 500)).toMatchObject([{ offset: 500 }]);
  });
});

test.each([
  { commitIndex: 0, answer: "unavailable" },
  { commitIndex: 1, answer: "conflict" },
])(
  "a replica reports a differing entry as a conflict only if it is committed ($answer)",
  ({ commitIndex, answer }) => {
    const follower = new LoneReplica();
    const index = logIndex(1);
    const previous = { index: logIndex(0), term: term(0) };
    follower.receive({
      kind: "append-request",
      from: nodeId(2),
      to: follower.me,
      term: term(1),
      previous,
      entries: [{ index, term: term(1), time: millis(0), kind: "noop", body: null }],
      commitIndex: logIndex(commitIndex),
    });
    follower.finishSyncs();
    const knownEntries = [{ from: index, to: index, term: term(2) }];
    const request = repairRequestSchema.encode({
      kind: "entries",
      round: 1,
      previous,
      to: index,
      knownEntries,
    });
    const { datagrams } = follower.replica.handle(millis(0), [
      fromNode(nodeId(3), "repair-request", request),
    ]);
    const responses = datagrams.filter(({ kind }) => kind === "repair-response");
    expect(responses.map(({ body }) => repairResponseSchema.decode(body))).toMatchObject([
      { answer: { kind: answer } },
    ]);
  },
);
