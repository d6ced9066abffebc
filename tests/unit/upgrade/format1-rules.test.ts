/** Checks that src/upgrade applies a format 1 log exactly as the release that wrote it did. */
import { describe, expect, test } from "bun:test";
import { revision } from "../../../src/base/ids.ts";
import {
  getOperation,
  type Operation,
  putOperation,
  type Reply,
} from "../../../src/operations/command.ts";
import { decodeFormat1Command, decodeFormat1Reply } from "../../../src/upgrade/format1-commands.ts";
import { loadFormat1Snapshot } from "../../../src/upgrade/format1-snapshot.ts";
import {
  applyFormat1Command,
  createFormat1Store,
  type Format1Store,
} from "../../../src/upgrade/format1-store.ts";
import { type Format1Entry, readLogs } from "../../support/random-logs/recorded-logs.ts";

/** Zeroes the fields that format 1 replies do not have. */
function comparable(reply: Reply): object {
  if (reply.kind === "written") return { ...reply, lease: 0 };
  return reply.kind === "lease-revoked" ? { ...reply, revision: 0 } : reply;
}

const contentsOf = ({ keys, leases, sessions }: Format1Store) => ({
  keys,
  leases: [...leases],
  sessions: [...sessions].map(([id, { replies, ...session }]) => ({
    ...{ id, ...session },
    replies: new Map([...replies].map(([sequence, reply]) => [sequence, comparable(reply)])),
  })),
});

test("random logs give the replies and the snapshots that the release recorded", () => {
  const replyKinds = new Set<string | undefined>();
  for (const [number, log] of readLogs<Format1Entry[][]>("format-1").entries()) {
    const store = createFormat1Store();
    for (const [at, [time, command, oldReply, snapshot]] of log.entries()) {
      const index = at + 1;
      const where = `log ${number}, entry ${index}`;
      const reply = applyFormat1Command(store, { index, time }, decodeFormat1Command(command)!);
      // Only the replies that a snapshot can hold have a decoder.
      const expected = decodeFormat1Reply(oldReply, revision(0));
      if (expected !== null) expect(comparable(reply!), where).toEqual(expected);
      replyKinds.add(expected?.kind);
      if (snapshot === null) continue;

      const { file, id } = snapshot;
      const read = (offset: number, length: number) => file.slice(offset, offset + length);
      const loaded = loadFormat1Snapshot({ size: file.length, read }, id);
      if (loaded.kind === "invalid") throw new Error(`${where}: ${loaded.reason}`);
      expect(contentsOf(store), where).toEqual(contentsOf(loaded.format1Store));
    }
  }
  expect(replyKinds.size).toBe(15);
});

// These limits are too large for the random logs. The numbers are those of the release.
describe("format 1", () => {
  function connect() {
    const store = createFormat1Store();
    let index = 0;
    const apply = (command: object) =>
      applyFormat1Command(store, { index: ++index, time: 0 }, command);
    const register = () => apply({ kind: "register", nonce: 1 });
    register();
    const write = (operation: Operation) =>
      apply({ kind: "request", session: 1, sequence: index, acknowledged: index, operation });
    return { store, register, write };
  }
  const grant = { kind: "lease-grant", ttlMs: 1000, lease: 0 } as const;
  const put = (key: string, expiry: object) => putOperation(key, new Uint8Array(), { expiry });

  test("refuses the 100,001st lease", () => {
    const { store, write } = connect();
    write(grant);
    for (let id = 1; id < 99_999; id++) store.leases.set(-id, store.leases.get(2)!);
    const refused = { kind: "lease-limit", of: "leases" };
    expect(write(grant)?.kind).toBe("lease-granted");
    expect(write(grant)).toEqual(refused);
    expect(write(put("k", { kind: "ttl", ttlMs: 1000 }))).toEqual(refused);
  });

  test("refuses a lease's 10,001st key, but lets its keys be overwritten", () => {
    const { store, write } = connect();
    const { lease } = write(grant);
    const attach = (at: number) => write(put(`${at}`, { kind: "lease", lease }));
    for (let at = 0; at < 10_000; at++) attach(at);
    expect(store.keys.size).toBe(10_000);
    expect(attach(10_000)).toEqual({ kind: "lease-limit", of: "keys" });
    expect(attach(0)?.kind).toBe("written");
  });

  test("evicts the least recently used of 10,000 sessions", () => {
    const { store, register, write } = connect();
    for (let count = 1; count < 10_000; count++) register();
    write(grant);
    register();
    expect([1, 2, 3].map((id) => store.sessions.has(id))).toEqual([true, false, true]);
  });

  test("ends a session after exactly 24 hours without a request", () => {
    const request = { kind: "request", session: 1, sequence: 1, acknowledged: 1, operation: grant };
    const replyAt = (time: number) =>
      applyFormat1Command(connect().store, { index: 2, time }, request)?.kind;
    expect([86_399_999, 86_400_000].map(replyAt)).toEqual(["lease-granted", "session-unknown"]);
  });

  test("refuses a transaction that reads more than 1 MiB", () => {
    const { write } = connect();
    write(putOperation("large", new Uint8Array(1 << 20)));
    write(putOperation("small", new Uint8Array(1)));
    const compare = { kind: "and", operands: [] } as const;
    const read = (...keys: string[]) =>
      write({ kind: "txn", compare, success: keys.map((key) => getOperation(key)), failure: [] });
    const refused = { kind: "txn-refused", reason: "reply-too-large", operationIndex: 1 };
    expect(read("large")?.kind).toBe("transacted");
    expect(read("large", "small")).toEqual(refused);
  });
});
