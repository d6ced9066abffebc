/**
 * Runs the lin-kv workload against nodes that speak Maelstrom's protocol, and checks the recorded
 * history for linearizability.
 *
 * There are two clients for each key and node. One reads, and the other writes and
 * compare-and-swaps the values 0 to 4. The network is repeatedly partitioned and healed.
 *
 * A request that fails with a definite error is left out of the history. After an indefinite error
 * or a timeout, the request may still be applied, so the client continues under a new name.
 */
import type { Random } from "../../../src/base/random.ts";
import { checkHistory, formatResult } from "../simulator/linearizability/check.ts";
import type { HistoryOperation, RegisterAction } from "../simulator/linearizability/model.ts";
import type { Answer, MaelstromNetwork } from "./network.ts";
import { errorCodes, isIndefinite, type JsonObject } from "./protocol.ts";

export type WorkloadOptions = {
  readonly keys: number;
  /**
   * The workload runs until it reaches both this many partitions and `okMin` successful requests.
   */
  readonly partitionsMin: number;
  readonly okMin: number;
  readonly partitionEveryMs: number;
  /** Maximum delay between two requests from the same client. */
  readonly restMsMax: number;
  readonly random: Random;
};

export type Outcome = {
  readonly verdict: string;
  readonly operations: number;
  readonly ok: number;
  readonly refused: number;
  readonly definite: number;
  readonly indefinite: number;
  readonly partitions: number;
};

const values = 5;
/** Request timeout. Maelstrom's own clients wait at least one second. */
const answerMsMax = 1000;

type Run = WorkloadOptions & {
  readonly network: MaelstromNetwork;
  readonly history: HistoryOperation[];
  readonly counts: { ok: number; refused: number; definite: number; indefinite: number };
  isRunning: boolean;
  /** Logical clock that orders calls and returns. */
  clock: number;
  names: number;
};

export async function runWorkload(
  network: MaelstromNetwork,
  options: WorkloadOptions,
): Promise<Outcome> {
  const counts = { ok: 0, refused: 0, definite: 0, indefinite: 0 };
  const run: Run = {
    ...{ ...options, network, history: [], counts },
    ...{ isRunning: true, clock: 0, names: 0 },
  };
  const clients = Array.from({ length: options.keys }, (_, key) =>
    network.names.flatMap((node) => [
      client(run, key, node, "reads"),
      client(run, key, node, "writes"),
    ]),
  ).flat();
  const partitions = await runPartitions(run);
  run.isRunning = false;
  await Promise.all(clients);
  return {
    ...counts,
    verdict: formatResult(checkHistory(run.history)),
    operations: run.history.length,
    partitions,
  };
}

/**
 * Repeatedly partitions and heals the network, leaving it healed. Returns the number of partitions.
 */
async function runPartitions({ network, random, counts, ...run }: Run): Promise<number> {
  const { partitionEveryMs, partitionsMin, okMin } = run;
  let partitions = 0;
  while (partitions < partitionsMin || counts.ok < okMin) {
    await Bun.sleep(partitionEveryMs / 2);
    const first = random.below(network.names.length);
    const around = [...network.names.slice(first), ...network.names.slice(0, first)];
    const cut = 1 + random.below(around.length - 1);
    network.partition([around.slice(0, cut), around.slice(cut)]);
    partitions += 1;
    await Bun.sleep(partitionEveryMs / 2);
    network.heal();
  }
  return partitions;
}

async function client(
  run: Run,
  key: number,
  node: string,
  mode: "reads" | "writes",
): Promise<void> {
  const { network, random, restMsMax } = run;
  let process = newName(run);
  while (run.isRunning) {
    const request = mode === "reads" ? ({ type: "read" } as const) : randomRequest(random);
    run.clock += 1;
    const called = run.clock;
    const body: JsonObject = { ...request, key };
    const answer = await network.request({ client: process, node, body, withinMs: answerMsMax });
    run.clock += 1;
    const isKnown = recordResult(run, { process, key, request, called }, answer);
    if (!isKnown) process = newName(run);
    await Bun.sleep(random.below(restMsMax + 1));
  }
}

function newName(run: Run): string {
  run.names += 1;
  return `c${run.names}`;
}

type LinKvRequest =
  | { readonly type: "read" }
  | { readonly type: "write"; readonly value: number }
  | { readonly type: "cas"; readonly from: number; readonly to: number };

function randomRequest(random: Random): LinKvRequest {
  if (random.below(3) === 0) return { type: "write", value: random.below(values) };
  return { type: "cas", from: random.below(values), to: random.below(values) };
}

type Call = {
  readonly process: string;
  readonly key: number;
  readonly request: LinKvRequest;
  readonly called: number;
};

/** Records the result of a call in the history. Returns whether the outcome is known. */
function recordResult(run: Run, call: Call, answer: Answer): boolean {
  const { process, key, request, called } = call;
  const { body } = answer.kind === "answer" ? answer : { body: { type: "error", code: 0 } };
  const { type, code } = body as { readonly type: string; readonly code?: number };
  const write = (action: RegisterAction, returned: number | null): void => {
    run.history.push({ process, called, returned, operation: { key: `${key}`, action } });
  };
  if (type !== "error") {
    if (type !== `${request.type}_ok`) throw new Error(`${request.type}: ${JSON.stringify(body)}`);
    run.counts.ok += 1;
    write(completedAction(request, body), run.clock);
    return true;
  }
  if (code === undefined) throw new Error(`an error without a code: ${JSON.stringify(body)}`);
  const refused = failedAction(request, code);
  if (refused !== null) {
    run.counts.refused += 1;
    write(refused, run.clock);
    return true;
  }
  if (!isIndefinite(code)) {
    run.counts.definite += 1;
    return true;
  }
  run.counts.indefinite += 1;
  if (request.type !== "read") write(unknownAction(request), null);
  return false;
}

function completedAction(request: LinKvRequest, body: JsonObject): RegisterAction {
  switch (request.type) {
    case "read":
      return { kind: "read", value: `${body["value"]}` };
    case "write":
      return { kind: "write", value: `${request.value}` };
    case "cas":
      return { kind: "cas", from: `${request.from}`, to: `${request.to}`, outcome: "done" };
  }
}

/**
 * Returns the history action for the two errors that reveal the key's state (missing key and failed
 * comparison), or null for any other error.
 */
function failedAction(request: LinKvRequest, code: number): RegisterAction | null {
  if (request.type === "read") {
    return code === errorCodes.keyDoesNotExist ? { kind: "read", value: null } : null;
  }
  if (request.type !== "cas") return null;
  // A missing key is recorded as a read, because that says more about the state than a failed
  // comparison does.
  if (code === errorCodes.keyDoesNotExist) return { kind: "read", value: null };
  if (code !== errorCodes.preconditionFailed) return null;
  return { kind: "cas", from: `${request.from}`, to: `${request.to}`, outcome: "refused" };
}

function unknownAction(request: Exclude<LinKvRequest, { type: "read" }>): RegisterAction {
  if (request.type === "write") return { kind: "write", value: `${request.value}` };
  return { kind: "cas", from: `${request.from}`, to: `${request.to}`, outcome: "unknown" };
}
