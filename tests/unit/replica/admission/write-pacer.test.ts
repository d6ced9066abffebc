/** Tests that a burst of writes waits for the watchers that keep reading, and for no others. */
import { expect, test } from "bun:test";
import { revision } from "../../../../src/base/ids.ts";
import {
  type Operation,
  putOperation,
  type StoreCommand,
} from "../../../../src/operations/command.ts";
import {
  type WatchRequest,
  watcherLimits,
  watchRequestSchema,
} from "../../../../src/operations/watch-messages.ts";
import type { ReplicaInput } from "../../../../src/replica/inputs-and-effects.ts";
import { encodeRequestBatch } from "../../../support/harness/batches.ts";
import {
  fromClient,
  LoneReplica,
  type ReplicaOutput,
  writeRequest,
} from "../../../support/harness/lone-replica.ts";

const value = new Uint8Array(32 << 10);
/** Eight values fill this window. */
const receiveWindow = 256 << 10;
const [publisher, other] = [1, 2];
const emptyRevision = 1;

/** A single node with one watcher. Its publisher can write one value per millisecond. */
class Scene {
  readonly node: LoneReplica;
  ms = 0;
  written = 0;
  acknowledged = 0;
  /** The most values by which the watcher has been behind. */
  lagMax = 0;
  /** The watcher acknowledges one value at this interval, and advertises this window. */
  watcher = { intervalMs: Number.POSITIVE_INFINITY, receiveWindow };
  #received = 0;
  /** Inputs that share a turn with the next request. */
  #before: ReplicaInput[] = [];
  #lastId = 0;
  #awaitedId: number | null = null;
  readonly #answered = new Set<number>();
  readonly #sessions = new Map<number, { session: number; sequence: number }>();

  constructor(pacesWrites = true) {
    this.node = new LoneReplica({ peers: 1, pacesWrites });
    this.#settle(this.node.wait(5000));
    for (const client of [publisher, other]) {
      this.#send(client, { kind: "register", nonce: client });
      this.#sessions.set(client, { session: this.node.replica.applied, sequence: 0 });
    }
    this.#acknowledge();
  }

  /** Returns a function that tells whether the write has been answered. */
  write(client: number, operation: Operation): () => boolean {
    const id = this.#send(client, this.#command(client, operation));
    return () => this.#answered.has(id);
  }

  writeAtOnce(count: number, operation: Operation): void {
    const commands = Array.from({ length: count }, () => this.#command(other, operation));
    this.#send(other, ...commands);
  }

  /** Delivers an acknowledgement of `count` values and a write in a single turn. */
  acknowledgeAndWrite(count: number): () => boolean {
    this.acknowledged += count;
    this.#before = [fromClient("watch-request", watchRequestSchema.encode(this.#watchRequest))];
    return this.write(publisher, putOperation("news", value));
  }

  /** Runs until `count` more values are written, and returns how long that took. */
  publish(count: number): number {
    const [start, total] = [this.ms, this.written + count];
    while (this.written < total) this.step();
    return this.ms - start;
  }

  /** Runs until one of the publisher's writes is waiting. */
  publishUntilHeld(): void {
    do this.step();
    while (this.#awaitedId === null);
  }

  step(): void {
    expect(++this.ms).toBeLessThan(3000);
    this.#settle(this.node.wait(1));
    if (this.ms % this.watcher.intervalMs === 0 && this.acknowledged < this.#received) {
      this.acknowledged += 1;
      this.#acknowledge();
    }
    if (this.#awaitedId === null) {
      this.write(publisher, putOperation("news", value));
      this.#awaitedId = this.#lastId;
    }
    if (!this.#answered.has(this.#awaitedId)) return;
    this.#awaitedId = null;
    this.written += 1;
    this.lagMax = Math.max(this.lagMax, this.written - this.acknowledged);
  }

  get #watchRequest(): WatchRequest {
    const next = revision(emptyRevision + this.acknowledged + 1);
    return { id: 1, prefix: "news", next, receiveWindow: this.watcher.receiveWindow };
  }

  #acknowledge(): void {
    this.#settle(this.node.watch(this.#watchRequest));
  }

  #command(client: number, operation: Operation): StoreCommand {
    const ids = this.#sessions.get(client)!;
    ids.sequence += 1;
    return { kind: "request", ...ids, acknowledged: 1, operation };
  }

  #send(client: number, ...commands: readonly StoreCommand[]): number {
    const body = encodeRequestBatch(commands.map((one) => writeRequest(++this.#lastId, one)));
    const from = { host: "127.0.0.1", port: client };
    this.#settle(
      this.node.handle(...this.#before.splice(0), fromClient("request-batch", body, { from })),
    );
    return this.#lastId;
  }

  #settle({ responses, batches }: ReplicaOutput): void {
    for (const { id, outcome } of responses) {
      expect(outcome.kind).toBe("replied");
      this.#answered.add(id);
    }
    for (const { events } of batches)
      this.#received = Math.max(this.#received, (events.at(-1)?.revision ?? 0) - emptyRevision);
    if (this.node.syncsInFlight > 0) this.#settle(this.node.finishSync());
  }
}

function sceneWith(watcher: Partial<Scene["watcher"]>, pacesWrites = true): Scene {
  const scene = new Scene(pacesWrites);
  Object.assign(scene.watcher, watcher);
  return scene;
}

test.each([1, 4, 10])("a burst keeps pace with a watcher that reads a value every %d ms", (ms) => {
  const scene = sceneWith({ intervalMs: ms });
  expect(scene.publish(40)).toBeLessThanOrEqual(Math.max(40, 32 * ms));
  // Besides its window, the watcher can be behind by the steps of two adjacent periods.
  expect(scene.lagMax).toBeLessThanOrEqual(8 + 2 * 4);
});

test("a node that is not embedded does not wait for its watchers", () => {
  expect(sceneWith({ intervalMs: 10 }, false).publish(24)).toBe(24);
});

test("however slow the watcher is, a client writes 128 KiB every 64 ms", () => {
  const scene = sceneWith({ intervalMs: 30 });
  scene.publish(17);
  expect(scene.publish(8)).toBeWithin(2 * 64 - 4, 2 * 64 + 4);
});

test("a watcher that never responds costs at most one pause, even when its events are resent", () => {
  const scene = sceneWith({});
  expect(scene.publish(20)).toBeWithin(40, 20 + 64);
  for (let count = 0; count < 4; count++) {
    scene.node.wait(150);
    expect(scene.publish(6)).toBe(6);
  }
  expect(scene.node.replica.counters.get("watch-resends")).toBeGreaterThan(0);
});

test("a burst waits 200 ms for a watcher that stops, and then runs at full speed", () => {
  const scene = sceneWith({ intervalMs: 2 });
  scene.publish(24);
  scene.watcher.intervalMs = Number.POSITIVE_INFINITY;
  expect(scene.publish(20)).toBeWithin(190, 220);
  expect(scene.publish(10)).toBe(10);
});

test("a burst does not wait for an application that reads slowly", () => {
  const scene = sceneWith({ intervalMs: 10, receiveWindow: 1 });
  scene.publish(10);
  while (scene.ms < 70) scene.step();
  expect(scene.publish(24)).toBe(24);
});

test("a watcher on a slow link holds a burst for only a part of the time", () => {
  const scene = sceneWith({ intervalMs: 100 });
  while (scene.ms < 80) scene.step();
  scene.ms = 99;
  expect(scene.publish(20)).toBeWithin(30, 20 + 55);
});

test("other clients and lease renewals pass a burst that is waiting", () => {
  const scene = sceneWith({ intervalMs: 10 });
  scene.publishUntilHeld();
  const { written } = scene;
  expect(scene.write(other, putOperation("other", new Uint8Array(100)))()).toBe(true);
  expect(scene.write(publisher, { kind: "lease-keep-alive", lease: 1 })()).toBe(true);
  expect([scene.written, scene.node.replica.clientService.admission.writeCount]).toEqual([
    written,
    1,
  ]);
});

test("the node wakes up when a pause ends, and a stopping node does not pause", () => {
  const scene = sceneWith({ intervalMs: 10 });
  scene.publish(24);
  scene.publishUntilHeld();
  const { node } = scene;
  const { admission } = node.replica.clientService;
  expect(node.last!.hasWork).toBe(false);
  expect(node.replica.clientService.nextDeadline() - node.replica.state.now).toBeWithin(1, 64);
  node.handle({ kind: "prepare-stop" });
  expect(admission.writes.isEmpty).toBe(true);
});

test("a burst continues as soon as its watcher has caught up", () => {
  const scene = sceneWith({ intervalMs: 1000 });
  scene.publishUntilHeld();
  scene.watcher.intervalMs = 1;
  expect(scene.publish(20)).toBeLessThan(24);
});

test("a watcher that responds after a long silence is waited for in the same turn", () => {
  const scene = sceneWith({});
  scene.publish(24);
  expect(scene.acknowledgeAndWrite(4)()).toBe(false);
});

test("a watcher earns no waiting by repeating an acknowledgement", () => {
  const scene = sceneWith({});
  scene.publish(24);
  scene.acknowledgeAndWrite(4);
  scene.node.wait(200);
  scene.publish(4);
  expect(scene.acknowledgeAndWrite(0)()).toBe(true);
});

test("a burst waits for a watcher whose whole queue is in flight", () => {
  const scene = sceneWith({});
  scene.writeAtOnce(watcherLimits.queueMax, putOperation("news", new Uint8Array(1)));
  expect(scene.write(publisher, putOperation("news", new Uint8Array(128 << 10)))()).toBe(true);
  expect(scene.write(publisher, putOperation("news", new Uint8Array(1)))()).toBe(false);
});

test("the time in which an fsync blocks the node does not count as a pause", () => {
  const scene = sceneWith({ intervalMs: 30 });
  scene.publish(17);
  scene.node.replica.clientService.admission.scaleTurns(50, true);
  expect(scene.publish(4)).toBeWithin(64 + 50 - 4, 64 + 50 + 4);
});
