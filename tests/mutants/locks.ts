/** Seeded bugs of locks: lease validity, queue order, fencing tokens. */
import type { Mutant } from "./mutant.ts";

export const lockMutants: readonly Mutant[] = [
  {
    name: "lease-counted-from-the-response",
    why: "The lease started when the request was sent, not when its response arrived, so the holder relies on it for too long: two clients hold the lock (I27).",
    file: "client/lease-renewer.ts",
    before: "this.#renewedAt = millis(Math.max(this.#renewedAt, requestedAt));",
    after: "this.#renewedAt = millis(Math.max(this.#renewedAt, now));",
  },
  {
    name: "holder-ignores-lease-expiry",
    why: "A holder that cannot reach the cluster continues while another client holds the lock (I27).",
    file: "client/lock-client.ts",
    before: `const hasExpired = this.#state.kind === "held" && now >= this.validUntil;`,
    after: `const hasExpired = this.#state.kind === "held" && now < 0;`,
  },
  {
    name: "failed-renewal-counts",
    why: "A renewal without a response is treated as successful (I27).",
    file: "client/lease-renewer.ts",
    before: `if (result.kind === "committed" && result.reply.kind === "lease-renewed") {`,
    after: `if (result.kind !== "committed" || result.reply.kind === "lease-renewed") {`,
  },
  {
    name: "acquired-with-an-expired-lease",
    why: "A client that learns late that it is first acquires the lock although its lease may have expired (I27).",
    file: "client/lock-client.ts",
    before: `if (now < this.validUntil) this.#state = { kind: "held", token };`,
    after: `if (this.#renewer !== null) this.#state = { kind: "held", token };`,
  },
  {
    name: "queue-ordered-by-key",
    why: "A waiter with a lower random key gets ahead of the holder (I27).",
    file: "client/lock-queue.ts",
    before: "inQueueOrder(waiters.filter((waiter) => waiter.revision < revision));",
    after: "waiters.slice(0, waiters.findIndex((waiter) => waiter.revision === revision));",
  },
  {
    name: "semaphore-with-one-holder-too-many",
    why: "A semaphore is held by more clients than its limit permits.",
    file: "client/lock-client.ts",
    before: "const isHolder = before.length < this.#limit;",
    after: "const isHolder = before.length < this.#limit + (this.#limit > 1 ? 1 : 0);",
  },
  {
    name: "acquired-when-predecessor-leaves",
    why: "When its predecessor leaves the queue, a waiter acquires the lock although others are still ahead of it (I27).",
    file: "client/lock-client.ts",
    before: `    this.#state = { ...this.#state, predecessor: null };
    this.#continueNow(now);`,
    after: `    this.#acquire(this.#state.token, now);
    this.#continueNow(now);`,
  },
  {
    name: "fencing-token-reused",
    why: "A fencing token is used twice, so the protected resource cannot tell two holders apart (I27).",
    file: "client/lock-client.ts",
    before: `this.#state = { kind: "held", token };`,
    after: `this.#state = { kind: "held", token: token - 1 };`,
  },
  {
    name: "expired-lease-ignored",
    why: "The cluster reports that the lease has expired, and the holder continues.",
    file: "client/lease-renewer.ts",
    before: `      this.#isLost = true;
`,
    after: `      this.#retryAt = now;
`,
  },
  {
    name: "waiters-of-other-locks-counted",
    why: "Waiters of lock a/b count as waiters of lock a, so lock a can never be acquired.",
    file: "client/lock-client.ts",
    before:
      "for (const item of items) if (isWaiterKey(this.#prefix, item.key)) this.#waiters.push(item);",
    after: "for (const item of items) this.#waiters.push(item);",
  },
  {
    name: "lease-counted-from-the-last-attempt",
    why: "The lease started with the first attempt to enter the queue, so the holder relies on it for too long: two clients hold the lock (I27).",
    file: "client/lock-client.ts",
    before: "this.#enqueuedAt ??= now;",
    after: "this.#enqueuedAt = now;",
  },
  {
    name: "queue-listed-from-its-last-page",
    why: "In a queue of several pages, the next listing begins with the last page, and the waiter misses those before it (I27).",
    file: "client/lock-client.ts",
    before: `    this.#waiters = [];
    this.#lastListedKey = "";`,
    after: "    this.#waiters = [];",
  },
  {
    name: "next-page-after-the-last-waiter",
    why: "If a page ends with keys of another lock, the listing ends too early or never: two clients hold the lock (I27).",
    file: "client/lock-client.ts",
    before: "this.#lastListedKey = continueAfter;",
    after: `this.#lastListedKey = this.#waiters.at(-1)?.key ?? "";`,
  },
  {
    name: "release-ignores-an-unanswered-enqueue-request",
    why: "A client that gives up while its first request is in flight blocks the lock for a whole TTL.",
    file: "client/lock-client.ts",
    before: "this.#enqueuedAt === null",
    after: "this.#renewer === null",
  },
  {
    name: "released-lock-waits-again",
    why: "A client that was released before it was in the queue acquires the lock, and never releases it.",
    file: "client/lock-client.ts",
    before: `    this.#nextQueueRequestAt = now;
    if (this.#state.kind === "releasing") return;
`,
    after: `    this.#nextQueueRequestAt = now;
`,
  },
  {
    name: "failed-renewal-retried-at-once",
    why: "While no node responds, a lock client sends renewals without a pause.",
    file: "client/lease-renewer.ts",
    before: "Math.max(this.#atFraction(leaseFractions.renew), this.#retryAt)",
    after: "this.#atFraction(leaseFractions.renew)",
  },
  {
    name: "lock-waits-in-an-expired-session",
    why: "If the session has expired, a lock client repeats its request in it without end.",
    file: "client/lock-client.ts",
    before: 'if (result.kind === "unknown" && result.reason === "deadline") return;',
    after: 'if (result.kind === "unknown") return;',
  },
  {
    name: "semaphore-polled-too-rarely",
    why: "A semaphore with 50 holders stays free for seconds although clients wait for it.",
    file: "client/lock-client.ts",
    before: "const rounds = Math.floor(before.length / this.#limit);",
    after: "const rounds = before.length;",
  },
  {
    name: "holder-sleeps-through-the-end-of-its-lease",
    why: "While a renewal is unanswered, the holder is not woken when it must stop relying on its lock.",
    file: "client/lease-renewer.ts",
    before: 'if (this.#requestedAt !== null) return { kind: "wait", until: nextExpiryAt };',
    after: 'if (this.#requestedAt !== null) return { kind: "wait", until: noDeadline };',
  },
  {
    name: "queue-read-only-after-a-poll-interval",
    why: "Each lock is acquired 200 ms later than necessary.",
    file: "client/lock-client.ts",
    before: `    this.#nextQueueRequestAt = now;
    if (this.#state.kind === "releasing") return;`,
    after: `    if (this.#state.kind === "releasing") return;`,
  },
  {
    name: "lock-acquired-with-a-lapsed-lease",
    why: "A waiter that could not renew its lease for a while loses its place when it is first in the queue.",
    file: "client/lock-client.ts",
    before: "if (now < this.validUntil) this.#state",
    after: "if (now < this.stopBy) this.#state",
  },
  {
    name: "failed-release-taken-for-a-release",
    why: "A lock whose release request failed stays taken until its lease expires.",
    file: "client/lock-client.ts",
    before: `if (result.kind !== "committed") return;
    this.#state = { kind: "ended"`,
    after: `if (result.kind === "rejected") return;
    this.#state = { kind: "ended"`,
  },
  {
    name: "etcd-waiters-ordered-by-modification",
    why: "An etcd leader that proclaims a value moves to the end of the queue.",
    file: "gateway/etcd/locks.ts",
    before: 'sortTarget: "CREATE"',
    after: 'sortTarget: "MOD"',
  },
  {
    name: "etcd-second-campaign-gets-wrong-revision",
    why: "A repeated etcd campaign uses the last modification of its key as its creation.",
    file: "gateway/etcd/locks.ts",
    before: "existing?.createRevision",
    after: "existing?.modRevision",
  },
  {
    name: "etcd-waiter-misses-immediate-release",
    why: "An etcd waiter misses a release in the revision right after its listing.",
    file: "gateway/etcd/locks.ts",
    before: "let next = nextRevision(toRevision(revision));",
    after: "let next = nextRevision(toRevision(revision + 1));",
  },
  {
    name: "etcd-queue-includes-longer-names",
    why: "The queue of an etcd lock includes locks whose names continue with a dash or a dot.",
    file: "gateway/etcd/locks.ts",
    before: "/`, rangeEnd",
    after: "`, rangeEnd",
  },
  {
    name: "semaphore-waiter-polls-one-holder",
    why: "A semaphore's waiter watches only its direct predecessor.",
    file: "client/lock-client.ts",
    before: "predecessor !== null && this.#limit === 1",
    after: "predecessor !== null",
  },
  {
    name: "lock-renewal-waits-for-queue-request",
    why: "A waiter does not renew its lease while a slow poll is in flight and loses its place.",
    file: "client/lock-client.ts",
    before: "if (renewer === null || !this.#isInQueue()) return null;",
    after: "if (renewer === null || !this.#isInQueue() || this.#inflight.size > 0) return null;",
  },
  {
    name: "lock-busy-reported-as-released",
    why: "A client that must not wait reports a held lock as released instead of busy.",
    file: "client/lock-client.ts",
    before: 'this.#releaseReason = "busy";',
    after: "",
  },
  {
    name: "lock-nonce-not-padded",
    why: "A waiter with a small nonce is not recognised in the queue and reports the lock as lost.",
    file: "client/lock-queue.ts",
    before: '.padStart(nonceDigits, "0")',
    after: "",
  },
  {
    name: "etcd-lock-waits-for-own-key",
    why: "A waiter is not woken when the holder releases the lock.",
    file: "gateway/etcd/locks.ts",
    before: "changeBelow(feed, prefix, header!, signal)",
    after: "changeBelow(feed, key, header!, signal)",
  },
];
