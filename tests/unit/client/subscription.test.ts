/**
 * Tests a client with a single watch: which events it accepts, what it requests, and when it
 * switches nodes.
 */

import { expect, test } from "bun:test";
import { type Address, formatAddress } from "../../../src/base/address.ts";
import {
  addMs,
  type Millis,
  millis,
  nodeId,
  revision as toRevision,
} from "../../../src/base/ids.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { ClientCore } from "../../../src/client/client-core.ts";
import { clientTiming } from "../../../src/client/timing.ts";
import {
  watchTiming as timing,
  type Watch,
  watchWindowBytes,
} from "../../../src/client/watches/watch.ts";
import {
  type WatchEvents,
  type WatchRequest,
  watchEndSchema,
  watchEventBytesMax,
  watchEventsSchema,
  watchFiltersSchema,
  watchRequestSchema,
} from "../../../src/operations/watch-messages.ts";
import type { DatagramKind } from "../../../src/protocol/datagram.ts";
import { statusResponseSchema } from "../../../src/protocol/status-messages.ts";
import { keyVersion } from "../../support/harness/key-versions.ts";

const cluster = 9;
const addressOf = (id: number): Address => ({ host: "127.0.0.1", port: 7100 + id });

type SentRequest = { readonly node: number; readonly request: WatchRequest };

class Harness {
  now: Millis = millis(0);
  readonly client: ClientCore;
  readonly watch: Watch;
  /** The watch requests that the client has sent, oldest first. */
  readonly requests: SentRequest[] = [];
  cancelled = 0;
  datagramCount = 0;
  /**
   * If true, no process is listening at any address. The kernel does not report which node refused
   * a datagram.
   */
  isRefusing = false;
  /** The ID and members of the cluster that answers status requests. */
  status = { cluster, members: [] as readonly number[] };
  /** The status that every node sends, if it is not the one that `status` describes. */
  statusText: string | null = null;
  statusRequests = 0;
  /** The nodes that have reported which store they have. */
  readonly introduced = new Set<number>();

  constructor(size = 3, from = 5) {
    const nodes = Array.from({ length: size }, (_, at) => ({
      id: nodeId(at + 1),
      address: addressOf(at + 1),
    }));
    const options = {
      nodes,
      cluster,
      datagramBytesMax: 60_000,
    };
    this.client = new ClientCore({ ...options, random: seededRandom(3) }, this.now);
    this.watch = this.client.watches.add({ prefix: "", from: toRevision(from) }, this.now);
    this.flush();
  }

  get last(): SentRequest {
    return this.requests.at(-1)!;
  }

  flush(): void {
    const { datagrams } = this.client.drainOutput();
    this.datagramCount += datagrams.length;
    if (this.isRefusing) {
      for (const _ of datagrams) this.client.onConnectionRefused(null, this.now);
      // A real socket would call the client again immediately, so the harness does too.
      if (datagrams.length > 0 && this.datagramCount < 10_000) this.flush();
      return;
    }
    for (const { to, kind, body } of datagrams) {
      if (kind === "watch-cancel") this.cancelled += 1;
      if (kind === "status-request") this.#answerStatus(to.port - 7100);
      const node = to.port - 7100;
      if (kind === "watch-request")
        this.requests.push({ node, request: watchRequestSchema.decode(body)! });
      if (kind === "watch-filters")
        this.requests.push({ node, request: watchFiltersSchema.decode(body)!.request });
    }
  }

  advance(ms: number): void {
    const end = addMs(this.now, ms);
    while (this.now < end) {
      this.now = addMs(this.now, 10);
      this.client.tick(this.now);
      this.flush();
    }
  }

  #answerStatus(node: number): void {
    const { cluster, members } = this.status;
    this.statusRequests += 1;
    if (members.length === 0 && this.statusText === null) return;
    const addresses = members.map((id) => `(${id} "${formatAddress(addressOf(id))}")`);
    const text = this.statusText ?? `(node ${node} (addresses ${addresses.join(" ")}))`;
    this.receive(node, "status-response", statusResponseSchema.encode({ id: 0, text }), cluster);
  }

  /**
   * Delivers a status from `node`. The client accepts events only from nodes whose status it has
   * seen.
   */
  introduce(node: number): void {
    this.introduced.add(node);
    const text = `(node ${node})`;
    this.receive(node, "status-response", statusResponseSchema.encode({ id: 0, text }));
  }

  receive(node: number, kind: DatagramKind, body: Uint8Array, from = cluster): void {
    const sender = { cluster: from, node: nodeId(node), incarnation: 1, role: "client" } as const;
    if (!this.introduced.has(node)) this.introduce(node);
    this.client.receive({ from: addressOf(node), sender, kind, body }, this.now);
    this.flush();
  }

  /** Delivers a batch from `node` that contains one put for each revision from `from` to `to`. */
  batch(node: number, from: number, to: number, parts: Partial<WatchEvents> = {}): void {
    const { id } = this.last.request;
    const events = Array.from({ length: Math.max(0, to - from + 1) }, (_, at) =>
      keyVersion("k", from + at, "v"),
    );
    const ends = {
      ...{ from: toRevision(from), to: toRevision(to), current: toRevision(Math.max(to, 99)) },
    };
    this.receive(
      node,
      "watch-events",
      watchEventsSchema.encode({ id, ...ends, ageMs: 0, events, ...parts }),
    );
  }

  end(node: number, reason: "compacted" | "busy", first: number): void {
    const { id } = this.last.request;
    this.receive(
      node,
      "watch-end",
      watchEndSchema.encode({ id, reason, firstAvailable: toRevision(first) }),
    );
  }

  get revisions(): readonly number[] {
    return this.client.watches.drainEvents(this.watch, this.now).map(({ revision }) => revision);
  }
}

test("contiguous batches are accepted and acknowledged, batches after a gap are held back, and duplicates are skipped", () => {
  const harness = new Harness();
  const { node } = harness.last;
  harness.batch(node, 5, 7);
  expect(harness.last.request.next).toBe(toRevision(8));
  harness.batch(node, 10, 12);
  expect(harness.client.watches.counters.gaps).toBe(1);
  expect(Number(harness.watch.next)).toBe(8);
  harness.batch(node, 6, 9);
  expect(harness.last.request.next).toBe(toRevision(13));
  harness.batch(node, 5, 7);
  expect(harness.client.watches.counters.duplicates).toBe(1);
  harness.batch(node, 10, 12);
  expect(harness.revisions).toEqual([5, 6, 7, 8, 9, 10, 11, 12]);
  expect(Number(harness.watch.next)).toBe(13);
});

test("events are held back until their node has reported which store it has", () => {
  const harness = new Harness();
  const { node } = harness.last;
  harness.introduced.add(node);
  harness.batch(node, 5, 7);
  expect(harness.revisions).toEqual([]);
  harness.introduce(node);
  expect(harness.revisions).toEqual([5, 6, 7]);
});

test("a range of revisions without events still advances the watch", () => {
  const harness = new Harness();
  harness.batch(harness.last.node, 5, 40, { events: [] });
  expect(Number(harness.watch.next)).toBe(41);
  expect(harness.revisions).toEqual([]);
});

test("after a node goes silent, the watch resumes on another node and is canceled on the first", () => {
  const harness = new Harness();
  const { node } = harness.last;
  harness.batch(node, 5, 7);
  harness.advance(timing.silentMs + 20);
  expect(harness.last.node).not.toBe(node);
  expect(harness.last.request.next).toBe(toRevision(8));
  expect(harness.cancelled).toBe(1);
  // A late batch from the first node is still accepted.
  harness.batch(node, 8, 9);
  harness.batch(harness.last.node, 8, 11);
  expect(harness.revisions).toEqual([5, 6, 7, 8, 9, 10, 11]);
});

test("the watch switches nodes early if its node has never responded, and immediately if the connection is refused", () => {
  const silent = new Harness();
  const first = silent.last.node;
  silent.advance(timing.firstResponseMs + 20);
  expect(silent.last.node).not.toBe(first);
  const refused = new Harness();
  const { node } = refused.last;
  refused.client.onConnectionRefused(addressOf(node), refused.now);
  refused.flush();
  expect(refused.last.node).not.toBe(node);
});

test("the client backs off if all nodes refuse connections", () => {
  const harness = new Harness();
  let refused = 0;
  for (let turns = 0; turns < 100; turns++) {
    for (; refused < Math.min(harness.requests.length, 1000); refused++) {
      harness.client.onConnectionRefused(addressOf(harness.last.node), harness.now);
      harness.flush();
    }
    harness.advance(10);
  }
  // Each of the three nodes is tried at most once every 100 ms for one second.
  expect(harness.requests.length).toBeLessThanOrEqual(31);
  expect(new Set(harness.requests.map(({ node }) => node)).size).toBe(3);
});

test("the watch switches away from a lagging node, unless there is no other node", () => {
  for (const [size, outcome] of [
    [3, "left"],
    [1, "kept"],
  ] as const) {
    const harness = new Harness(size);
    const { node } = harness.last;
    for (let passed = 0; passed <= timing.laggingMs; passed += 100) {
      if (harness.last.node === node) harness.batch(node, 5, 4, { ageMs: null });
      harness.advance(100);
    }
    expect(harness.client.watches.counters.nodeSwitches > 0 ? "left" : "kept").toBe(outcome);
  }
});

test("the time for which the client was blocked does not count against a lagging node", () => {
  const harness = new Harness();
  const { node } = harness.last;
  harness.batch(node, 5, 4, { ageMs: null });
  harness.now = addMs(harness.now, 5 * timing.laggingMs);
  harness.advance(10);
  expect(harness.client.watches.counters.nodeSwitches).toBe(0);
  for (let passed = 0; passed <= timing.laggingMs && harness.last.node === node; passed += 100) {
    harness.batch(node, 5, 4, { ageMs: null });
    harness.advance(100);
  }
  expect(harness.client.watches.counters.nodeSwitches).toBe(1);
});

test("the watch gives up on a lagging node sooner if another node has already compacted the next revision", () => {
  for (const [isCompacted, ms] of [
    [false, timing.laggingMs],
    [true, timing.firstResponseMs],
  ] as const) {
    const harness = new Harness();
    harness.status = { cluster, members: [1, 2, 3] };
    if (isCompacted) harness.end(harness.last.node, "compacted", 30);
    const { node } = harness.last;
    const switches = harness.client.watches.counters.nodeSwitches;
    harness.batch(node, 5, 4, { ageMs: null });
    let passed = 0;
    for (; harness.client.watches.counters.nodeSwitches === switches; passed += 10) {
      harness.batch(node, 4, 3, { ageMs: null });
      harness.advance(10);
    }
    expect(passed).toBe(ms);
  }
});

test("after a long time without events, the watch tries another node if there is one", () => {
  for (const [size, outcome] of [
    [3, "left"],
    [1, "kept"],
  ] as const) {
    const harness = new Harness(size);
    const { node } = harness.last;
    const sendKeepAlives = (ms: number) => {
      for (let passed = 0; passed < ms; passed += 100) {
        if (harness.last.node === node) harness.batch(node, 5, 4);
        harness.advance(100);
      }
    };
    sendKeepAlives(timing.idleMs - 200);
    expect(harness.client.watches.counters.nodeSwitches).toBe(0);
    sendKeepAlives(400);
    expect(harness.client.watches.counters.nodeSwitches > 0 ? "left" : "kept").toBe(outcome);
  }
});

test("the client sends only a few datagrams while every node refuses connections", () => {
  for (const [size, isConnected] of [
    [1, false],
    [3, false],
    [3, true],
  ] as const) {
    const harness = new Harness(size);
    if (isConnected) harness.batch(harness.last.node, 5, 7);
    harness.isRefusing = true;
    harness.datagramCount = 0;
    harness.advance(1000);
    expect(harness.datagramCount).toBeLessThanOrEqual(size * 10 + 5);
  }
});

test("after a connection refusal from an unknown address, the watch promptly checks that its own node responds", () => {
  const harness = new Harness();
  harness.batch(harness.last.node, 5, 5);
  harness.advance(10);
  const count = harness.requests.length;
  harness.client.onConnectionRefused(null, harness.now);
  harness.advance(timing.retryMs);
  expect(harness.requests).toHaveLength(count + 1);
  expect(harness.client.watches.counters.nodeSwitches).toBe(0);
});

test("the watch fails over to a member that was not in the client's configuration", () => {
  const harness = new Harness(1);
  harness.status = { cluster, members: [2, 3] };
  harness.batch(1, 5, 7);
  // Node 1 leaves the cluster right after its first batch.
  harness.status = { cluster, members: [] };
  for (let waited = 0; harness.last.node === 1 && waited < 5_000; waited += 100)
    harness.advance(100);
  expect([2, 3]).toContain(harness.last.node);
  expect(harness.last.request.next).toBe(toRevision(8));
});

test("the watch does not end with `compacted` if a newly discovered member still has the next revision", () => {
  const harness = new Harness(1);
  harness.status = { cluster, members: [1, 2] };
  harness.end(1, "compacted", 30);
  expect(harness.watch.ended).toBeNull();
  harness.advance(200);
  if (harness.last.node === 1) harness.end(1, "compacted", 30);
  harness.batch(2, 5, 6);
  expect(harness.revisions).toEqual([5, 6]);
});

test.each([
  ["has no port", '(1 "127.0.0.1:0")'],
  ["knows only a wildcard address", ""],
])("a single node that %s can end a watch, and is asked for its members once", (_, address) => {
  const text = `(node 1 (addresses ${address}) (store (revision 99)))`;
  for (const [reason, kind] of [
    ["compacted", "compacted"],
    ["busy", "refused"],
  ] as const) {
    const harness = new Harness(1);
    harness.statusText = text;
    for (let revision = 5; revision < 20; revision++) harness.batch(1, revision, revision);
    expect(harness.statusRequests).toBe(1);
    harness.advance(10);
    harness.end(1, reason, 30);
    expect(harness.watch.ended?.kind).toBe(kind);
  }
});

test.each(["rejects it", "refuses connections", "is silent"])(
  "while the node %s, the watch backs off, is reported once per outage, and then resumes",
  (failure) => {
    const harness = new Harness(1);
    let reports = 0;
    harness.client.watches.onUnserved = () => void reports++;
    // The watch needs filters, and the status never completes the member list.
    harness.client.watches.remove(harness.watch);
    harness.client.watches.add({ prefix: "k", isExact: true, from: toRevision(5) }, harness.now);
    harness.statusText = "(node 1 (supported-level 5))";
    harness.flush();
    const failFor = (ms: number): number => {
      const before = harness.requests.length;
      harness.isRefusing = failure === "refuses connections";
      harness.datagramCount = 0;
      for (let passed = 0, seen = before; passed < ms; passed += 10) {
        harness.advance(10);
        if (failure !== "rejects it" || seen === harness.requests.length) continue;
        seen = harness.requests.length;
        harness.end(1, "compacted", 30);
        expect(harness.client.watches.step(harness.now)).toBeGreaterThan(harness.now);
      }
      return harness.isRefusing ? harness.datagramCount : harness.requests.length - before;
    };
    for (const outage of [1, 2]) {
      expect(failFor(2000)).toBeWithin(10, 25);
      failFor(timing.unservedMs - 2100);
      expect(reports).toBe(outage - 1);
      failFor(3000);
      expect(failFor(10_000)).toBeWithin(10, 22);
      expect(reports).toBe(outage);
      harness.isRefusing = false;
      harness.advance(timing.keepAliveMs);
      harness.batch(1, 5, 4);
      harness.advance(failure === "is silent" ? timing.silentMs : timing.keepAliveMs);
    }
  },
);

test("the watch ends if a different cluster responds at its nodes' addresses", () => {
  const harness = new Harness();
  harness.batch(harness.last.node, 5, 7);
  harness.status = { cluster: 99, members: [1] };
  harness.advance(timing.silentMs + clientTiming.replacedMs + 1_000);
  const by = { kind: "other-cluster", cluster: 99 } as const;
  expect(harness.watch.ended).toEqual({ kind: "replaced", next: toRevision(8), by });
});

test("the watch ends if an up-to-date node is at an earlier revision than the events already received", () => {
  const harness = new Harness(1);
  harness.batch(1, 5, 70);
  const empty = { current: toRevision(20), events: [] };
  const receiveFor = (ms: number, ageMs: number | null) => {
    for (let passed = 0; passed < ms; passed += 500) {
      harness.batch(1, 71, 70, { ...empty, ageMs });
      harness.advance(500);
    }
  };
  // A lagging follower does not prove that the store was replaced.
  receiveFor(clientTiming.replacedMs + 1_000, null);
  expect(harness.watch.ended).toBeNull();
  receiveFor(clientTiming.replacedMs + 1_000, 60);
  const by = { kind: "older-store", last: toRevision(20) } as const;
  expect(harness.watch.ended).toEqual({ kind: "replaced", next: toRevision(71), by });
});

test.each([
  ["one node", false],
  ["all nodes", true],
])(
  "with an older store on %s, the watch checks the other nodes and ends only if they all agree",
  (_, isEverywhere) => {
    const harness = new Harness();
    const first = harness.last.node;
    harness.batch(first, 5, 70);
    let previous = first;
    for (let passed = 0; passed < clientTiming.replacedMs + 2_000; passed += 100) {
      const { node } = harness.last;
      const current = toRevision(node === first || isEverywhere ? 20 : 70);
      // A node's first response does not report how up to date its store is.
      harness.batch(node, 71, 70, { current, events: [], ageMs: node === previous ? 60 : null });
      previous = node;
      harness.advance(100);
    }
    expect(harness.watch.ended !== null).toBe(isEverywhere);
  },
);

test("delayed batches are not mistaken for an older store", () => {
  const harness = new Harness(1);
  harness.batch(1, 5, 70);
  for (let late = 20; late < 40; late++) {
    harness.batch(1, late + 1, late, { current: toRevision(late), events: [], ageMs: 60 });
    harness.advance(500);
  }
  expect(harness.watch.ended).toBeNull();
});

test("the watch ends only if all nodes have compacted the next revision, and reports the first available revision", () => {
  const harness = new Harness();
  harness.status = { cluster, members: [1, 2, 3] };
  harness.end(harness.last.node, "compacted", 30);
  expect(harness.watch.ended).toBeNull();
  harness.end(harness.last.node, "compacted", 20);
  harness.batch(harness.last.node, 5, 6);
  expect(harness.revisions).toEqual([5, 6]);
  for (const first of [30, 20, 25]) {
    harness.end(harness.last.node, "compacted", first);
    harness.advance(200);
  }
  expect(harness.watch.ended).toEqual({
    kind: "compacted",
    next: toRevision(7),
    first: toRevision(20),
  });
});

test("an outdated compaction report from one node does not end the watch when the other nodes later go silent", () => {
  const harness = new Harness();
  harness.status = { cluster, members: [1, 2, 3] };
  harness.end(harness.last.node, "compacted", 50);
  harness.batch(harness.last.node, 5, 40);
  harness.advance(4 * timing.silentMs);
  expect(harness.watch.ended).toBeNull();
  harness.batch(harness.last.node, 41, 42);
  expect(harness.revisions.at(-1)).toBe(42);
});

test("the watch switches away from a busy node, and ends when all nodes are busy", () => {
  const harness = new Harness();
  harness.status = { cluster, members: [1, 2, 3] };
  harness.end(harness.last.node, "busy", 0);
  harness.end(harness.last.node, "busy", 0);
  harness.batch(harness.last.node, 5, 4);
  const asked = new Set<number>();
  for (let turn = 0; turn < 3; turn++) {
    expect(harness.watch.ended).toBeNull();
    asked.add(harness.last.node);
    harness.end(harness.last.node, "busy", 0);
  }
  expect(asked.size).toBe(3);
  expect(harness.watch.ended).toEqual({ kind: "refused", next: toRevision(5) });
});

test("unread events shrink the receive window, and the client reports it immediately when the window grows again", () => {
  const harness = new Harness();
  const { node } = harness.last;
  const value = new Uint8Array(700_000);
  harness.batch(node, 5, 5, { events: [{ ...keyVersion("k", 5, ""), value }] });
  expect(harness.last.request.receiveWindow).toBe(
    watchWindowBytes - watchEventBytesMax({ key: "k", value }),
  );
  expect(harness.revisions).toEqual([5]);
  harness.flush();
  expect(harness.last.request.receiveWindow).toBe(watchWindowBytes);
  const count = harness.requests.length;
  expect(harness.revisions).toEqual([]);
  harness.flush();
  expect(harness.requests).toHaveLength(count);
});

test("invalid datagrams and batches for other watches are ignored", () => {
  const harness = new Harness();
  const { node } = harness.last;
  harness.batch(node, 5, 9, { id: 1 });
  harness.receive(node, "watch-events", new Uint8Array([1, 2, 3]));
  expect(Number(harness.watch.next)).toBe(5);
  expect(harness.revisions).toEqual([]);
});

test("batches after a gap are delivered in numeric revision order, so 9 comes before 10", () => {
  const harness = new Harness();
  const { node } = harness.last;
  harness.batch(node, 10, 11);
  harness.batch(node, 8, 9);
  harness.batch(node, 5, 7);
  expect(harness.revisions).toEqual([5, 6, 7, 8, 9, 10, 11]);
});
