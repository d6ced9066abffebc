/**
 * Remembers the unfinished jobs that may be ending their workers' processes, so that an operator
 * can find them without scanning the queues. The list is used only to answer reads. It therefore
 * does not have to be complete, or the same on every node.
 */
import { type ByteRange, ownString, viewOf } from "../../base/bytes.ts";
import { RecordFields, startsLikeNewJob } from "../../operations/queues/job-record.ts";
import { queueNameOf } from "../../operations/queues/names-in-keys.ts";
import type { QueueKeyKind } from "../../operations/queues/queue-keys.ts";
import type { QueueQuery, SuspectsReply } from "../../operations/queues/queue-operations.ts";
import type { KeyTable } from "../keys/key-table.ts";

/**
 * A job is listed once this many of its runs have ended with a crash or an interruption. One such
 * run is weak evidence, because it also happens to every job that runs during a deployment.
 */
const endedRunsMin = 2;
/**
 * The maximum number of remembered keys in the whole store. Beyond that, the key that was written
 * longest ago is forgotten. A poison job gets a new key with each run, so it is listed again.
 */
const keysMax = 500;
/** Every job key that the library creates is shorter, and so is every job ID. */
const keyBytesMax = 2 << 10;

const unfinishedKinds: ReadonlySet<QueueKeyKind | null> = new Set([
  "waiting",
  "ranked",
  "grouped",
  "running",
  "groupedRunning",
] as const);

/** Any client can write a job's value, so the number may be negative, fractional or huge. */
const toCount = (number = 0): number => Math.min(Math.max(0, Math.floor(number)), 2 ** 32);

const countsOf = (record: RecordFields): Record<"crashes" | "interruptions", number> => ({
  crashes: toCount(record.number("expiries")),
  interruptions: toCount(record.numberAfter("expiries", "interruptions")),
});

export class SuspectJobs {
  readonly #keys = new Set<string>();

  /** Accounts for a queue's key that is added (`by` is 1) or removed (`by` is -1). */
  count(kind: QueueKeyKind | null, key: string, value: ByteRange, by: 1 | -1): void {
    const keys = this.#keys;
    if (by < 0 && keys.size > 0) keys.delete(key);
    if (by < 0 || !unfinishedKinds.has(kind) || key.length > keyBytesMax) return;
    if (startsLikeNewJob(value)) return;
    const { crashes, interruptions } = countsOf(new RecordFields(viewOf(value)));
    if (crashes + interruptions < endedRunsMin) return;
    keys.add(ownString(key));
    if (keys.size > keysMax) keys.delete(keys.values().next().value!);
  }

  /** Lists the suspects under a key prefix, starting with the one that has ended the most runs. */
  list(table: KeyTable, { prefix, limit }: QueueQuery): SuspectsReply {
    const items = [...this.#keys]
      .filter((key) => key.startsWith(prefix))
      .sort()
      .map((key) => {
        const record = new RecordFields(table.valueViewOf(key)!);
        const id = (record.text("id") ?? "").slice(0, keyBytesMax);
        return { queue: queueNameOf(key)!, id, ...countsOf(record) };
      })
      .sort((a, b) => b.crashes + b.interruptions - a.crashes - a.interruptions);
    return { kind: "suspects-listed", items: items.slice(0, limit), total: items.length };
  }
}
