/**
 * Tests that sessions make requests take effect exactly once, and that they expire
 * deterministically (dissertation 6.3).
 */
import { beforeEach, expect, test } from "bun:test";
import { encodeUtf8 } from "../../../src/base/bytes.ts";
import { logIndex, millis, revision as toRevision } from "../../../src/base/ids.ts";
import {
  getOperation,
  type Operation,
  putOperation,
  type Reply,
  storeLimits,
  type TxnOperation,
} from "../../../src/operations/command.ts";
import { applyCommand, createStore, type Store } from "../../../src/store/store.ts";

const tight = { ...storeLimits, sessionsMax: 2, sessionWindow: 4, sessionIdleMs: 100 };
let store: Store;
let index = 0;

beforeEach(() => {
  store = createStore(tight);
  index = 0;
});

const put: Operation = putOperation("k", encodeUtf8("v"));
const create: Operation = { ...put, condition: { kind: "absent" } };

function register(time = 0): number {
  const command = { kind: "register", nonce: 0 } as const;
  const reply = applyCommand(store, { index: logIndex(++index), time: millis(time) }, command);
  if (reply.kind !== "registered") throw new Error(reply.kind);
  return reply.session;
}

type Parts = { sequence: number; acknowledged?: number; operation?: Operation; time?: number };

function request(session: number, parts: Parts): Reply {
  const { sequence, acknowledged = 1, operation = put, time = 0 } = parts;
  const stamp = { index: logIndex(++index), time: millis(time) };
  return applyCommand(store, stamp, {
    kind: "request",
    session,
    sequence,
    acknowledged,
    operation,
  });
}

test("a session's ID is the index of the log entry that registered it", () => {
  expect([register(), register()]).toEqual([1, 2]);
});

test("a duplicate write takes effect once and gets the same reply", () => {
  const session = register();
  const first = request(session, { sequence: 1, operation: create });
  expect(first).toEqual({ kind: "written", revision: toRevision(2), lease: 0 });
  expect(request(session, { sequence: 1, operation: create })).toEqual(first);
  expect(store.keys.get("k")?.revision).toBe(toRevision(2));
});

test("a failed condition is cached too, so a retry cannot succeed later", () => {
  const session = register();
  request(session, { sequence: 1 });
  const refused = request(session, { sequence: 2, operation: create });
  expect(refused.kind).toBe("condition-failed");
  request(session, { sequence: 3, operation: { kind: "delete", key: "k" } });
  expect(request(session, { sequence: 2, operation: create })).toEqual(refused);
});

test("a session's writes may arrive in any order within the window", () => {
  const session = register();
  for (const sequence of [4, 2, 3, 1]) {
    expect(request(session, { sequence }).kind).toBe("written");
  }
});

test("a write beyond the window is not applied until the window has advanced", () => {
  const session = register();
  expect(request(session, { sequence: 5 })).toEqual({ kind: "window-exceeded" });
  expect(store.keys.size).toBe(0);
  expect(request(session, { sequence: 5, acknowledged: 2 }).kind).toBe("written");
});

test("an acknowledged reply is dropped, and its request is never applied again", () => {
  const session = register();
  request(session, { sequence: 1, operation: create });
  request(session, { sequence: 2, acknowledged: 2, operation: { kind: "delete", key: "k" } });
  expect(store.sessions.byId.get(session)?.replies.get(1)).toBeNull();
  const late = request(session, { sequence: 1, operation: create });
  expect(late).toEqual({ kind: "already-acknowledged" });
  expect(store.keys.size).toBe(0);
});

test("the first unacknowledged reply remains cached", () => {
  const session = register();
  request(session, { sequence: 1 });
  const second = request(session, { sequence: 2 });
  request(session, { sequence: 3, acknowledged: 2 });
  expect(request(session, { sequence: 2, acknowledged: 2 })).toEqual(second);
  expect(store.keys.get("k")?.revision).toBe(toRevision(4));
});

test("the acknowledged sequence number never decreases", () => {
  const session = register();
  request(session, { sequence: 3, acknowledged: 3 });
  expect(request(session, { sequence: 2, acknowledged: 1 }).kind).toBe("already-acknowledged");
});

test("an acknowledgement that skips far ahead is handled quickly", () => {
  const session = register();
  request(session, { sequence: 2 });
  const far = 2 ** 48 - 2;
  expect(request(session, { sequence: far, acknowledged: far }).kind).toBe("written");
  expect(store.sessions.byId.get(session)?.replies.size).toBe(1);
});

test("a logged read is not cached, so a retry executes it again", () => {
  const session = register();
  const get: Operation = getOperation("k");
  expect(request(session, { sequence: 1, operation: get })).toEqual({ kind: "absent" });
  request(session, { sequence: 2 });
  expect(request(session, { sequence: 1, operation: get }).kind).toBe("found");
  expect(store.sessions.byId.get(session)?.replies.size).toBe(1);
});

test("a request from an unknown session is not applied", () => {
  expect(request(99, { sequence: 1 })).toEqual({ kind: "session-unknown" });
  expect(store.keys.size).toBe(0);
});

test("a session expires if it is idle for too long in cluster time", () => {
  const session = register(1_000);
  expect(request(session, { sequence: 1, time: 1_099 }).kind).toBe("written");
  expect(request(session, { sequence: 2, time: 1_198 }).kind).toBe("written");
  expect(request(session, { sequence: 3, time: 1_298 }).kind).toBe("session-unknown");
  expect(request(session, { sequence: 3, time: 1_298 }).kind).toBe("session-unknown");
});

test("if there are too many sessions, the least recently used one is evicted", () => {
  const [first, second] = [register(), register()];
  request(first, { sequence: 1 });
  const third = register();
  expect(request(second, { sequence: 1 }).kind).toBe("session-unknown");
  expect(request(first, { sequence: 2 }).kind).toBe("written");
  expect(request(third, { sequence: 1 }).kind).toBe("written");
});

test("a session that is used both before and after another one registers is not evicted", () => {
  const first = register();
  request(first, { sequence: 1 });
  register();
  request(first, { sequence: 2 });
  register();
  expect(request(first, { sequence: 3 }).kind).toBe("written");
});

test("expired sessions are removed before active ones", () => {
  const first = register(0);
  register(0);
  request(first, { sequence: 1, time: 90 });
  register(120);
  expect(store.sessions.byId.size).toBe(2);
  expect(request(first, { sequence: 2, time: 120 }).kind).toBe("written");
});

test("expired sessions are removed at every registration", () => {
  register(0);
  register(100);
  expect([...store.sessions.byId.keys()]).toEqual([2]);
});

const getKey: TxnOperation = getOperation("k");
const putOther: TxnOperation = putOperation("other", encodeUtf8("v"));
const transaction = (...success: readonly TxnOperation[]): Operation => ({
  kind: "txn",
  compare: { kind: "and", operands: [] },
  success,
  failure: [],
});
const largePut: Operation = { ...put, value: new Uint8Array(1000) };

/**
 * Creates a store with a 1,000-byte value under "k". Its limits let a session cache two replies
 * that contain that value.
 */
function storeLargeValue(): void {
  store = createStore({
    ...storeLimits,
    sessionReplyBytesMax: 2500,
    replyBytesMax: 5000,
  });
  request(register(), { sequence: 1, operation: largePut });
}

test("a read-only transaction is not cached, so a retry executes it again", () => {
  const session = register();
  const read = transaction(getKey, getKey);
  expect(request(session, { sequence: 1, operation: read })).toMatchObject({
    replies: [{ kind: "absent" }, { kind: "absent" }],
  });
  expect(store.sessions.byId.get(session)?.replies.size).toBe(0);
  request(session, { sequence: 2 });
  expect(request(session, { sequence: 1, operation: read })).toMatchObject({
    replies: [{ kind: "found" }, { kind: "found" }],
  });
});

test("a transaction that writes in one of its branches takes effect once", () => {
  const session = register();
  const compare = { kind: "exists", keys: "k" } as const;
  const operation = { kind: "txn", compare, success: [getKey], failure: [putOther] } as const;
  const first = request(session, { sequence: 1, operation });
  expect(request(session, { sequence: 1, operation })).toEqual(first);
  expect(store.keys.get("other")?.revision).toBe(toRevision(2));
});

test("a retried transaction that reads and writes returns the values from its first execution", () => {
  const session = register();
  request(session, { sequence: 1 });
  const swap = transaction(getKey, { ...putOther, key: "k", value: encodeUtf8("new") });
  const first = request(session, { sequence: 2, operation: swap });
  expect(first).toMatchObject({ replies: [{ kind: "found", value: encodeUtf8("v") }, {}] });
  expect(request(session, { sequence: 2, operation: swap })).toEqual(first);
});

test("a session's reply cache has a size limit, and a request whose reply did not fit is still not applied twice", () => {
  storeLargeValue();
  const session = register();
  const operation = transaction(getKey, putOther);
  const replies = [1, 2, 3].map((sequence) => request(session, { sequence, operation }));
  for (const reply of replies) expect(reply.kind).toBe("transacted");
  const revision = store.keys.get("other")?.revision;
  const retries = [1, 2, 3].map((sequence) => request(session, { sequence, operation }));
  expect(retries).toEqual([replies[0]!, replies[1]!, { kind: "already-acknowledged" }]);
  expect(store.keys.get("other")?.revision).toBe(revision!);
  // Small replies are still cached.
  const written = request(session, { sequence: 4 });
  expect(request(session, { sequence: 4 })).toEqual(written);
});

test("the total size of cached replies is limited, and the least recently used sessions lose their replies first", () => {
  storeLargeValue();
  const operation = transaction(getKey, putOther);
  const sessions = [1, 2, 3, 4, 5].map(() => register());
  const first = sessions.map((session) => request(session, { sequence: 1, operation }));
  expect(store.sessions.replyBytes).toBeLessThanOrEqual(5000);
  const retries = sessions.map((session) => request(session, { sequence: 1, operation }));
  const deleted = { kind: "already-acknowledged" } as const;
  expect(retries).toEqual([deleted, deleted, deleted, first[3]!, first[4]!]);
  // Only the replies were deleted, so the sessions still work.
  for (const session of sessions) expect(request(session, { sequence: 2 }).kind).toBe("written");
});

test("the size of the cached replies returns to 0 once they are acknowledged or their sessions end", () => {
  store = createStore(tight);
  const [first] = [register(0), register(0)];
  for (const session of [1, 2]) {
    request(session, { sequence: 1, operation: transaction(putOther, putOther) });
    request(session, { sequence: 2 });
  }
  expect(store.sessions.replyBytes).toBe(2 * 4 * 64);
  register(0);
  expect(store.sessions.replyBytes).toBe(4 * 64);
  expect(request(first, { sequence: 3 }).kind).toBe("session-unknown");
  request(2, { sequence: 3, acknowledged: 3, operation: getOperation("k") });
  expect(store.sessions.replyBytes).toBe(0);
  request(2, { sequence: 4 });
  request(2, { sequence: 5, time: 100 });
  expect(store.sessions.replyBytes).toBe(0);
});

test("the memory of a session that had many writes in flight is freed as other clients register", () => {
  store = createStore();
  const session = register();
  for (let sequence = 1; sequence <= 1000; sequence++) request(session, { sequence });
  const last = request(session, { sequence: 1001, acknowledged: 1001 });
  for (let count = 0; count < 256; count++) register();
  expect(store.sessions.byId.get(session)?.replies.slotCount).toBe(2);
  expect(request(session, { sequence: 1001, acknowledged: 1001 })).toEqual(last);
});
