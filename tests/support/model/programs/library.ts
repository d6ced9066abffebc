/**
 * Executes a program's calls with the real library, and converts the replies to the format that the
 * model uses.
 */

import { importWithFields } from "../../../../scripts/shared/private-fields.ts";
import type { Boat, Entry, JobInfo, Mirror, Queue, Tx } from "../../../../src/index.ts";
import {
  type Add,
  type Call,
  type JobData,
  type Put,
  stepsOf,
  type Transact,
  type When,
  type Write,
} from "../reference/calls.ts";

/** A copy of the library with its private fields exposed, so that leftovers.ts can inspect them. */
export const library =
  await importWithFields<typeof import("../../../../src/index.ts")>("index.ts");

export const queueOf = (boat: Boat): Queue<JobData, string> => boat.queue("jobs");

export type Caller = {
  readonly boat: Boat;
  /** A second client in the same namespace. */
  readonly other: Boat;
  readonly mirror: () => Promise<Mirror>;
  /** The wall-clock time at the start of the call. */
  readonly timeOfDay: number;
};

/**
 * Converts a BoatError rejection to `{ error: code, message }`. Any other error is rethrown and
 * fails the run.
 */
export const replyOf = (call: Promise<unknown>): Promise<unknown> =>
  call.catch((error: unknown) => {
    if (!(error instanceof library.BoatError)) throw error;
    return { error: error.code, message: error.message };
  });

const numberOf = (entry: Entry | null): number | null => entry && Number(entry.text());

export const pairsOf = (entries: readonly Pick<Entry, "key" | "text">[]): [string, number][] =>
  entries.map((entry) => [entry.key, Number(entry.text())]);

const textOf = ({ value, bytes = 0 }: Put): string => `${value}`.padEnd(bytes);

function expiryOf({ timeOfDay }: Caller, when: When | undefined) {
  if (when === undefined) return {};
  return when.isMoment ? { expiresAt: timeOfDay + when.ms } : { ttlMs: when.ms };
}

function delayOf({ timeOfDay }: Caller, when: When) {
  return when.isMoment ? { runAt: timeOfDay + when.ms } : { delayMs: when.ms };
}

function optionsOf(caller: Caller, { kind: _kind, data: _data, delay, ...options }: Add) {
  return { ...options, ...(delay && delayOf(caller, delay)) };
}

const ttlOf = ({ ttlMs }: { readonly ttlMs?: number }) => (ttlMs === undefined ? {} : { ttlMs });

function txnStepOf(caller: Caller, write: Write) {
  if (write.kind === "delete") return { delete: write.key };
  if (write.kind === "increment") return { increment: write.key, ...ttlOf(write) };
  return { put: write.key, value: textOf(write), ...expiryOf(caller, write.expiry) };
}

const shownJob = (job: JobInfo<JobData, string> | null): unknown =>
  job && { ...job, mark: job.data?.mark, result: job.result?.length, errors: job.errors.length };

export async function perform(caller: Caller, call: Call): Promise<unknown> {
  const { boat } = caller;
  const queue = queueOf(boat);
  switch (call.kind) {
    case "get":
      return numberOf(await boat.get(call.key));
    case "list":
      return pairsOf(await boat.list({ prefix: call.prefix }, limitOf(call)));
    case "readMirror":
      return pairsOf((await caller.mirror()).list());
    case "count":
      return await boat.count({ prefix: call.prefix });
    case "ttl":
      return await boat.ttl(call.key);
    case "put": {
      const options = { ...expiryOf(caller, call.expiry), ...(call.only && { [call.only]: true }) };
      return void (await boat.put(call.key, textOf(call), options));
    }
    case "increment":
      return await boat.increment(call.key, 1, ttlOf(call));
    case "delete":
      return await boat.delete(call.key);
    case "deleteRange":
      return await boat.delete({ prefix: call.prefix });
    case "txn": {
      const { succeeded } = await boat.txn({
        if: [{ key: call.ifExists, exists: true }],
        do: [txnStepOf(caller, call.do)],
        else: [txnStepOf(caller, call.else)],
      });
      return succeeded;
    }
    case "race":
      return await Promise.all(
        Array.from({ length: call.count }, (_, turn) =>
          (turn % 2 === 0 ? boat : caller.other).transact(async (tx) => {
            const seen = numberOf(await tx.get(call.key)) ?? 0;
            tx.put(call.key, seen + 1);
            return seen;
          }),
        ),
      );
    case "transact":
      return await (call.isAddMany ? addMany(caller, call) : transact(caller, call));
    case "rateLimit":
    case "refund": {
      const { kind, name, ...rate } = call;
      const result = await boat[kind === "refund" ? "refundRateLimit" : kind](name, rate);
      return { ...result, resetMs: result.resetMs };
    }
    case "resetRate":
      return await boat.resetRateLimit(call.name);
    case "add":
      return await queue.add(call.data, optionsOf(caller, call));
    case "cancel":
      return await queue.cancel(call.id);
    case "reschedule":
      return await queue.reschedule(call.id, delayOf(caller, call.delay));
    case "retry":
    case "discard":
      return await queue[call.kind](call.id ?? { all: true });
    case "getJob":
      return shownJob(await queue.get(call.id));
    case "listJobs": {
      const { kind: _kind, ...selector } = call;
      return (await queue.list({ ...selector, limit: 1000 })).map(shownJob);
    }
    case "selected":
      return await queue[call.verb](call.selector as never);
    case "pauseGroup":
    case "pause": {
      const { kind: _kind, ...options } = call;
      return await queue.pause(options);
    }
    case "resumeGroup":
      return await queue.resume({ group: call.group });
    case "countGroup":
      return await queue.counts({ group: call.group });
    case "removeQueue":
      return await queue.remove();
    case "repeat": {
      const { kind: _kind, name, data, seconds, isCron, overlap, ...rest } = call;
      // Omit "wait", so that the default is tested.
      const options =
        overlap === "wait" ? rest : { ...rest, overlap: overlap ?? ("allow" as const) };
      const timing = isCron ? { cron: `*/${seconds} * * * * *` } : { everyMs: 1000 * seconds };
      return await queue.repeat(name, data, { ...timing, ...options });
    }
    case "removeSchedule":
      return await queue.removeSchedule(call.name);
    case "setLimits":
      return await queue.setLimits(call.limits, { merge: false });
    case "resume":
    case "counts":
    case "summary":
    case "groups":
    case "schedules":
    case "limits":
      return await queue[call.kind]();
  }
}

const limitOf = ({ limit }: { readonly limit?: number }) => (limit === undefined ? {} : { limit });

async function addMany(caller: Caller, call: Transact): Promise<unknown> {
  const jobs = (stepsOf(call) as Add[]).map((add) => ({
    data: add.data,
    ...optionsOf(caller, add),
  }));
  const replies = await queueOf(caller.boat).addMany(jobs);
  return { replies, ids: replies.map(({ id }) => id) };
}

const thrown = new Error("the function throws");

async function transact(caller: Caller, call: Transact): Promise<unknown> {
  let runs = 0;
  let replies: unknown[] = [];
  const work = async (tx: Tx): Promise<void> => {
    runs += 1;
    replies = [];
    for (const step of stepsOf(call)) {
      replies.push(await performIn(tx, caller, step));
      if (call.meanwhile !== undefined && runs === 1 && replies.length === 1)
        await caller.other.put(call.meanwhile.key, textOf(call.meanwhile));
    }
    if (call.throws) throw thrown;
  };
  await caller.boat.transact(work).catch((error: unknown) => {
    if (error !== thrown) throw error;
  });
  const ids = replies.map((reply) => (reply as { id?: string } | null)?.id);
  return { replies, ids, isMeanwhileFirst: runs > 1 };
}

async function performIn(
  tx: Tx,
  caller: Caller,
  step: Transact["steps"][number],
): Promise<unknown> {
  const queue = queueOf(caller.boat);
  switch (step.kind) {
    case "get":
      return numberOf(await tx.get(step.key));
    case "list":
      return pairsOf(await tx.list({ prefix: step.prefix }, limitOf(step)));
    case "put":
      return tx.put(step.key, textOf(step), expiryOf(caller, step.expiry));
    case "delete":
      return tx.delete(step.key);
    case "increment":
      return tx.increment(step.key, 1, ttlOf(step));
    case "cancel":
      return await tx.cancel(queue, step.id);
    case "add": {
      const reply = { id: "", added: true };
      const onDuplicate = (): void => void Object.assign(reply, { added: false });
      reply.id = tx.add(queue, step.data, { ...optionsOf(caller, step), onDuplicate });
      return reply;
    }
  }
}
