/** Reads and changes a BullMQ queue through the connection of the application's own `Queue`. */
import { BoatError } from "../../index.ts";
import type { Imported } from "../../library/queue/job-import.ts";
import { type ScriptName, scripts } from "./scripts.ts";

/** The members of BullMQ's `Queue` that we use. Version 5 has `client`, version 6 `getBackend`. */
type BullInternals = {
  readonly name: string;
  readonly toKey?: (suffix: string) => string;
  readonly metaValues?: { readonly version?: string };
  readonly opts?: { readonly settings?: { readonly repeatStrategy?: unknown } };
  readonly defaultJobOptions?: object;
  readonly client?: Promise<Client>;
  readonly getBackend?: () => { readonly client?: Promise<Client> };
};

/** Recent versions of BullMQ give all Redis clients `runCommand`. Earlier ones support only ioredis. */
type Client = {
  defineCommand?(name: string, script: { numberOfKeys: number; lua: string }): void;
  runCommand?(name: string, args: readonly string[]): Promise<unknown>;
};

export type Fields = Readonly<Record<string, string | undefined>>;

export type RedisJob = {
  readonly id: string;
  /** "wait" stands for any state that is not a sorted set. */
  readonly state: "wait" | "delayed" | "prioritized" | "failed" | "waiting-children";
  readonly score: number;
  /** Empty if the job does not exist. */
  readonly fields: Fields;
  readonly isParent: boolean;
  /** True if the job's schedule still exists, and has added no later job. */
  readonly isNextRun: boolean;
};

export type RedisSchedule = {
  readonly id: string;
  /** Null if the schedule does not exist. */
  readonly nextAt: number | null;
  readonly fields: Fields;
  readonly job: RedisJob;
  /** True if an earlier call has moved the schedule with a different definition, or may have. */
  readonly mayBeEdited: boolean;
};

/** An item with a digest, by which `claim` notices that it has changed. */
export type Read<Item> = Item & { readonly digest: string };

/** An item takes its notes along, so that the call that finishes its batch can report them. */
export type HeldItem = Imported & {
  readonly notes?: readonly string[];
  readonly backoff?: string | undefined;
  /** The note about the new name of an old-style repeatable job. */
  readonly renaming?: string | undefined;
};

export type HeldBatch = { readonly id: string; readonly items: readonly HeldItem[] };

export type Claim = {
  readonly kind: "job" | "stalled" | "schedule";
  /** The job's ID, or the result of `scheduleReference`. */
  readonly reference: string;
  readonly item: HeldItem;
  readonly digest: string;
  /** How long BullMQ should continue to ignore new jobs with the item's ID. */
  readonly takenMs: number;
};

export type Description = {
  readonly isUsed: boolean;
  readonly meta: Fields;
  readonly state: Fields;
  /** True during a window of a rate limit, which can be global or a worker's `limiter`. */
  readonly isLimiterActive: boolean;
};

export type Listing = {
  /** The jobs that are neither running nor completed, in the order in which they would run. */
  readonly jobs: readonly string[];
  readonly running: readonly string[];
  /** The running jobs whose lock has expired, in the order in which they started. */
  readonly stalled: readonly string[];
  readonly schedules: readonly string[];
  readonly hasHeld: boolean;
};

/** Lua encodes an empty array as `{}`. */
type LuaArray = readonly string[] | Record<string, never>;
type LuaJob = [string, RedisJob["state"], string | false, LuaArray, boolean, boolean];
type LuaSchedule = [string, string | false, LuaArray, LuaJob, boolean];

/** Limits for one batch, which is one commit in rusty-boat and blocks Redis while it is claimed. */
const batchLimits = { items: 200, bytes: 500_000 } as const;
const call = "moveQueue";

const arrayOf = (array: LuaArray): readonly string[] => (Array.isArray(array) ? array : []);

function fieldsOf(array: LuaArray): Fields {
  const flat = arrayOf(array);
  return Object.fromEntries(flat.flatMap((name, at) => (at % 2 ? [] : [[name, flat[at + 1]]])));
}

const toJob = ([id, state, score, fields, isParent, isNextRun]: LuaJob): RedisJob => ({
  id,
  state,
  score: Number(score),
  fields: fieldsOf(fields),
  isParent,
  isNextRun,
});

/** `jobId` is needed for the oldest repeatable jobs, where it cannot be derived from `id`. */
export const scheduleReference = (id: string, jobId: string | undefined): string =>
  JSON.stringify(jobId === undefined ? [id] : [id, jobId]);

export const moveError = (text: string): BoatError =>
  new BoatError(`${call}: ${text}`, { code: "invalid-argument", applied: "no" });

export class RedisQueue {
  /** The prefix of the queue's keys, such as "bull:mail:". */
  readonly prefix: string;
  readonly majorVersion: number;
  readonly hasRepeatStrategy: boolean;
  readonly defaultJobOptions: object;
  readonly #client: Client;

  private constructor(bull: BullInternals, client: Client, majorVersion: number) {
    this.prefix = bull.toKey!("");
    this.majorVersion = majorVersion;
    this.hasRepeatStrategy = bull.opts?.settings?.repeatStrategy !== undefined;
    this.defaultJobOptions = bull.defaultJobOptions ?? {};
    this.#client = client;
  }

  /** Throws unless `bull` is a `Queue` of a supported version that stores its jobs in Redis. */
  static async open(bull: BullInternals): Promise<RedisQueue> {
    if (typeof bull?.toKey !== "function" || !("addBulk" in bull))
      throw moveError("the first argument must be a `Queue` of BullMQ");
    const version = bull.metaValues?.version;
    const major = /^bullmq:([56])\./.exec(version ?? "")?.[1];
    if (major === undefined)
      throw moveError(
        `${version?.replace(":", " ") ?? "this version of BullMQ"} is not supported; use BullMQ 5.20 or later, or BullMQ 6. If your application has an earlier release of BullMQ 5, call \`moveQueue\` from a separate script that has the latest one`,
      );
    const client = await (major === "5" ? bull.client : bull.getBackend?.().client);
    if (typeof client?.defineCommand !== "function")
      throw moveError(`queue ${JSON.stringify(bull.name)} is not stored in Redis`);
    for (const [name, lua] of scripts)
      client.defineCommand(`rustyBoat:${name}`, { numberOfKeys: 1, lua });
    return new RedisQueue(bull, client, Number(major));
  }

  async run<Result>(script: ScriptName, args: readonly string[] = []): Promise<Result> {
    const client = this.#client;
    const name = `rustyBoat:${script}`;
    const all = [this.prefix, ...args];
    const commands = client as Record<string, (args: readonly string[]) => Promise<unknown>>;
    return JSON.parse(`${await (client.runCommand?.(name, all) ?? commands[name]!(all))}`);
  }

  async describe(): Promise<Description> {
    type Reply = Omit<Description, "meta" | "state"> & Record<"meta" | "state", LuaArray>;
    const reply = await this.run<Reply>("describe");
    return { ...reply, meta: fieldsOf(reply.meta), state: fieldsOf(reply.state) };
  }

  /** Lists the whole queue at one moment, so that no job can slip from one state to another. */
  async list(): Promise<Listing> {
    type Reply = { readonly ids: Record<string, LuaArray>; readonly hasHeld: boolean };
    const { ids, hasHeld } = await this.run<Reply>("list");
    const idsIn = (name: string): readonly string[] => arrayOf(ids[name]!);
    // BullMQ takes jobs from the end of a list. Before version 5, it also put markers there.
    const waiting = [...idsIn("wait"), ...idsIn("paused")]
      .reverse()
      .filter((id) => !/^0:\d+$/.test(id));
    const others = ["prioritized", "delayed", "failed", "waiting-children"].flatMap(idsIn);
    const jobs = [...new Set([...waiting, ...others])];
    const stalled = idsIn("stalled").toReversed();
    return { jobs, running: idsIn("active"), stalled, schedules: idsIn("schedules"), hasHeld };
  }

  async *readJobs(ids: readonly string[]): AsyncGenerator<Read<RedisJob>[]> {
    for await (const batch of this.#read<LuaJob>("job", ids))
      yield batch.map(([digest, job]) => ({ ...toJob(job), digest }));
  }

  async *readSchedules(references: readonly string[]): AsyncGenerator<Read<RedisSchedule>[]> {
    for await (const batch of this.#read<LuaSchedule>("schedule", references))
      yield batch.map(([digest, [id, nextAt, fields, job, mayBeEdited]]) => ({
        id,
        nextAt: nextAt === false ? null : Number(nextAt),
        fields: fieldsOf(fields),
        job: toJob(job),
        mayBeEdited,
        digest,
      }));
  }

  async *#read<Item>(kind: string, ids: readonly string[]): AsyncGenerator<[string, Item][]> {
    for (let at = 0; at < ids.length;) {
      const args = [kind, `${batchLimits.bytes}`, ...ids.slice(at, at + batchLimits.items)];
      const batch = await this.run<[string, Item][]>("read", args);
      at += batch.length;
      yield batch;
    }
  }

  /** Returns the batch that is now on hold, or null if another batch was on hold already. */
  async claim(id: string, claims: readonly Claim[]): Promise<HeldBatch | null> {
    const args = claims.flatMap(({ kind, reference, item, digest, takenMs }) => [
      kind,
      reference,
      digest,
      `${takenMs}`,
      JSON.stringify(item),
    ]);
    const claimed = await this.run<number[] | false>("claim", [id, ...args]);
    return claimed === false ? null : { id, items: claimed.map((at) => claims[at]!.item) };
  }

  async readHeld(): Promise<HeldBatch | null> {
    return (await this.run<HeldBatch | false>("readHeld")) || null;
  }
}
