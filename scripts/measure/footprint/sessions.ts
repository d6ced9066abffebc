/**
 * Measures the memory that short-lived clients leave on the nodes. Each client reads a large value in
 * a transaction and ends without acknowledging the reply.
 */

import { must } from "../../../src/base/assert.ts";
import { addMs } from "../../../src/base/ids.ts";
import { Client, type ClientTarget } from "../../../src/platform/client.ts";
import {
  getOperation,
  type Operation,
  putOperation,
  storeLimits,
  type TxnOperation,
} from "../../../src/store/command.ts";
import { nodesOf, targetOf, withCluster } from "../../shared/cluster.ts";
import { say } from "../../shared/programs.ts";
import { bytes, number } from "../table.ts";
import { type Memory, memoryOf } from "./memory.ts";
import { bounded, notMeasured, type Row } from "./row.ts";
import { idleMemories } from "./series.ts";

const nodes = 3;
const goalBytes = 50 << 20;
const concurrentClients = 4;
const requestTimeoutMs = 60_000;
/** After a load of large values, an idle node returns memory to the system within about 10 s. */
const settlingMs = 20_000;

const key = "large";
const get: TxnOperation = getOperation(key);

export async function sessionsRow(clients: number): Promise<Row> {
  const what = `memory growth of a node after ${number(clients)} clients that each read 1 MiB in a transaction`;
  if (memoryOf(process.pid) === null)
    return notMeasured(what, "only Linux says it, in /proc/PID/smaps_rollup");
  return withCluster({ nodes }, async (cluster) => {
    const target = targetOf(cluster);
    await runClient(target, putOperation(key, new Uint8Array(storeLimits.valueBytesMax)));
    const all = await nodesOf(cluster);
    const before = await idleMemories(all, settlingMs);
    let started = 0;
    const runClients = async (): Promise<void> => {
      while (started < clients) {
        started++;
        if (started % 1000 === 0) say(`${number(started)} of ${number(clients)} clients`);
        // The reply of a transaction that also writes must be cached for a retry.
        const success = started % 2 === 0 ? [get] : [get, putOperation("small", new Uint8Array(1))];
        const compare = { kind: "exists", keys: key } as const;
        await runClient(target, { kind: "txn", compare, success, failure: [] });
      }
    };
    await Promise.all(Array.from({ length: concurrentClients }, runClients));
    const after = await idleMemories(all, settlingMs);
    const growth = all.map(({ pid }) => ownBytes(after, pid) - ownBytes(before, pid));
    const shown = `${growth.map(bytes).join(", ")} private`;
    const value = Math.max(...growth);
    return bounded(what, { value, shown }, { value: goalBytes, shown: bytes(goalBytes) });
  });
}

const ownBytes = (memories: ReadonlyMap<number, Memory>, pid: number): number =>
  must(memories.get(pid), "the node runs").own;

/** Sends one request from a new client, which then ends. */
async function runClient(target: ClientTarget, operation: Operation): Promise<void> {
  const client = await Client.open(target);
  const deadline = addMs(client.now, requestTimeoutMs);
  const result = await client.request({
    ...{ operation, deadline, retryOf: null },
    consistency: "linearizable",
  });
  client.close();
  const isDone =
    result.kind === "committed" && ["written", "transacted"].includes(result.reply.kind);
  if (!isDone) throw new Error(`a client failed: ${JSON.stringify(result)}`);
}
