/** Seeded bugs of watches, in the server and in the client. */
import type { Mutant } from "./mutant.ts";

export const watchMutants: readonly Mutant[] = [
  {
    name: "watch-client-cancels-at-a-node-that-refused",
    why: "While no node listens, each cancel is refused too, and the client is busy with that.",
    file: "client/watch-client.ts",
    before: "this.#nodes.markSuspect(node, this.#now);\n    this.#connect();",
    after: "this.#nodes.markSuspect(node, this.#now);\n    this.#switchNode();",
  },
  {
    name: "watch-ends-before-all-members-are-known",
    why: "A watch ends with `compacted` although a member that it does not know has the entry.",
    file: "client/watch-client.ts",
    before: "tried.size < this.#nodes.all.length || this.#nodes.membersKnownAt < since",
    after: "tried.size < this.#nodes.all.length",
  },
  {
    name: "watch-takes-a-lagging-node-for-a-replaced-store",
    why: "A watch ends because a follower that lags does not have the last entries yet.",
    file: "client/watch-client.ts",
    before: "const isOlderStore = isUpToDate && isBehind",
    after: "const isOlderStore = isBehind",
  },
  {
    name: "watch-ends-without-asking-other-nodes",
    why: "One node with a stopped clock, or with another store, ends a watch that the other nodes could serve (I25).",
    file: "client/watch-client.ts",
    before: "if (isUpToDate && !isOlderStore) this",
    after: "if (isUpToDate) this",
  },
  {
    name: "watch-skips-compacted-entries",
    why: "A watcher that asks for compacted entries silently gets only the later ones (I25).",
    file: "store/watchers.ts",
    before: "if (watcher.nextToRead < first) {",
    after:
      "if (watcher.nextToRead < first) watcher.nextToRead = first;\n    if (watcher.nextToRead < first) {",
  },
  {
    name: "watch-batch-is-never-sent-again",
    why: "A lost batch is never sent again (L5).",
    file: "store/watchers.ts",
    before: "if (oldest === undefined || now < oldest.dueAt) return",
    after: "if (oldest === undefined || now >= 0) return",
  },
  {
    name: "lost-progress-message-is-never-sent-again",
    why: "A watcher that missed a progress message waits indefinitely (L5).",
    file: "store/watchers.ts",
    before: `    this.nextToSend = this.#firstUnacked;
    this.nextToRead = this.#firstUnacked;
  }

  isExpired`,
    after: `  }

  isExpired`,
  },
  {
    name: "batch-starts-at-the-read-position",
    why: "Entries without matching events belong to no batch, so the next batch does not follow the previous one (I25, L5).",
    file: "store/watchers.ts",
    before: "      from: nextToSend,\n",
    after: "      from: events[0]?.revision ?? nextToSend,\n",
  },
  {
    name: "watch-window-ignores-acknowledgements",
    why: "A slow watcher is sent everything at once (I24).",
    file: "store/watchers.ts",
    before:
      "return Math.min(watcherLimits.windowBytesMax, this.#receiveWindow) - this.#inflightBytes;",
    after: "return watcherLimits.windowBytesMax;",
  },
  {
    name: "silent-watcher-is-never-removed",
    why: "The server keeps sending to a watcher whose process has ended (I24).",
    file: "store/watchers.ts",
    before: `return now >= addMs(this.#lastRequestAt, watcherLimits.expiryMs);`,
    after: "return now < 0;",
  },
  {
    name: "watch-client-accepts-gaps",
    why: "The client silently skips a lost batch (I25).",
    file: "client/watch-client.ts",
    before: "if (batch.from > this.#next) {",
    after: "if (batch.from < 0) {",
  },
  {
    name: "watch-client-accepts-duplicates",
    why: "The client reports the changes of a repeated batch again (I25).",
    file: "client/watch-client.ts",
    before: `      if (event.revision < this.#next) continue;
`,
    after: ``,
  },
  {
    name: "watch-client-stays-with-a-lagging-node",
    why: "The watcher gets no events from a server that is cut off from its leader (L5).",
    file: "client/watch-client.ts",
    before: "else this.#connection.laggingSince ??= this.#now;",
    after: "",
  },
  {
    name: "watch-client-stays-with-a-stuck-node",
    why: "The watcher gets no events from a server whose clock has stopped (L5).",
    file: "client/watch-client.ts",
    before: "minTime(minTime(silentAt, laggingAt), idleAt)",
    after: "minTime(silentAt, laggingAt)",
  },
  {
    name: "watch-client-stays-with-a-dead-node",
    why: "The watcher does not switch to another server when its own one has ended (L5).",
    file: "client/watch-client.ts",
    before: "if (this.#ended !== null || this.#now < this.#connectionDeadline()) return;",
    after: "if (this.#ended !== null || this.#now >= 0) return;",
  },
  {
    name: "one-compacted-node-ends-a-watch",
    why: "The watch ends although another node still has the requested entries.",
    file: "client/watch-client.ts",
    before: "tried.size < this.#nodes.all.length ||",
    after: "tried.size < 1 ||",
  },
  {
    name: "work-for-watchers-has-no-total-limit",
    why: "Watchers that are far behind keep a leader so busy that it loses its leadership.",
    file: "store/watchers.ts",
    before:
      "return changes >= changesPerTurn || bytes >= bytesPerTurn || batches >= batchesPerTurn;",
    after:
      "return changes < 0 && bytes >= bytesPerTurn && batches >= batchesPerTurn && changesPerTurn > 0;",
  },
  {
    name: "first-watchers-are-always-served-first",
    why: "While some watchers are far behind, others get nothing.",
    file: "store/watchers.ts",
    before: `      this.#watchers.delete(key);
      this.#watchers.set(key, watcher);`,
    after: "      this.#watchers.set(key, watcher);",
  },
  {
    name: "watchers-never-wait",
    why: "Watchers that are far behind get half of each turn, and on a slow machine nearly all of it.",
    file: "store/watchers.ts",
    before: "    if (now < this.#resumeAt) return;\n",
    after: "",
  },
  {
    name: "compacted-node-remembered",
    why: "A watch ends although the nodes have its next entry, because one of them had compacted an earlier one (L5).",
    file: "client/watch-client.ts",
    before: `    this.#lastProgressAt = this.#now;
    this.#compacted = null;`,
    after: "    this.#lastProgressAt = this.#now;",
  },
  {
    name: "watcher-without-events-keeps-its-turn",
    why: "A watcher that is far behind and finds no events uses the changes of every turn.",
    file: "store/watchers.ts",
    before: "if (isDue || isFull) {",
    after: "if (isDue) {",
  },
  {
    name: "watchers-continue-only-with-the-next-input",
    why: "Watchers that are far behind receive one batch per heartbeat interval.",
    file: "store/watchers.ts",
    before: "if (this.#limitReachedAt !== null) return this.#now();",
    after: "",
  },
  {
    name: "refused-batch-skipped",
    why: "If too many large messages are in flight, a watcher misses events.",
    file: "store/watchers.ts",
    before: `      watcher.nextToRead = nextToSend;
`,
    after: "",
  },
  {
    name: "watch-with-another-prefix-continues-the-old-one",
    why: "A client that reuses the id of a watch gets the events of the earlier prefix.",
    file: "store/watchers.ts",
    before: "existing !== undefined && existing.prefix === request.prefix",
    after: "existing !== undefined",
  },
  {
    name: "overdue-events-skipped",
    why: "After a lost batch, a watcher never gets its events (I25).",
    file: "store/watchers.ts",
    before: `    this.#inflightBytes = 0;
    this.nextToSend = this.#firstUnacked;
    this.nextToRead = this.#firstUnacked;`,
    after: `    this.#inflightBytes = 0;
    this.nextToSend = this.#firstUnacked;`,
  },
  {
    name: "last-character-of-a-watch-prefix-ignored",
    why: "A watch of `ab` also reports changes of `ac` (I25).",
    file: "store/key-table.ts",
    before: `    for (let at = 0; at < prefix.length; at++) {
      if (bytes[from + at]`,
    after: `    for (let at = 0; at < prefix.length - 1; at++) {
      if (bytes[from + at]`,
  },
  {
    name: "replaced-store-never-noticed",
    why: "A watch waits without end for a store that was replaced.",
    file: "client/watch-client.ts",
    before: "this.#otherStore ??= { since",
    after: "this.#otherStore = { since",
  },
  {
    name: "lagging-node-leaves-too-early",
    why: "A watch leaves each node that lags for a moment, and waits for a node that cannot continue it.",
    file: "client/watch-client.ts",
    before: "this.#compacted === null ? watchTiming.laggingMs : watchTiming.firstResponseMs",
    after: "this.#compacted === null ? watchTiming.firstResponseMs : watchTiming.laggingMs",
  },
];
