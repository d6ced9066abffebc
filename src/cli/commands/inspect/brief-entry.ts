/**
 * Summarizes a log entry for the brief views of `inspect`. The summary shows the entry's command
 * without session details. If the command is part of a lock or queue action, the summary describes
 * that action too.
 */

import { formatBytes } from "../../../base/byte-size.ts";
import { headSymbol, listFrom, type Sexp, symbol, tagged } from "../../../base/sexpr.ts";
import type { Operation } from "../../../operations/command.ts";
import { parseLockEntry } from "../../../operations/lock-keys.ts";
import { parseQueueKey, queueOfTake } from "../../../operations/queues/queue-keys.ts";
import { operationToSexp } from "../../../operations/sexpr.ts";
import type { Entry } from "../../../raft/types.ts";
import { formatKey, shorten } from "../../output/format-values.ts";
import { bodySexp } from "./format-record.ts";
import { decodeAnyCommand } from "./log-reader.ts";

export type BriefEntry = {
  readonly command: Sexp;
  /**
   * The named key (credential) with which the client sent the request, or null if the client did
   * not use one.
   */
  readonly author: string | null;
  /** A description of the lock or queue action behind this entry, or null for other entries. */
  readonly purpose: string | null;
  /** Whether the entry is internal housekeeping by the cluster or the library. */
  readonly isRoutine: boolean;
};

export function briefEntry(entry: Entry): BriefEntry {
  const command = entry.kind === "command" ? decodeAnyCommand(entry.body) : null;
  const routine = { author: null, purpose: null, isRoutine: true };
  switch (command?.kind) {
    case "request": {
      const { operation, author } = command;
      const purpose = purposeOf(operation);
      return {
        command: simplify(operationToSexp(operation)),
        author: author?.name ?? null,
        purpose: purpose?.text ?? null,
        isRoutine: purpose?.isRoutine ?? operation.kind.endsWith("keep-alive"),
      };
    }
    case "register":
    case "time":
    case "store-id":
      return { ...routine, command: tagged(command.kind) };
    case "quota": {
      const size = symbol(formatBytes(command.quota.memoryBytes).replace(" ", ""));
      return { ...routine, command: tagged("quota", size) };
    }
    default: {
      const body = bodySexp(entry);
      const isRoutine = !["members", "expire", "unreadable"].includes(headSymbol(body) ?? "");
      return { ...routine, command: simplify(body), isRoutine };
    }
  }
}

/**
 * Shortens an expression for display by replacing `(and X)` with `X` and dropping the members'
 * addresses and incarnations.
 */
function simplify(value: Sexp): Sexp {
  if (value.kind !== "list") return value;
  if (headSymbol(value) === "and" && value.items.length === 2) return simplify(value.items[1]!);
  return listFrom(value.items.filter((item) => headSymbol(item) !== "member-info").map(simplify));
}

/**
 * Explanations for the entries that the cluster or the library writes automatically, keyed by
 * command name.
 */
const meanings: ReadonlyMap<string | null, string> = new Map([
  ["noop", "a new leader's first entry"],
  ["level", "the features that all nodes support"],
  ["quota", "how large the store may grow"],
  ["time", "the leader's wall-clock time"],
  ["store-id", "the store gets its id"],
  ["register", "a client opens a session"],
  ["expire", "these leases have expired"],
  ["lease-revoke", "releases a lease or lock"],
]);

/**
 * Supplies the explanation shown next to an entry. A generic explanation is given only the first
 * time that kind of entry appears.
 */
export class Explainer {
  readonly #explained = new Set<string | null>();

  explain({ command, purpose }: BriefEntry): string | null {
    const name = headSymbol(command);
    if (purpose !== null || this.#explained.has(name)) return purpose;
    this.#explained.add(name);
    return meanings.get(name) ?? null;
  }
}

type Purpose = { readonly text: string; readonly isRoutine: boolean };

const nameCharactersMax = 20;
const formatName = (name: string): string => shorten(formatKey(name), nameCharactersMax);

const stepsOf = (operation: Operation): readonly Operation[] =>
  operation.kind === "txn"
    ? [...operation.success, ...operation.failure].flatMap(stepsOf)
    : [operation];

/**
 * Describes the lock or queue action that an operation requests. The log records requests rather
 * than results, so the action may not have happened if a condition failed.
 */
function purposeOf(operation: Operation): Purpose | null {
  const purposes = stepsOf(operation).flatMap((step) => purposeOfStep(step) ?? []);
  return purposes.find(({ isRoutine }) => !isRoutine) ?? purposes[0] ?? null;
}

function purposeOfStep(step: Operation): Purpose | null {
  const key = "key" in step ? step.key : "prefix" in step ? step.prefix : "";
  const lock = step.kind === "put" ? parseLockEntry(key) : null;
  if (lock !== null) {
    const what = lock.kind === "elect" ? "leadership of" : lock.kind;
    return { text: `requests the ${what} "${formatName(lock.name)}"`, isRoutine: false };
  }
  const queueKey = parseQueueKey(step.kind === "sweep" ? `${key}signal` : key);
  if (queueKey === null) return null;
  const action = queueAction(step, queueKey.kind);
  const text = `queue ${formatName(queueKey.queue)}: ${action ?? "upkeep"}`;
  return { text, isRoutine: action === null };
}

const sweepActions = {
  count: null,
  delete: "deletes selected jobs",
  retry: "retries selected jobs",
  remove: "removes the queue",
} as const;

function queueAction(step: Operation, kind: string): string | null {
  const isWrite = step.kind === "put" || step.kind === "schedule";
  if (step.kind === "sweep") return sweepActions[step.action];
  if (step.kind === "take")
    return step.limit > 0 && queueOfTake(step) !== undefined ? "a worker requests jobs" : null;
  if (!isWrite && step.kind !== "delete") return null;
  switch (kind) {
    case "waiting":
    case "ranked":
    case "grouped":
      return isWrite ? "adds a job" : "removes a waiting job";
    case "running":
    case "groupedRunning":
      return isWrite ? null : "finishes or renews a run";
    case "repeat":
      return isWrite ? "writes a schedule" : "removes a schedule";
    case "paused":
      return isWrite ? "pause" : "resume";
    default:
      return null;
  }
}
