/**
 * Checks that a named key restricted to `a/` cannot see any key names or values under `b/`, or
 * change anything there.
 *
 * The cases are derived from the lists of all operations and all message kinds, so the check fails
 * if a new kind is added without a case. They can run over any transport.
 */

import { expect } from "bun:test";
import type { Address } from "../../../src/base/address.ts";
import { encodeUtf8, toBinaryString } from "../../../src/base/bytes.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { denialIn, type Request, type RequestResult } from "../../../src/client/request.ts";
import { Client, type ClientTarget, machineOf } from "../../../src/connection/client.ts";
import { createNamedKey, makeChildKey } from "../../../src/connection/named-keys.ts";
import {
  getOperation,
  listAllKeys,
  type Operation,
  putOperation,
} from "../../../src/operations/command.ts";
import { isReadOperation, isTxnOperation } from "../../../src/operations/declarations.ts";
import { operationKinds } from "../../../src/operations/encoding.ts";
import { packRequests } from "../../../src/operations/messages.ts";
import { questionTopics } from "../../../src/operations/queues/queue-operations.ts";
import { prefixGrants } from "../../../src/operations/rights.ts";
import { watchFiltersSchema, watchRequestSchema } from "../../../src/operations/watch-messages.ts";
import { localAddressFor } from "../../../src/platform/client-socket.ts";
import { parseSecret } from "../../../src/platform/secret-text.ts";
import { openSecureSocket } from "../../../src/platform/secure-socket.ts";
import { activityRequestSchema } from "../../../src/protocol/activity.ts";
import { adminRequestSchema, adminResponseSchema } from "../../../src/protocol/admin-messages.ts";
import { backupRequestSchema } from "../../../src/protocol/backup-messages.ts";
import { type DatagramKind, datagramKinds, groupOfKind } from "../../../src/protocol/datagram.ts";
import { keysOf, type RoleKeys } from "../../../src/protocol/encryption.ts";
import { statusRequestSchema } from "../../../src/protocol/status-messages.ts";

/**
 * A marker in the key names and values under `b/`. The restricted client never sends it, so finding
 * it in a response means that data has leaked.
 */
const hidden = "HIDDEN";
const value = encodeUtf8("1");

export const request = (client: Client, operation, more: Partial<Request> = {}) =>
  client.request({
    ...{ operation, consistency: "linearizable", retryOf: null, deadline: client.now + 60_000 },
    ...more,
  });

export async function replyOf(client: Client, operation, more: Partial<Request> = {}) {
  const result = await request(client, operation, more);
  if (result.kind !== "committed") throw new Error(`${operation.kind}: ${textOf(result)}`);
  return result.reply;
}

export const denialOf = (result: RequestResult) =>
  result.kind === "rejected" ? denialIn(result) : null;

const textOf = (data: unknown): string =>
  JSON.stringify(data, (_, field) => (field instanceof Uint8Array ? toBinaryString(field) : field));

const random = seededRandom(38);

export async function createKey(operator: Client, name: string, { write = [], read = [] }) {
  const key = { name, grants: prefixGrants({ read, write }), ttlMs: null, unixMs: 0, random };
  const { text } = await createNamedKey((operation) => replyOf(operator, operation), key);
  return keysOf(parseSecret(text)!);
}

export function childOf(parent: RoleKeys, { write = [], read = [] }): RoleKeys {
  const child = { grants: prefixGrants({ read, write }), ttlMs: 2 ** 47, unixMs: 0, random };
  return keysOf(parseSecret(makeChildKey(parent.of("named"), child)!)!);
}

/**
 * A placeholder for a lease ID. It is replaced with the caller's own lease in permitted operations,
 * and with another user's leases in operations that must be denied.
 */
const lease = 0.5;
const range = { prefix: "a/", from: "", to: "" };
const bounds = { prefix: "", from: "a/", to: "a/z" };
const step = putOperation("a/step", value);
const when = (compare): Operation => ({ kind: "txn", compare, success: [], failure: [] });
const always = { kind: "and", operands: [] };
const comparisons = ["a/key", range, bounds].flatMap((keys) => [
  { kind: "exists", keys },
  { kind: "number", field: "revision", keys, relation: "=", operand: 1 },
  { kind: "value", keys, relation: "=", value },
]);
const anyKey = { id: "0".repeat(32), secret: 0, createdAt: 0, expiresAt: null };

/**
 * Operations that a named key restricted to `a/` may perform. The denied cases are derived from
 * these by replacing, one at a time, each lease and each string that starts with `a/`.
 */
const permitted = {
  noop: [{}],
  abort: [{}],
  put: [step, putOperation("a/key", value, { expiry: { kind: "lease", lease } })],
  update: [{ ...step, expiry: { kind: "lease", lease } }],
  delete: [{ key: "a/key" }],
  "delete-range": [range, bounds],
  cas: [{ key: "a/key", expected: value, value }],
  get: [getOperation("a/key")],
  list: [range, bounds, { ...range, isReversed: true }].map((keys) => ({
    ...listAllKeys,
    includeValues: true,
    ...keys,
  })),
  count: [range, bounds].map((keys) => ({ ...keys, after: "", revision: 0 })),
  sizes: [range, bounds].map((keys) => ({ ...keys, after: "" })),
  history: [{ key: "a/key", before: 0, limit: 10 }],
  incr: [{ key: "a/key", by: 1 }],
  txn: [
    ...comparisons.map(when),
    when({ kind: "not", operand: { kind: "or", operands: [always, comparisons[0]] } }),
  ],
  schedule: [{ prefix: "a/due/", clock: "a/clock", unique: "a/id", delayMs: 0, value }],
  take: [{ prefix: "a/due/", clock: "a/clock", into: "a/run/", delayMs: 0, limit: 1 }],
  admit: [{ key: "a/rate", limit: 5, windowMs: 3_600_000, cost: 1 }],
  sweep: [
    { prefix: "queue/a/q/:", action: "remove", after: "" },
    { prefix: "queue/a/q/:", action: "count", after: "", state: "failed" },
    { prefix: "queue/a/q/:", action: "count", after: "", state: "failed", untilMs: 1 },
  ],
  "queue-query": ["usage", "groups", "waiting", "suspects", ...questionTopics].map((topic) => {
    const id = topic === "job" ? { id: "a" } : {};
    return { topic, prefix: "queue/a/q/:", group: "", after: "", limit: 10, ...id };
  }),
  "cache-check": [{ key: "a/1", known: 0 }],
  "tagged-put": [
    {
      key: "~boat-cache/a/pages/:1",
      value: Uint8Array.of(1),
      condition: { kind: "always" },
      expiry: null,
      tags: ["sale"],
    },
  ],
  publish: [
    { key: "~boat-channel/a/news/", count: 2, value: Uint8Array.of(1, 0, 0, 0, 7, 8) },
    { key: "~boat-channel/a/news/", count: 1, value: Uint8Array.of(7), keepMs: 60_000 },
  ],
  "lease-grant": [{ ttlMs: 3_600_000, lease: 0 }],
  "lease-keep-alive": [{ lease }],
  "leases-keep-alive": [{ leases: [lease] }],
  "lease-keys": [{ lease, after: "" }],
  "lease-revoke": [{ lease }, { lease, untilRevision: 1 }],
  leases: [{ after: 0, limit: 100 }],
  "access-read": [{ query: { kind: "self" } }],
  identity: [{}],
  time: [{}],
};

/** Operations that require a role key. */
const forbidden = {
  compact: [{ revision: 2 }],
  jump: [{ revision: 1000, compactsAlways: true }],
  "keep-history": [{ durationMs: 1 }],
  "restore-begin": [{ mark: "m", successor: null }],
  "restore-end": [{ mark: "m" }],
  access: [
    { change: { kind: "create-key", name: "more", grants: [], key: anyKey } },
    { change: { kind: "revoke-key", name: "other" } },
    { change: { kind: "revoke-all-keys" } },
    { change: { kind: "set-key-quota", name: "other", quotaBytes: 1 } },
  ],
  "access-read": [
    { query: { kind: "principals", after: "" } },
    { query: { kind: "issue", seed: new Uint8Array(32) } },
  ],
};

const operationsIn = (cases: object): Operation[] =>
  Object.entries(cases).flatMap(([kind, samples]) => samples.map((one) => ({ ...one, kind })));

/** At least one operation of each kind, which `checkAllKinds` ensures. */
export const sampleOperations = (): Operation[] => operationsIn({ ...forbidden, ...permitted });

/**
 * Returns copies of `data`, each with one leaf field replaced by one of the values that `replace`
 * returns for it.
 */
function variantsOf(data, replace: (field: unknown, name: string) => unknown[], name = "") {
  if (typeof data !== "object" || data === null || data instanceof Uint8Array)
    return replace(data, name);
  return Object.entries(data).flatMap(([key, field]) =>
    variantsOf(field, replace, key).map((variant) =>
      Array.isArray(data) ? data.with(Number(key), variant) : { ...data, [key]: variant },
    ),
  );
}

const withLease = (operation: Operation, id: number): Operation =>
  variantsOf(operation, (field) => (field === lease ? [id] : []))[0] ?? operation;

/**
 * Returns the operation in every position where it can appear: on its own, in either branch of a
 * transaction (including the branch that is not taken), and in a nested transaction.
 */
function placesOf(operation: Operation): Operation[] {
  if (!isTxnOperation(operation)) return [operation];
  const inElse = { ...when(always), success: [step], failure: [operation] };
  const inThen = { ...when(always), success: [step, operation] };
  const isAlone = !["schedule", "take", "admit", "sweep"].includes(operation.kind);
  return [...(isAlone ? [operation] : []), inThen, inElse, { ...inThen, success: [inElse] }];
}

/**
 * Runs the access checks for every kind of operation and message. `target` must contain the
 * cluster's secret. All named keys are revoked afterward, even if a check fails.
 */
export async function checkAllKinds(target: ClientTarget): Promise<void> {
  const operator = await Client.open(target);
  await using _cleanup = {
    async [Symbol.asyncDispose]() {
      await replyOf(operator, { kind: "access", change: { kind: "revoke-all-keys" } });
      operator.close();
    },
  };
  const otherKeys = await createKey(operator, "other", { write: ["b/"] });
  const other = await Client.open({ ...target, keys: otherKeys });
  const grant = async (client: Client, more = {}): Promise<number> =>
    (await replyOf(client, { kind: "lease-grant", ttlMs: 3_600_000, lease: 0 }, more)).lease;
  const [fullLease, emptyLease] = [await grant(other), await grant(other)];
  const expiry = { kind: "lease", lease: fullLease } as const;
  for (const key of ["b/key", "b/step", `b/${hidden}`, `b/due/${hidden}`])
    await replyOf(other, putOperation(key, encodeUtf8(hidden), { expiry }));
  const own = await createKey(operator, "own", { write: ["a/"] });
  const child = childOf(await createKey(operator, "parent", { write: [""] }), { write: ["a/"] });
  const state = async () => [
    await replyOf(operator, { ...listAllKeys, includeValues: true }),
    await replyOf(operator, { kind: "history", key: "b/key", before: 0, limit: 10 }),
    await replyOf(operator, { kind: "access-read", query: { kind: "principals", after: "" } }),
    // Ignore the deadlines of keys with a TTL. The list converts them to cluster time, which falls
    // behind wall-clock time whenever the leader stalls, so they can change between calls.
    (await replyOf(operator, { kind: "leases", after: 0, limit: 100 })).items.map((item) =>
      item.origin === "put" ? { ...item, deadline: null } : item,
    ),
  ];
  const foreign = (field: unknown, name: string) => {
    if (field === lease) return [fullLease, emptyLease];
    if (field === "queue/a/q/:") return ["queue/b/q/:", "queue/ab/:"];
    if (typeof field !== "string" || !field.startsWith("a/")) return [];
    // Starting at "a" or "" extends the range beyond "a/". Starting at "b/" would only shrink the
    // range, so it would not be denied.
    if (name === "from") return ["a", ""];
    return [`b/${field.slice(2)}`, "a", ...(["prefix", "to"].includes(name) ? [""] : [])].filter(
      (text) => name !== "to" || text !== "a",
    );
  };
  const refused = [
    ...operationsIn(permitted)
      .flatMap((operation) => variantsOf(operation, foreign))
      .map((operation) => withLease(operation, 2 ** 40))
      .flatMap(placesOf)
      // Listing the keys of an empty lease is allowed, because it reveals nothing.
      .filter(({ kind, lease }) => kind !== "lease-keys" || lease !== emptyLease),
    ...operationsIn(forbidden),
  ];
  expect(Object.keys({ ...permitted, ...forbidden }).sort()).toEqual(operationKinds.toSorted());
  for (const [name, keys, onBehalfOf] of [
    ["own", own],
    ["parent", child],
    ["own", target.keys, "own"],
  ] as const) {
    const client = await Client.open({ ...target, keys });
    const before = await state();
    const checks = refused.flatMap((operation) => {
      const isPlainRead = isReadOperation(operation) && operation.kind !== "access-read";
      const ways = isPlainRead ? ["linearizable", "anywhere", "stale", "logged"] : ["linearizable"];
      return ways.map(async (consistency) => {
        const result = await request(client, operation, { consistency, onBehalfOf });
        expect(denialOf(result)?.name, `${consistency} ${textOf(operation)}`).toBe(name);
        expect(textOf(result)).not.toContain(hidden);
      });
    });
    await Promise.all(checks);
    expect(await state()).toEqual(before);
    const ownLease = await grant(client, { onBehalfOf });
    for (const operation of operationsIn(permitted)) {
      const sent = placesOf(withLease(operation, ownLease))[0]!;
      const reply = await replyOf(client, sent, { onBehalfOf });
      expect(textOf(reply)).not.toContain(hidden);
      if (reply.kind === "leases-listed")
        expect(reply.items.filter(({ lease }) => [fullLease, emptyLease].includes(lease))).toEqual(
          [],
        );
    }
    client.close();
  }
  other.close();
  // A client reports the role that each node had in its last response, so ask a new client.
  const writer = await Client.open({ ...target, keys: otherKeys });
  await replyOf(writer, putOperation(`b/${hidden}`, encodeUtf8(hidden)));
  const leader = writer.report().find((node) => node.reachability.role?.kind === "leads")!;
  writer.close();
  await checkMessages(target, leader.address, { own, child });
}

const watch = { id: 1, next: 1, receiveWindow: 1 << 20, prefix: "b/" };
const backup = backupRequestSchema.encode({
  id: 1,
  query: { kind: "changes", from: 2, to: 5, skip: 0 },
});

/** Messages that reveal data under `b/` when the sender has the cluster's secret. */
const revealing: Partial<Record<DatagramKind, () => Uint8Array>> = {
  "request-batch": () => {
    const body = { kind: "read", operation: getOperation("b/key"), consistency: "stale" } as const;
    return packRequests([{ id: 1, body }], 1000)[0]!;
  },
  "watch-request": () => watchRequestSchema.encode(watch),
  "watch-filters": () =>
    watchFiltersSchema.encode({
      request: { ...watch, prefix: "a/" },
      filters: ["a/", "b/"].map((prefix) => ({ prefix, isExact: false })),
    }),
  "activity-request": () => activityRequestSchema.encode({ id: 1, after: 0, entriesAfter: 0 }),
  "backup-request": () => backup,
};

/**
 * Message kinds that a node does not answer, either because only nodes send them or because they
 * have no response.
 */
const unanswered = [
  ...["response-batch", "status-response", "admin-response", "activity-response"],
  ...["backup-response", "watch-events", "watch-part", "watch-end"],
  ...["watch-cancel", "stop-notice"],
];

async function checkMessages(target: ClientTarget, to: Address, named: Record<string, RoleKeys>) {
  const covered = [...Object.keys(revealing), ...unanswered, "status-request", "admin-request"];
  const kinds = datagramKinds.filter((kind) => groupOfKind(kind) === "client");
  expect(covered.toSorted()).toEqual(kinds.toSorted());
  for (const [kind, body] of Object.entries(revealing))
    expect(textOf(await exchange(target, to, [[kind, body]])), kind).toContain(hidden);
  const status = ["status-request", () => statusRequestSchema.encode({ id: 1 })];
  const command = { kind: "transfer", target: 99, expectedVersion: null } as const;
  const admin = ["admin-request", () => adminRequestSchema.encode({ id: 1, command })];
  for (const keys of Object.values(named)) {
    const send = (messages) => exchange({ ...target, keys }, to, messages);
    for (const message of [...Object.entries(revealing), status])
      expect(textOf(await send([message])), message[0]).not.toContain(hidden);
    expect(adminResponseSchema.decode((await send([admin])).body)?.outcome).toEqual({
      kind: "refused",
      reason: "not-permitted",
    });
    const others = unanswered.flatMap((kind) =>
      Object.values(revealing).map((body) => [kind, body]),
    );
    for (let at = 0; at < others.length; at += 20)
      expect((await send([...others.slice(at, at + 20), status])).kind).toBe("status-response");
  }
}

/**
 * Opens a new channel, resends the messages until a response arrives, and returns that response.
 */
export async function exchange(target: ClientTarget, to: Address, messages) {
  const machine = machineOf(target);
  const { promise, resolve } = Promise.withResolvers<{ kind: string; body: Uint8Array }>();
  const socket = await openSecureSocket(machine, localAddressFor(to), {
    me: { cluster: 0, node: 0, incarnation: 1 + random.below(2 ** 40) },
    keys: target.keys,
    datagramBytesMax: target.datagramBytesMax,
    onDatagram: ({ kind, body }) => resolve({ kind, body }),
  });
  let cancel = (): void => undefined;
  const send = (): void => {
    socket.send(messages.map(([kind, body]) => ({ to, receiver: 0, kind, body: body() })));
    cancel = machine.clock.scheduleAt(machine.clock.now() + 100, send);
  };
  send();
  const response = await promise;
  cancel();
  socket.close();
  return response;
}
