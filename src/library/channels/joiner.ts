/**
 * Joins the messages that a client publishes on one channel in one turn of the event loop, and
 * sends them as one write (operations/joined-messages.ts). The writes of different channels share a
 * transaction.
 *
 *     idle ──▶ collecting ◀──▶ asking
 *       ▲──────────┴─────────────┘
 *
 * Messages wait here only while the client makes no other call. The window flushes them before it
 * takes one, so they keep their place in its order. A write has one signal and one
 * deadline, so messages share a write only if they have these in common, and also their `keepMs`.
 *
 * Below feature level 11, each message is a transaction. A client that does not know the level yet
 * asks for it before it sends a burst.
 */

import { assert, must } from "../../base/assert.ts";
import { freeBytes } from "../../base/bytes.ts";
import { addMs, type Millis } from "../../base/ids.ts";
import type { StorePin } from "../../client/stores/known-store.ts";
import {
  channelLevel,
  joiningLevel,
  keepingLevel,
  publishStepLevel,
} from "../../machine/feature-level.ts";
import {
  type Operation,
  putOperation,
  readRevisionOperation,
  type TxnOperation,
} from "../../operations/command.ts";
import { freeValues } from "../../operations/free-values.ts";
import { canJoin, joinLimits, joinMessages } from "../../operations/joined-messages.ts";
import { type CallOptions, type Calls, limitsIn, type SendOptions } from "../calls.ts";
import { replyError } from "../errors.ts";
import { formatMessageId, type MessageId, originOf } from "./message-id.ts";

/** How long a burst waits for the level. After that, its messages are sent one by one. */
const levelWaitMs = 500;

/** The most by which a shared write extends a time limit that the application has set. */
const extensionMsMax = 10;

/** Below this level, the store would accept a message, but no watch would report it. */
const atChannelLevel: SendOptions = { levelMin: channelLevel };
const atJoiningLevel: SendOptions = { levelMin: joiningLevel };

/** Resolves to what the IDs of a write's messages have in common, or to undefined if they have none. */
type Result = PromiseWithResolvers<Omit<MessageId, "index"> | undefined>;

type NewMessage = {
  readonly key: string;
  readonly message: Uint8Array;
  readonly keepMs: number | undefined;
};

/** The messages that will share a write. */
type Write = {
  readonly key: string;
  readonly keepMs: number | undefined;
  readonly options: CallOptions;
  readonly messages: Uint8Array[];
  /** One result for each message if `mayBeSplit` is set, and otherwise one for all. */
  readonly results: Result[];
  /**
   * True if the cluster was not known to have the level for joining when the write began. Kept messages
   * are never split, because they need a higher level anyway.
   */
  readonly mayBeSplit: boolean;
  bytes: number;
  /** When the first and the last message were published. Null with the default timeout. */
  readonly firstAt: Millis | null;
  lastAt: Millis | null;
};

/** @internal */
export class MessageJoiner {
  readonly #calls: Calls;
  /** With "collecting", the end of the turn is scheduled. With "asking", the level is on its way. */
  #state: "idle" | "collecting" | "asking" = "idle";
  /** The unsent writes, oldest first. */
  #writes: Write[] = [];
  /** For each channel's key, the write that the next message of this turn can join. */
  readonly #open = new Map<string, Write>();
  /** True while a request for the level is in flight, which can outlast the state "asking". */
  #hasAsked = false;

  constructor(calls: Calls) {
    this.#calls = calls;
    calls.window.flushHeldCalls = this.#flush;
  }

  /**
   * Resolves once the message has been committed. The options must have been checked. Messages can
   * share the promise, and therefore its error.
   */
  add(added: NewMessage, options: CallOptions): Promise<{ readonly id: string } | undefined> {
    const { key, message, keepMs } = added;
    const { client, machine, timeout } = this.#calls;
    const now = options.timeoutMs === undefined && timeout === "default" ? null : client.now;
    const open = this.#open.get(key);
    const hasSpace =
      open !== undefined && canJoin(key, open.messages.length + 1, open.bytes + message.length);
    const joinsOpen = hasSpace && open.keepMs === keepMs && sharesLimits(open, options, now);
    // A long burst need not keep each of its messages as an object until the turn ends.
    if (!hasSpace && open?.mayBeSplit === false && this.#writes.length === 1) this.#flush();
    const write = joinsOpen ? open : this.#begin(added, limitsIn(options), now);
    const { messages, results } = write;
    if (write.mayBeSplit || results.length === 0) results.push(Promise.withResolvers());
    const index = messages.push(message) - 1;
    write.bytes += message.length;
    write.lastAt = now;
    const result = machine.wait(results.at(-1)!.promise);
    return keepMs === undefined ? (result as Promise<undefined>) : withId(result, index);
  }

  #begin({ key, keepMs }: NewMessage, options: CallOptions, now: Millis | null): Write {
    const mayBeSplit = keepMs === undefined && this.#calls.client.level < joiningLevel;
    const write: Write = {
      key,
      keepMs,
      options,
      messages: [],
      results: [],
      mayBeSplit,
      bytes: 0,
      firstAt: now,
      lastAt: now,
    };
    this.#writes.push(write);
    this.#open.set(key, write);
    if (this.#state === "collecting") return write;
    this.#state = "collecting";
    // An idle client sends before the next input, as it does for any lone request.
    const { clock, hasPendingRequests } = this.#calls.client;
    if (hasPendingRequests || clock.beforeInput === undefined) clock.defer(this.#endTurn);
    else clock.beforeInput(this.#endTurn);
    return write;
  }

  readonly #endTurn = (): void => {
    assert(this.#state === "collecting", "a turn with messages ends once");
    this.#open.clear();
    this.#state = this.#shouldWaitForLevel() ? "asking" : "idle";
    if (this.#state === "asking") this.#askForLevel();
    else this.#flush();
  };

  /** The wait must not delay an abort or a short timeout, and is pointless for a lone message. */
  #shouldWaitForLevel(): boolean {
    const { client, timeoutMs } = this.#calls;
    const canWait = ({ options }: Write): boolean =>
      options.signal === undefined && (options.timeoutMs ?? timeoutMs) >= 2 * levelWaitMs;
    return (
      client.level < channelLevel &&
      (this.#writes.length > 1 || this.#writes.some(({ messages }) => messages.length > 1)) &&
      this.#writes.every(canWait)
    );
  }

  /** A request with a `levelMin` makes the client fetch the leader's status. */
  #askForLevel(): void {
    if (this.#hasAsked) return;
    this.#hasAsked = true;
    const { client } = this.#calls;
    const request = {
      operation: readRevisionOperation,
      consistency: "linearizable",
      deadline: addMs(client.now, levelWaitMs),
      retryOf: null,
      levelMin: channelLevel,
    } as const;
    client.submit(request, () => {
      this.#hasAsked = false;
      this.#flush();
    });
  }

  readonly #flush = (): void => {
    if (this.#state === "asking") this.#state = "idle";
    const writes = this.#writes;
    if (writes.length === 0) return;
    this.#writes = [];
    this.#open.clear();
    const { level } = this.#calls.client;
    const isLevelLow = level < joiningLevel;
    const hasPublishStep = level >= publishStepLevel;
    // A named key's rights can cover one channel but not another, and a denial is for a whole write.
    const mayGroup = writes.length > 1 && !isLevelLow && !this.#calls.usesNamedKey;
    const groups = mayGroup
      ? groupWrites(writes, { hasPublishStep })
      : writes.map((write) => [write]);
    for (const group of groups) {
      const write = group.at(-1)!;
      const { key, messages, results } = write;
      if (group.length > 1) {
        const steps = hasPublishStep
          ? group.map(toPublication)
          : group.flatMap((one) => stepsOf(one.key, one.messages[0]!));
        this.#send(asTransaction(steps), group);
      } else if (write.mayBeSplit && isLevelLow)
        for (const [at, message] of messages.entries())
          this.#send(asTransaction(stepsOf(key, message)), [{ ...write, results: [results[at]!] }]);
      else this.#send(toPublication(write), group);
    }
  };

  #send(operation: Operation, writes: readonly Write[]): void {
    const { options, lastAt } = writes.at(-1)!;
    const pin: StorePin = {};
    const plain = operation.kind === "txn" ? atChannelLevel : atJoiningLevel;
    const keepsAny = writes.some(({ keepMs }) => keepMs !== undefined);
    const how = keepsAny ? { levelMin: keepingLevel, pin } : plain;
    const fail = (error: unknown): void => {
      for (const { results } of writes) for (const { reject } of results) reject(error);
    };
    this.#calls.sendHeld(operation, { options, how, since: lastAt }).then(({ reply }) => {
      if (reply.kind !== "transacted") return fail(replyError(reply, operation));
      freeValues(operation);
      const { revision } = reply;
      for (const { key, keepMs, results } of writes) {
        const shared = keepMs === undefined ? undefined : { revision, origin: originOf(pin, key) };
        for (const { resolve } of results) resolve(shared);
      }
    }, fail);
  }
}

const withId = (result: Result["promise"], index: number): Promise<{ readonly id: string }> =>
  result.then((shared) => {
    const { revision, origin } = must(shared, "a kept write has IDs");
    return { id: formatMessageId({ revision, index, origin }) };
  });

/** Returns true if a call that was made at `now` may share the signal and deadline of a write. */
const sharesLimits = (write: Write, options: CallOptions, now: Millis | null): boolean =>
  write.options.signal === options.signal &&
  write.options.timeoutMs === options.timeoutMs &&
  (now ?? 0) - (write.firstAt ?? 0) <= extensionMsMax;

/**
 * Groups consecutive writes within the limits of a joined write. A group becomes a transaction, which
 * can hold only one write for each channel. Without the "publish" step, that write must have only one
 * message, and no `keepMs`.
 */
function groupWrites(
  writes: readonly Write[],
  { hasPublishStep }: { readonly hasPublishStep: boolean },
): Write[][] {
  const canBeStep = ({ messages, keepMs }: Write): boolean =>
    hasPublishStep || (messages.length === 1 && keepMs === undefined);
  const groups: Write[][] = [];
  const keys = new Set<string>();
  let total = { messages: 0, bytes: 0 };
  for (const write of writes) {
    const group = groups.at(-1) ?? [];
    const [first] = group;
    const messages = write.messages.length;
    const bytes = messages * write.key.length + write.bytes;
    total = { messages: total.messages + messages, bytes: total.bytes + bytes };
    const fits = total.messages <= joinLimits.messagesMax && total.bytes <= joinLimits.bytesMax;
    const areSteps = first !== undefined && canBeStep(first) && canBeStep(write);
    if (
      areSteps &&
      fits &&
      !keys.has(write.key) &&
      sharesLimits(first, write.options, write.lastAt)
    )
      group.push(write);
    else {
      groups.push([write]);
      keys.clear();
      total = { messages, bytes };
    }
    keys.add(write.key);
  }
  return groups;
}

function toPublication({ key, messages, keepMs }: Write): TxnOperation {
  const joined = joinMessages(messages);
  // A lone message is the write's value, and several have been copied into it.
  if (messages.length > 1) messages.forEach(freeBytes);
  // The write stays in memory until it is answered.
  messages.length = 0;
  const publication = { kind: "publish", key, ...joined } as const;
  return keepMs === undefined ? publication : { ...publication, keepMs };
}

const stepsOf = (key: string, message: Uint8Array): TxnOperation[] => [
  putOperation(key, message),
  { kind: "delete", key },
];

const asTransaction = (success: readonly TxnOperation[]): Operation => ({
  kind: "txn",
  compare: { kind: "and", operands: [] },
  success,
  failure: [],
});
