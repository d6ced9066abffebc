/**
 * Makes calls through a client's window, and checks the order of the calls on each key (I34). The
 * truth comes from what the servers apply, and the checker finds conflicts without the window's code.
 */
import { addMs } from "../../../../src/base/ids.ts";
import { type Call, createCall } from "../../../../src/client/call.ts";
import { formatRequestId, type RequestResult } from "../../../../src/client/request.ts";
import { backlogLimits } from "../../../../src/client/window/backlog.ts";
import { CallWindow } from "../../../../src/client/window/call-window.ts";
import {
  type Compare,
  isInRange,
  type KeyRange,
  type Operation,
  type Reply,
} from "../../../../src/operations/command.ts";
import { canChangeStore } from "../../../../src/operations/declarations.ts";
import { decodeCommand } from "../../../../src/operations/encoding.ts";
import type { Replica } from "../../../../src/replica/replica.ts";
import type { SimClient } from "../../../../src/simulator/client.ts";
import type { SimCluster } from "../../../../src/simulator/cluster.ts";
import { storeOf } from "../../../../src/simulator/server.ts";
import { Violation } from "../checkers/invariants.ts";

/** The first log entry that has used up a request ID. */
type Execution = {
  /** Counts the executions in the order of the log, across all stores. */
  readonly position: number;
  readonly index: number;
  readonly store: number;
  readonly isCanceled: boolean;
  /** The revision of each watched key after the entry, or 0 if the key does not exist. */
  readonly revisions: ReadonlyMap<string, number>;
};

/** Records what the servers apply. Create it before they start. */
export class Executions {
  readonly byRequest = new Map<string, Execution>();
  /** Increase it when the store is replaced. */
  store = 0;
  /** The keys whose marker read has run again at a later index, because the client has retried it. */
  readonly rereadKeys = new Set<string | KeyRange>();
  readonly keys: readonly string[];

  constructor(cluster: SimCluster, watchedKeys: readonly string[]) {
    this.keys = watchedKeys;
    const observed = new WeakSet<Replica>();
    for (const server of cluster.servers.values()) {
      const beforeStep = (): void => {
        const { replica } = server;
        if (replica !== null && !observed.has(replica)) this.#observe(replica);
        if (replica !== null) observed.add(replica);
      };
      server.hooks.push({ beforeStep });
    }
  }

  #observe(replica: Replica): void {
    const { machine } = replica;
    const apply = machine.apply.bind(machine);
    machine.apply = (bytes, at, decoded) => {
      const reply = apply(bytes, at, decoded) as Reply | null;
      const command = decodeCommand(bytes);
      if (command?.kind !== "request" || reply === null || isUnexecuted(reply)) return reply;
      const id = formatRequestId(command);
      const first = this.byRequest.get(id);
      if (first !== undefined) {
        if (at.index > first.index && !canChangeStore(command.operation))
          for (const key of keysOfMarkerRead(command.operation)) this.rereadKeys.add(key);
        return reply;
      }
      const { keys } = storeOf(replica);
      this.byRequest.set(id, {
        position: this.byRequest.size,
        index: at.index,
        store: this.store,
        isCanceled: command.operation.kind === "noop" || reply.kind === "denied",
        revisions: new Map(this.keys.map((key) => [key, keys.peek(key)?.revision ?? 0])),
      });
      return reply;
    };
  }
}

const isUnexecuted = ({ kind }: Reply): boolean =>
  kind === "session-unknown" || kind === "already-acknowledged" || kind === "window-exceeded";

export type CheckedCall = {
  readonly number: number;
  readonly operation: Operation;
  readonly written: readonly (string | KeyRange)[];
  readonly read: readonly (string | KeyRange)[];
  record: Call | null;
  result: RequestResult | null;
  isAborted: boolean;
};

type CallOptions = {
  readonly timeoutMs?: number | undefined;
  readonly consistency?: "linearizable" | "stale";
  readonly onResult?: (result: RequestResult) => void;
};

export class OrderChecker {
  readonly window: CallWindow;
  readonly calls: CheckedCall[] = [];
  /** The calls that have neither a result nor been removed. */
  openCount = 0;
  readonly #cluster: SimCluster;
  readonly #executions: Executions;
  /** For each piece of work that has ended: its calls, and the number of executions at its end. */
  readonly #ends: { readonly calls: readonly CheckedCall[]; readonly position: number }[] = [];

  constructor(cluster: SimCluster, client: SimClient, executions: Executions) {
    this.window = new CallWindow(client.windowHost());
    this.#cluster = cluster;
    this.#executions = executions;
  }

  call(operation: Operation, options: CallOptions = {}): CheckedCall {
    const { timeoutMs, consistency = "linearizable", onResult } = options;
    const call: CheckedCall = {
      number: this.calls.length,
      operation,
      written: keysOf(operation, ["put", "update", "delete", "incr", "delete-range"]),
      read: keysOf(operation, ["get", "compare"]),
      record: null,
      result: null,
      isAborted: false,
    };
    this.calls.push(call);
    this.openCount += 1;
    const deadline = addMs(this.#cluster.clock.now(), timeoutMs ?? backlogLimits.defaultTimeoutMs);
    call.record = createCall(operation, deadline, { consistency });
    call.record.timeout = timeoutMs === undefined ? "default" : "fixed";
    call.record.timeoutMs = timeoutMs;
    this.window.submit(call.record, (result) => {
      this.openCount -= 1;
      call.result = result;
      onResult?.(result);
    });
    return call;
  }

  abort(call: CheckedCall): void {
    if (call.result !== null || call.isAborted) return;
    call.isAborted = true;
    if (this.window.cancel(call.record!)) this.openCount -= 1;
  }

  /** Starts a piece of work, such as holding a lock. The returned function ends it. */
  startWork(): () => void {
    const guard = { validUntil: Number.POSITIVE_INFINITY };
    const first = this.calls.length;
    this.window.addGuard(guard);
    return () => {
      const calls = this.calls.slice(first);
      this.openCount += 1;
      this.window.afterWrites(guard, () => {
        this.openCount -= 1;
        this.window.removeGuard(guard, "released");
        this.#ends.push({ calls, position: this.#executions.byRequest.size });
      });
    };
  }

  /** Call it once no request can take effect any more. */
  check(): void {
    const writes = this.calls.filter((call) => call.written.length > 0 && this.#executionOf(call));
    for (const write of writes) this.#checkWrite(write, writes);
    for (const call of this.calls) this.#checkReads(call, writes);
    for (const { calls, position } of this.#ends)
      for (const call of calls)
        if (call.written.length > 0 && (this.#executionOf(call)?.position ?? -1) >= position)
          fail(`${describe(call)} took effect after the end of its work`);
  }

  /** Returns null unless the call has been executed. */
  #executionOf({ result }: CheckedCall): Execution | null {
    const id = result === null || result.kind === "node-response" ? null : result.requestId;
    const execution = id && this.#executions.byRequest.get(formatRequestId(id));
    return execution?.isCanceled === false ? execution : null;
  }

  #checkWrite(write: CheckedCall, writes: readonly CheckedCall[]): void {
    if (write.result?.kind === "rejected") fail(`${describe(write)} was rejected, but executed`);
    const { position } = this.#executionOf(write)!;
    for (const earlier of writes) {
      if (earlier === write) return;
      if (this.#executionOf(earlier)!.position > position && this.#conflict(earlier, write))
        fail(`${describe(write)} took effect before ${describe(earlier)}`);
    }
  }

  #conflict(one: CheckedCall, other: CheckedCall): boolean {
    const named = [one.written, one.read].flat().filter((keys) => typeof keys === "string");
    return [...this.#executions.keys, ...named].some(
      (key) =>
        (touches(one.written, key) && touches([...other.written, ...other.read], key)) ||
        (touches(one.read, key) && touches(other.written, key)),
    );
  }

  #checkReads(call: CheckedCall, writes: readonly CheckedCall[]): void {
    const { operation, result, written, isAborted } = call;
    if (result?.kind !== "committed" || written.length > 0 || isAborted) return;
    const { reply } = result;
    if (operation.kind === "get") this.#checkRead(call, { key: operation.key, reply }, writes);
    if (operation.kind !== "txn" || reply.kind !== "transacted") return;
    for (const [at, step] of operation.success.entries())
      if (step.kind === "get")
        this.#checkRead(call, { key: step.key, reply: reply.replies[at]! }, writes);
  }

  /** A read sees the last earlier write that has succeeded, or a failed one that was made after it. */
  #checkRead(
    call: CheckedCall,
    { key, reply }: { readonly key: string; readonly reply: Reply },
    writes: readonly CheckedCall[],
  ): void {
    if (!this.#executions.keys.includes(key)) return;
    if (reply.kind !== "found" && reply.kind !== "absent")
      fail(`${describe(call)} got the reply ${reply.kind}`);
    const earlier = writes.filter((one) => one.number < call.number && touches(one.written, key));
    const last = earlier.findLastIndex(
      ({ result, isAborted }) => result?.kind === "committed" && !isAborted,
    );
    const visible = earlier.slice(Math.max(last, 0)).map((one) => this.#executionOf(one)!);
    const allowed = visible.map(({ revisions }) => revisions.get(key));
    if (last < 0 || visible[0]!.store < this.#executions.store) allowed.push(0);
    const revision = reply.kind === "found" ? reply.revision : 0;
    if (!allowed.includes(revision))
      fail(
        `${describe(call)} saw revision ${revision} of ${key}, instead of ${allowed.join(" or ")}`,
      );
  }
}

const touches = (all: readonly (string | KeyRange)[], key: string): boolean =>
  all.some((keys) => (typeof keys === "string" ? keys === key : isInRange(keys, key)));

function keysOf(operation: Operation, kinds: readonly string[]): (string | KeyRange)[] {
  if (operation.kind === "txn") {
    const steps = [...operation.success, ...operation.failure];
    const compared = kinds.includes("compare") ? comparedKeys(operation.compare) : [];
    return [...compared, ...steps.flatMap((step) => keysOf(step, kinds))];
  }
  if (!kinds.includes(operation.kind)) return [];
  return "key" in operation ? [operation.key] : [operation as KeyRange];
}

/** The marker read of a `get` is a list that starts at its key. */
const keysOfMarkerRead = (operation: Operation): (string | KeyRange)[] =>
  operation.kind === "list" ? [operation.from] : keysOf(operation, ["get"]);

function comparedKeys(compare: Compare): (string | KeyRange)[] {
  if ("keys" in compare) return [compare.keys];
  return "operand" in compare
    ? comparedKeys(compare.operand)
    : compare.operands.flatMap(comparedKeys);
}

export const describe = ({ number, operation }: CheckedCall): string =>
  `call ${number} (${operation.kind})`;

function fail(problem: string): never {
  throw new Violation("I34", problem);
}
