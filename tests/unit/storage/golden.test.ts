/**
 * Checks the bytes of every kind of record and block against docs/internals/file-format.md. If a
 * test here fails, the file format has changed, which requires a new format version and a reader
 * for the old one.
 */

import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { logIndex, millis, nodeId, noIndex, noTerm, term } from "../../../src/base/ids.ts";
import { formatSexp, parseSexp } from "../../../src/base/sexpr.ts";
import { recordToSexp } from "../../../src/cli/commands/inspect/format-record.ts";
import { putOperation } from "../../../src/operations/command.ts";
import { operationSchema } from "../../../src/operations/encoding.ts";
import { parseOperation } from "../../../src/operations/sexpr.ts";
import type { Configuration, SnapshotId } from "../../../src/raft/types.ts";
import { WriteBatch } from "../../../src/storage/journal.ts";
import {
  batchHeaderRecordBytes,
  encodeSegmentHeader,
  frameBytes,
  readBodyRecord,
  type SegmentHeader,
  snapshotPayloadBytes,
  writeBatchHeader,
  writeChecksums,
  writeSnapshotRecord,
} from "../../../src/storage/record.ts";
import { type JournalRecord, RecordReader } from "../../../src/storage/record-reader.ts";
import { SnapshotEncoder } from "../../../src/storage/snapshot.ts";
import { StoreSerializer } from "../../../src/store/snapshot-sections.ts";
import { applyCommand, createStore } from "../../../src/store/store.ts";

const three: Configuration = {
  voters: [nodeId(1), nodeId(2), nodeId(3)],
  outgoing: [],
  learners: [],
};

/** A joint configuration that replaces n3 with n4, with member info for n1 and n4. */
const jointConfiguration: Configuration = {
  voters: [nodeId(1), nodeId(2), nodeId(4)],
  outgoing: three.voters,
  learners: [],
  memberInfo: [
    { id: nodeId(1), address: null, incarnation: 0xabcd },
    { id: nodeId(4), address: { host: "10.0.0.4", port: 7101 }, incarnation: 0x99 },
  ],
};

const header: Omit<SegmentHeader, "kind" | "version"> = {
  identity: { node: nodeId(1), cluster: 0x1234, incarnation: 0xabcd },
  segment: 1,
  previousChecksum: 0,
  previous: { index: noIndex, term: noTerm },
  hardState: { term: noTerm, votedFor: null },
  commitIndex: noIndex,
  openCount: 0,
  snapshot: null,
  peers: new Map([[nodeId(2), 0x77]]),
  configuration: three,
};

/** Returns a segment with a header and one batch, which together contain every kind of record. */
function goldenFile(): Uint8Array {
  const first = encodeSegmentHeader(header);
  const headerChecksum = new DataView(first.buffer).getUint32(0, true);
  const batch = new WriteBatch();
  batch.addState({ term: term(1), votedFor: nodeId(1) });
  const id = { term: term(1), time: millis(250) };
  batch.addEntry({ ...id, index: logIndex(1), kind: "noop", body: null });
  batch.addEntry({ ...id, index: logIndex(2), kind: "command", body: encodeUtf8("hello") });
  const learners = [nodeId(4)];
  batch.addEntry({
    ...id,
    index: logIndex(3),
    kind: "configuration",
    body: { ...three, learners },
  });
  batch.addPeer({ node: nodeId(3), incarnation: 0x88 });
  batch.addEntry({ ...id, index: logIndex(4), kind: "configuration", body: jointConfiguration });
  batch.addSnapshot({
    kind: "snapshot",
    id: snapshotId,
    log: "kept",
    configuration: three,
  });
  const bytes = batch.drain();
  writeBatchHeader(bytes, 0, {
    offset: first.length,
    durableOffset: first.length,
    commitIndex: noIndex,
    openCount: 1,
    headerChecksum,
    hardState: { term: noTerm, votedFor: null },
    last: { index: noIndex, term: noTerm },
    overwrittenCount: 0,
  });
  writeChecksums(bytes, headerChecksum);
  return new Uint8Array([...first, ...bytes]);
}

type Golden = { readonly name: string; readonly sexp: string; readonly hex: string };

function goldens(): readonly Golden[] {
  const bytes = goldenFile();
  const reader = new RecordReader({
    size: bytes.length,
    read: (offset, length) => bytes.slice(offset, offset + length),
  });
  const found: Golden[] = [];
  for (let next = reader.next(); next.kind === "record"; next = reader.next()) {
    const { offset, length, record } = next;
    const sexp = formatSexp(recordToSexp(next));
    found.push({ name: nameOf(record), sexp, hex: bytes.slice(offset, offset + length).toHex() });
  }
  return found;
}

const inGroups = (digits: string): string => digits.replace(/(.{16})(?=.)/g, "$1 ");

const nameOf = (record: JournalRecord): string =>
  record.kind === "entry" ? `entry, ${record.entry.kind}` : record.kind;

const expected: readonly Golden[] = [
  {
    name: "header",
    sexp: '(header (offset 0) (term 0) (voted-for null) (version 1) (identity (node 1) (cluster "000000001234") (incarnation "00000000abcd")) (segment 1) (previous-checksum 0) (previous (index 0) (term 0)) (commit-index 0) (open-count 0) (snapshot null) (peers ("2" "000000000077")) (members (voters 1 2 3) (outgoing) (learners)))',
    hex:
      "378250925a00000152555354424f415401000100341200000000cdab000000000100000000000000" +
      "0000000000000000000000000000000000000000000000000000000000000000000001000c000200" +
      "770000000000030000000000010002000300000000000000",
  },
  {
    name: "batch-header",
    sexp: "(batch-header (offset 104) (term 0) (voted-for null) (durable-offset 104) (commit-index 0) (open-count 1) (last (index 0) (term 0)) (overwritten-count 0))",
    hex:
      "0a0c437a380000024d41524b52acc023680000000000680000000000000000000000010000000000" +
      "000000000000000000000000000000000000000000000000",
  },
  {
    name: "state",
    sexp: "(state (offset 168) (term 1) (voted-for 1))",
    hex: "0c5fa905080000040100000000000100",
  },
  {
    name: "entry, noop",
    sexp: "(entry (offset 184) (index 1) (term 1) (time 250) (noop))",
    hex: "2c5b167e18000003010000000000010000000000fa0000000000010000000000",
  },
  {
    name: "entry, command",
    sexp: '(entry (offset 216) (index 2) (term 1) (time 250) (unreadable #x"68656c6c6f"))',
    hex: "926e063d1d000003020000000000010000000000fa000000000002000500000068656c6c6f000000",
  },
  {
    name: "entry, configuration",
    sexp: "(entry (offset 256) (index 3) (term 1) (time 250) (members (voters 1 2 3) (learners 4)))",
    hex:
      "c085cc3a26000003030000000000010000000000fa000000000003000e0000000300000001000100" +
      "0200030004000000",
  },
  {
    name: "peer",
    sexp: '(peer (offset 304) (node 3) (incarnation "000000000088"))',
    hex: "2681acc4080000050300880000000000",
  },
  {
    name: "entry, configuration",
    sexp: '(entry (offset 320) (index 4) (term 1) (time 250) (members (voters 1 2 4) (outgoing 1 2 3) (member-info (1 none "00000000abcd") (4 "10.0.0.4:7101" "000000000099"))))',
    hex:
      "c554aa2248000003040000000000010000000000fa00000000000300300000000300030000000100" +
      "020004000100020003000100cdab000000000000000400990000000000bd1b0831302e302e302e34",
  },
  {
    name: "snapshot",
    sexp: '(snapshot (offset 400) (id (last (index 2) (term 1)) (bytes 152) (checksum 1273713249) (extension "snap")) (log "kept") (members (voters 1 2 3) (outgoing) (learners)))',
    hex:
      "2d668b7c240000060200000000000100000000009800000000006152eb4b000003000000000001000200" +
      "030000000000",
  },
];

/** The header of the second segment, which refers to an active snapshot. */
const laterHeader: Golden = {
  name: "header",
  sexp: '(header (offset 0) (term 1) (voted-for 1) (version 2) (identity (node 1) (cluster "000000001234") (incarnation "00000000abcd")) (segment 2) (previous-checksum 24301) (previous (index 3) (term 1)) (commit-index 2) (open-count 1) (snapshot (last (index 2) (term 1)) (bytes 152) (checksum 1273713249) (extension "snap")) (peers) (members (voters 1 2 3) (outgoing) (learners)))',
  hex:
    "aa8bbe926800000152555354424f415402000100341200000000cdab00000000020000000000ed5e0000" +
    "030000000000010000000000010000000000010002000000000001000000000000000c00020000000000" +
    "0100000000009800000000006152eb4b030000000000010002000300",
};

/** The expected blocks of the golden snapshot, in hex. */
const snapshotBlocks: readonly string[] = [
  "b570e0a32e00000152555354534e415002003412000000000200000000000100000000000401000000000300" +
    "000000000100020003000000",
  "11e4c38512000013040100000000010000000000020000000000000000000000",
  "5d58b1922500001005000400000002000000000002000000000001000000000000000000636f6c6f72626c7565000000",
  "8fdbd0f32200001101010000000000040100000000010000000000020100000000000400000093010200000000000000",
  "8baa13f0060000020400000000000000",
];

const snapshotId = {
  last: { index: logIndex(2), term: term(1) },
  bytes: 152,
  checksum: 0x4beb5261,
  extension: "snap",
};

function goldenSnapshot(): { readonly blocks: readonly string[]; readonly id: SnapshotId } {
  const store = createStore();
  const operation = putOperation("color", encodeUtf8("blue"));
  const request = { kind: "request", session: 1, sequence: 1, acknowledged: 1, operation } as const;
  applyCommand(store, { index: logIndex(1), time: millis(250) }, { kind: "register", nonce: 7 });
  applyCommand(store, { index: logIndex(2), time: millis(260) }, request);
  const end = { last: snapshotId.last, time: millis(260), configuration: three };
  const encoder = new SnapshotEncoder({ ...end, cluster: 0x1234 });
  const blocks = [encoder.drain().toHex()];
  const reader = new StoreSerializer(store);
  for (let block = reader.next(); block !== null; block = reader.next()) {
    blocks.push(encoder.section(block).toHex());
  }
  blocks.push(encoder.end().toHex());
  return { blocks, id: encoder.id() };
}

test("snapshot blocks match the golden bytes", () => {
  const id = { last: snapshotId.last, bytes: 200, checksum: 0xf013aa8b, extension: "snap" };
  expect(goldenSnapshot()).toEqual({ blocks: snapshotBlocks, id });
});

test("a header with an active snapshot uses version 2 and matches the golden bytes", () => {
  const bytes = encodeSegmentHeader({
    ...header,
    segment: 2,
    previousChecksum: 0x5eed,
    previous: { index: logIndex(3), term: term(1) },
    hardState: { term: term(1), votedFor: nodeId(1) },
    commitIndex: logIndex(2),
    openCount: 1,
    snapshot: snapshotId,
    peers: new Map(),
  });
  const source = { size: bytes.length, read: () => bytes };
  const read = new RecordReader(source).next();
  if (read.kind !== "record") throw new Error(read.kind);
  const sexp = formatSexp(recordToSexp(read));
  expect({ name: "header", sexp, hex: bytes.toHex() }).toEqual(laterHeader);
});

test("a snapshot with the extension of level 12 makes a header version 3, and sets a byte of its record", () => {
  const id = { ...snapshotId, extension: "snapshot" };
  const bytes = encodeSegmentHeader({ ...header, snapshot: id });
  const { record } = new RecordReader({ size: bytes.length, read: () => bytes }).next();
  expect([record.version, record.snapshot]).toEqual([3, id]);

  const written = { kind: "snapshot", id, log: "kept", configuration: three };
  const body = new Uint8Array(frameBytes + snapshotPayloadBytes(written));
  writeSnapshotRecord(body, 0, written);
  const read = () => readBodyRecord(body, 6, { payload: frameBytes, end: body.length });
  expect([body[frameBytes + 23], read()]).toEqual([1, written]);
  body[frameBytes + 23] = 2;
  expect(read()).toBeNull();
});

test("every kind of record matches the golden bytes", () => {
  expect(goldens()).toEqual([...expected]);
});

const document = readFileSync(
  join(import.meta.dir, "../../../docs/internals/file-format.md"),
  "utf8",
);

test("docs/internals/file-format.md lists the code of each operation", () => {
  for (const text of [
    ...["(noop)", '(put "k" "v")', '(delete "k")', '(delete-range "k")', '(cas "k" "v" "w")'],
    ...['(get "k")', '(list "k")', '(history "k")', '(incr "k")', '(do (get "k"))', "(compact 3)"],
    ...["(lease-grant 5000)", "(lease-revoke 4)", "(lease-keep-alive 4)", "(leases)"],
  ]) {
    const parsed = parseOperation(parseSexp(text));
    if (parsed.kind === "refused") throw new Error(parsed.problem);
    // The operation code is the first array element, which follows the array's length byte.
    const code = operationSchema.encode(parsed.operation)[1];
    expect(document).toMatch(new RegExp(`[|,] ${code} ${parsed.operation.kind}(,| \\|)`));
  }
});

test("docs/internals/file-format.md quotes the golden bytes and s-expressions", () => {
  const text = document.replace(/\s+/g, " ");
  for (const block of snapshotBlocks) expect(text).toContain(inGroups(block));
  for (const golden of [...expected, laterHeader]) {
    expect(text).toContain(golden.sexp);
    expect(text).toContain(inGroups(golden.hex));
  }
});

test("a batch header's own checksum does not cancel out in its record checksum", () => {
  const before = { hardState: header.hardState, last: header.previous, overwrittenCount: 0 };
  const checksums = [1, 2, 3].map((openCount) => {
    const record = new Uint8Array(batchHeaderRecordBytes);
    writeBatchHeader(record, 0, {
      offset: 80,
      durableOffset: 80,
      commitIndex: logIndex(9),
      openCount,
      headerChecksum: 5,
      ...before,
    });
    return writeChecksums(record, 5);
  });
  expect(new Set(checksums).size).toBe(3);
});
