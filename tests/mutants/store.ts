/** Seeded bugs of src/store: sessions, conditions, revisions, order. */
import type { Mutant } from "./mutant.ts";

export const storeMutants: readonly Mutant[] = [
  {
    name: "retry-applied-twice",
    why: "A request that is sent twice takes effect twice (I18).",
    file: "machine/sessions.ts",
    before: `return reply === null ? session : { kind: "reply", reply };`,
    after: `return reply !== undefined ? session : { kind: "reply", reply };`,
  },
  {
    name: "failed-condition-not-remembered",
    why: "A failed compare-and-set succeeds when it is retried (I18).",
    file: "store/store.ts",
    before: "if (canChangeStore(operation)) cacheReply(",
    after: `if (canChangeStore(operation) && reply.kind !== "condition-failed") cacheReply(`,
  },
  {
    name: "unacknowledged-reply-dropped",
    why: "The first unacknowledged reply is dropped, so its retry takes effect again (I18).",
    file: "machine/sessions.ts",
    before: "sequence < end; sequence++) {",
    after: "sequence <= end; sequence++) {",
  },
  {
    name: "acknowledged-request-takes-effect-again",
    why: "A delayed duplicate takes effect after its reply was acknowledged (I18).",
    file: "machine/sessions.ts",
    before: `  if (request.sequence < session.acknowledged) return alreadyAcknowledged;
`,
    after: "",
  },
  {
    name: "acknowledgement-goes-back",
    why: "A delayed request moves the window back to sequences whose replies were dropped (I18).",
    file: "machine/sessions.ts",
    before: "if (acknowledged <= session.acknowledged) return;",
    after: "if (acknowledged === session.acknowledged) return;",
  },
  {
    name: "session-window-not-limited",
    why: "If a client acknowledges nothing, its session grows without limit (I24).",
    file: "machine/sessions.ts",
    before: "if (request.sequence >= session.acknowledged + sessions.limits.sessionWindow) return",
    after: "if (request.sequence >= session.acknowledged + 2 ** 20) return",
  },
  {
    name: "active-session-removed",
    why: "The oldest session is removed, although it was used last (I18).",
    file: "machine/sessions.ts",
    before: `  sessions.byId.delete(session.id);
  sessions.byId.set(session.id, session);`,
    after: "  sessions.byId.set(session.id, session);",
  },
  {
    name: "expired-session-not-removed",
    why: "The removal of a session depends on the registrations of other clients (I18).",
    file: "machine/sessions.ts",
    before: "if (isExpired(sessions, session, time)) {",
    after: "if (time < session.lastUsed) {",
  },
  {
    name: "number-of-sessions-not-limited",
    why: "The number of sessions is not limited (I24).",
    file: "machine/sessions.ts",
    before: `  while (sessions.byId.size >= sessions.limits.sessionsMax) evictLeastRecentlyUsed(sessions);
`,
    after: "",
  },
  {
    name: "compared-by-length",
    why: "A compare-and-set succeeds if the current value only has the same length.",
    file: "store/store.ts",
    before: `if (!bytesEqual(stored.value, expected)) {`,
    after: `if (stored.value.length !== expected.length) {`,
  },
  {
    name: "condition-on-a-revision-always-holds",
    why: "A write with an expected revision overwrites a newer one.",
    file: "store/operations/command.ts",
    before: "return revision === condition.revision;",
    after: "return revision >= condition.revision;",
  },
  {
    name: "compare-and-set-removes-the-lease",
    why: "A compare-and-set removes the key from its lease.",
    file: "store/store.ts",
    before: `      putValue(store, key, value, { revision, lease });
      return { kind: "written", revision, lease };
    }
    case "incr"`,
    after: `      putValue(store, key, value, { revision, lease: noLease });
      return { kind: "written", revision, lease };
    }
    case "incr"`,
  },
  {
    name: "deleted-key-still-listed",
    why: "A deleted key remains in the ordered keys.",
    file: "store/keys/key-table.ts",
    before: "    this.#liveKeys.remove(key);\n",
    after: "",
  },
  {
    name: "keys-skipped-twice-in-a-list",
    why: "A page of an earlier revision that ends between two keys continues at its beginning.",
    file: "store/keys/keyspace.ts",
    before: "items, continueAfter: key };",
    after: "items, continueAfter: after };",
  },
  {
    name: "truncated-list-reported-as-complete",
    why: "A list that was cut off claims to be complete.",
    file: "store/keys/keyspace.ts",
    before: `return { kind: "listed", revision, items, continueAfter: last.key };`,
    after: `return { kind: "listed", revision, items, continueAfter: null };`,
  },
  {
    name: "list-repeats-the-last-key",
    why: "A page begins with the last key of the previous one.",
    file: "store/keys/keyspace.ts",
    before: `    if (key === after) continue;
`,
    after: ``,
  },
  {
    name: "split-block-out-of-order",
    why: "With many keys, a list is not sorted.",
    file: "store/keys/ordered-keys.ts",
    before: "this.#blocks.splice(blockAt + 1, 0,",
    after: "this.#blocks.splice(blockAt, 0,",
  },
  {
    name: "failed-transaction-partly-applied",
    why: "A failed transaction keeps the writes before the failed operation.",
    file: "store/transaction.ts",
    before: `if (reply.kind === "txn-refused" || !view.hasWritten) return reply;`,
    after: "if (!view.hasWritten) return reply;",
  },
  {
    name: "transaction-ignores-its-own-writes",
    why: "An operation does not see the earlier writes of its transaction.",
    file: "store/transaction.ts",
    before: `return written === undefined ? this.#keys.peek(key) : (written ?? undefined);`,
    after: `return written === null ? undefined : this.#keys.peek(key);`,
  },
  {
    name: "transaction-ignores-its-own-deletes",
    why: "An operation sees a key that its transaction has deleted.",
    file: "store/transaction.ts",
    before: `return written === undefined ? this.#keys.peek(key) : (written ?? undefined);`,
    after: `return written ?? this.#keys.peek(key);`,
  },
  {
    name: "missing-value-is-the-smallest",
    why: "A missing value counts as the smallest one.",
    file: "store/transaction.ts",
    before: `return !isEmpty || relation === "!=";`,
    after: `return !isEmpty || relation === "!=" || relation === "<";`,
  },
  {
    name: "and-evaluated-as-or",
    why: "A condition with `and` is true if one of its operands is.",
    file: "store/transaction.ts",
    before: `compare.operands.every((operand) => isCompareTrue(view, operand));`,
    after: `compare.operands.length === 0 || compare.operands.some((operand) => isCompareTrue(view, operand));`,
  },
  {
    name: "values-compared-by-length-first",
    why: "Values are ordered differently from keys.",
    file: "store/transaction.ts",
    before: "  const shorter = Math.min(a.length, b.length);",
    after: "  if (a.length !== b.length) return a.length - b.length;\n  const shorter = a.length;",
  },
  {
    name: "transaction-reply-not-limited",
    why: "The reply to a transaction can have gigabytes (I24).",
    file: "store/transaction.ts",
    before: `if (view.replyBytes > view.limits.txnReplyBytesMax)`,
    after: `if (view.replyBytes > 1000 * view.limits.txnReplyBytesMax)`,
  },
  {
    name: "incr-accepts-leading-zeros",
    why: "A value with leading zeros is incremented, and gets a different format.",
    file: "store/operations/increment.ts",
    before: String.raw`const integerPattern = /^(?:0|-?[1-9]\d{0,15})$/;`,
    after: String.raw`const integerPattern = /^-?\d{1,16}$/;`,
  },
  {
    name: "incr-loses-exactness",
    why: "Above 2^53, an increment by one changes nothing but reports success.",
    file: "store/operations/increment.ts",
    before: "if (!Number.isSafeInteger(sum)) return",
    after: "if (!Number.isFinite(sum)) return",
  },
  {
    name: "incr-removes-the-lease",
    why: "An increment removes the key from its lease.",
    file: "store/store.ts",
    before: "?? stored.lease)",
    after: "?? noLease)",
  },
  {
    name: "expired-session-treated-as-new",
    why: "A request of an expired session is applied, perhaps for the second time (I18).",
    file: "machine/sessions.ts",
    before: `    removeSession(sessions, session);
    return sessionUnknown;`,
    after: `    const fresh = createSession({ id: session.id, lastUsed: time, acknowledged: 1 });
    sessions.byId.set(session.id, fresh);
    return fresh;`,
  },
  {
    name: "replies-without-a-limit",
    why: "Clients that end after a transaction leave the values that it read on every node (I24).",
    file: "machine/sessions.ts",
    before: "if (sessions.replyBytes > sessions.limits.replyBytesMax) deleteOldReplies(sessions);",
    after: "",
  },
  {
    name: "session-replies-without-a-limit",
    why: "One client that acknowledges nothing takes the space of the replies to all others (I24).",
    file: "machine/sessions.ts",
    before: "sequence, isTooLarge ? deletedReply : reply);",
    after: "sequence, reply);",
  },
  {
    name: "too-large-reply-forgets-its-request",
    why: "A transaction whose reply is too large to be cached is applied again by a retry (I18).",
    file: "machine/sessions.ts",
    before: "  addReply(sessions, session, sequence, isTooLarge ? deletedReply : reply);",
    after: "  if (!isTooLarge) addReply(sessions, session, sequence, reply);",
  },
  {
    name: "deleted-replies-forget-their-requests",
    why: "Replies are deleted to save memory, and a retry is applied again (I18).",
    file: "machine/sessions.ts",
    before: "    acknowledge(sessions, session, lastSequence + 1);",
    after:
      "    sessions.replyBytes -= session.replyBytes;\n    session.replyBytes = 0;\n    for (const [at] of session.replies.entries()) session.replies.remove(at);",
  },
  {
    name: "replies-of-a-snapshot-have-no-size",
    why: "A server that starts from a snapshot deletes replies later than the others (I17).",
    file: "machine/session-blocks.ts",
    before: "  addReply(sessions, session, sequence, reply);",
    after: "  session.replies.add(sequence, reply);",
  },
  {
    name: "size-of-removed-sessions-remains",
    why: "After many sessions have expired, no replies are cached any more (I18).",
    file: "machine/sessions.ts",
    before: "  sessions.replyBytes -= session.replyBytes;\n  if (sessions.last",
    after: "  if (sessions.last",
  },
  {
    name: "reading-transaction-may-write",
    why: "A transaction that writes only in its else branch is applied again by a retry (I18).",
    file: "store/operations/command.ts",
    before: `[...operation.success, ...operation.failure].some(canChangeStore)`,
    after: `operation.success.some(canChangeStore)`,
  },
  {
    name: "session-expires-although-used",
    why: "A session that is used constantly expires (I18).",
    file: "machine/sessions.ts",
    before: `  session.lastUsed = time;
`,
    after: "",
  },
  {
    name: "newest-session-removed",
    why: "The most recently registered session is removed instead of the least recently used one (I18).",
    file: "machine/sessions.ts",
    before: "  for (const session of sessions.byId.values()) {\n    removeSession(",
    after: "  for (const session of [...sessions.byId.values()].reverse()) {\n    removeSession(",
  },
  {
    name: "expired-session-reported-as-rejection",
    why: "A write of an expired session is reported as not applied, although it may have been (three outcomes).",
    file: "client/client-core.ts",
    before: "return this.#completeUnknown(pending, reason);",
    after: `return this.#reject(pending, { kind: "busy" });`,
  },
  {
    name: "range-deletes-its-end",
    why: "`del --prefix P --to KEY` also deletes KEY.",
    file: "store/keys/keyspace.ts",
    before: 'key >= from && (to === "" || key < to)',
    after: 'key >= from && (to === "" || key <= to)',
  },
  {
    name: "range-deletes-a-part",
    why: "A range with too many keys is deleted in part, although the reply is an error.",
    file: "store/keys/keyspace.ts",
    before: `      return null;
  }
  return keys;`,
    after: `      break;
  }
  return keys;`,
  },
  {
    name: "range-without-a-limit-of-bytes",
    why: "The deletions of a range do not fit into a message, and its watchers wait indefinitely.",
    file: "store/keys/keyspace.ts",
    before: "keys.length > view.limits.rangeKeysMax || bytes > view.limits.deletedKeyBytesMax",
    after: "keys.length > view.limits.rangeKeysMax",
  },
  {
    name: "transaction-without-writes-has-a-revision",
    why: "A transaction that only reads increases the revision, so it is not the number of changes.",
    file: "store/transaction.ts",
    before: `if (reply.kind === "txn-refused" || !view.hasWritten) return reply;`,
    after: `if (reply.kind === "txn-refused") return reply;`,
  },
  {
    name: "cancelled-writes-have-no-revision",
    why: "A transaction that creates and deletes a key replies with a revision that the next write gets, too.",
    file: "store/transaction.ts",
    before: `  store.keys.advanceTo(writeRevision);
`,
    after: ``,
  },
  {
    name: "range-compared-by-its-first-key",
    why: "A comparison of a range is true if its first key fulfils it.",
    file: "simulator/checkers/store-model.ts",
    before: `return numbers.every((number)`,
    after: `return numbers.slice(0, 1).every((number)`,
  },
  {
    name: "lease-attached-after-the-old-one-ended",
    why: "If the last key of a lease leaves it in the same transaction that attaches another one, all replicas stop.",
    file: "store/transaction.ts",
    before: `    for (const key of keys) attachKey(lease, key);
`,
    after: ``,
  },
  {
    name: "chosen-lease-id-replaces-a-lease",
    why: "A client that chooses the id of an existing lease takes its keys.",
    file: "store/leases/lease-commands.ts",
    before: `if (lease !== undefined) return { kind: "lease-exists", lease: lease.id };`,
    after: `if (lease !== undefined) removeLease(leases, lease);`,
  },
  {
    name: "puts-do-not-limit-the-history",
    why: "While clients only put values, old versions fill the memory.",
    file: "store/plain-put.ts",
    before: "  limitHistory(store);\n",
    after: "",
  },
  {
    name: "transaction-with-a-truncated-range-takes-effect",
    why: "A transaction decides with a part of a range, because the rest exceeds a limit.",
    file: "store/transaction.ts",
    before: "    view.isRangeTooLarge ||\n",
    after: "",
  },
  {
    name: "small-reply-deleted-after-large-ones",
    why: "A retried put does not get its reply, because an earlier transaction has read much.",
    file: "machine/sessions.ts",
    before:
      "bytes > replyBytesMin && session.replyBytes + bytes > sessions.limits.sessionReplyBytesMax",
    after: "session.replyBytes + bytes > sessions.limits.sessionReplyBytesMax",
  },
  {
    name: "replies-of-transactions-count-as-small",
    why: "Values that transactions have read fill the memory of the sessions.",
    file: "store/reply-bytes.ts",
    before: `  else if (reply.kind === "transacted") for (const one of reply.replies) bytes += replyBytes(one);
`,
    after: "",
  },
  {
    name: "size-of-acknowledged-replies-remains",
    why: "After replies of 8 MiB in total, the store deletes replies that clients still need, and their retries have an unknown outcome.",
    file: "machine/sessions.ts",
    before: `    session.replyBytes -= bytes;
    sessions.replyBytes -= bytes;
`,
    after: `    session.replyBytes -= bytes;
`,
  },
  {
    name: "expired-session-used",
    why: "Whether a session has expired depends on when another one is registered.",
    file: "machine/sessions.ts",
    before: `  if (isExpired(sessions, session, time)) {
    removeSession(sessions, session);
    return sessionUnknown;
  }
  touch`,
    after: "  touch",
  },
  {
    name: "transaction-counts-its-own-writes-as-versions",
    why: "A transaction that writes a key twice reads another version number than the store has afterwards.",
    file: "store/transaction.ts",
    before: `const stored = this.#keys.peek(key);
    if (stored === undefined && !this.writes.has(key)) this.#newKeys.add(key);`,
    after: `const stored = this.peek(key);
    if (!this.#keys.has(key) && !this.writes.has(key)) this.#newKeys.add(key);`,
  },
  {
    name: "lease-ends-during-a-transaction",
    why: "A transaction that moves the lease of a put to another key stops all nodes.",
    file: "store/transaction.ts",
    before: "    for (const key of keys) attachKey(lease, key);\n",
    after: "",
  },
  {
    name: "etcd-compaction-overtakes-previous-values",
    why: "A write of an etcd client fails because its previous value was compacted.",
    file: "gateway/etcd/keys/writes.ts",
    before: "await store.waitForWrites();",
    after: "",
  },
];
