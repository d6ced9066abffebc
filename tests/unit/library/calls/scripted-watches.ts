/** Test helper that runs watches against scripted streams and reads. */

import { expect } from "bun:test";
import { queuePrefix } from "../../../../src/client/locks/lock-queue.ts";
import { Watches } from "../../../../src/library/watch.ts";
import { waiterKey } from "../../../../src/operations/lock-keys.ts";
import { bytes } from "./support.ts";

/**
 * Returns fake calls whose streams yield `updates` and whose reads return `replies`. A reply that
 * is an `Error` is thrown.
 */
export function scripted(updates: object[], replies: object[] = []) {
  const seen = { watches: [], waits: [], reads: [], closes: 0 };
  const next = async (ms: number) => {
    seen.waits.push(ms);
    return updates.shift() ?? { kind: "closed" };
  };
  const calls = {
    timeoutMs: 70,
    closed: new AbortController().signal,
    machine: { wait: (promise) => promise },
    throwIfFailed: () => undefined,
    holdWritesUntil: () => undefined,
    async read(_operation, options) {
      seen.reads.push(options);
      const reply = replies.shift() ?? expect.unreachable();
      if (reply instanceof Error) throw reply;
      return { reply };
    },
    client: {
      watch(options) {
        seen.watches.push(options);
        return { next, accepted: next, close: () => seen.closes++ };
      },
    },
  };
  const watch = (options = {}) => new Watches(calls).watch({ after: 4, ...options }, "");
  return { calls, seen, watch };
}
export const put = (revision: number) => ({
  kind: "events",
  events: [{ key: "k", value: bytes("v"), revision }],
});

export const silence = (...kinds: string[]) => ({
  kind: "silence",
  hasAnswered: false,
  nodes: kinds.map((kind, at) => ({ address: `node${at}:1`, reachability: { kind, cluster: 1 } })),
});

/** Returns the list reply for an election whose only candidate joined at `revision`. */
export const led = (candidate: string, revision: number) => ({
  kind: "listed",
  revision: 9,
  continueAfter: null,
  items: [
    {
      key: waiterKey(queuePrefix({ kind: "elect", name: "e" }), 1),
      value: bytes(candidate),
      revision,
    },
  ],
});
