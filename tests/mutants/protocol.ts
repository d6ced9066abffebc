/** Seeded bugs in src/protocol: validation of received bytes, and transfer of large messages. */
import type { Mutant } from "./mutant.ts";

export const protocolMutants: readonly Mutant[] = [
  {
    name: "append-with-gaps-accepted",
    why: "Entries that are not consecutive reach Raft, which asserts (I22).",
    file: "protocol/peer-messages.ts",
    before: "(entry.index !== last.index + 1 || entry.term < last.term)",
    after: "entry.term < last.term",
  },
  {
    name: "append-with-decreasing-terms-accepted",
    why: "Entries with decreasing terms reach Raft, which asserts (I15, I22).",
    file: "protocol/peer-messages.ts",
    before: "(entry.index !== last.index + 1 || entry.term < last.term)",
    after: "entry.index !== last.index + 1",
  },
  {
    name: "entry-with-later-term-than-its-message-accepted",
    why: "An entry of a term that has not started reaches the log (I15).",
    file: "protocol/peer-messages.ts",
    before: "if (entries === null || (entries.at(-1)?.term ?? 0) > term) return null;",
    after: "if (entries === null) return null;",
  },
  {
    name: "truncated-entry-accepted",
    why: "An entry whose body is longer than the remaining bytes is decoded with a truncated body (I22).",
    file: "protocol/entry.ts",
    before: "if (length > entryLimits.bodyBytesMax || next > end) return null;",
    after: "if (length > entryLimits.bodyBytesMax) return null;",
  },
  {
    name: "configuration-without-voters-accepted",
    why: "A configuration without voters reaches the log from the network (I16, I22).",
    file: "protocol/peer-messages.ts",
    before: `    if (entry.kind === "configuration" && configurationProblem(entry.body) !== null) return null;
`,
    after: "",
  },
  {
    name: "nesting-depth-not-limited",
    why: "A datagram of nested arrays overflows the stack (I22).",
    file: "protocol/messagepack.ts",
    before: "  if (depth > depthMax) return false;\n",
    after: "",
  },
  {
    name: "truncated-field-accepted",
    why: "A truncated field is decoded as if zeros followed (I22).",
    file: "protocol/messagepack.ts",
    before: "isAtEnd: (): boolean => offset === source.length",
    after: "isAtEnd: (): boolean => offset >= source.length",
  },
  {
    name: "binary-field-not-copied",
    why: "A value in the store changes when the buffer of its datagram is reused (I22).",
    file: "protocol/messagepack.ts",
    before: "source.slice(from, offset);",
    after: "source.subarray(from, offset);",
  },
  {
    name: "put-with-trailing-bytes-accepted",
    why: "A put with trailing bytes is accepted (I22).",
    file: "store/plain-put.ts",
    before: "valueFrom === null || !unpacker.isAtEnd()",
    after: "valueFrom === null",
  },
  {
    name: "batch-with-trailing-bytes-accepted",
    why: "A batch with trailing bytes is accepted (I22).",
    file: "protocol/batch.ts",
    before: "if (!unpacker.isAtEnd()) return null;",
    after: "",
  },
  {
    name: "every-short-reply-is-written",
    why: "A client takes the reply to a delete, or a failed condition, for a successful put (I21).",
    file: "store/operations/messages.ts",
    before: `reply?.kind === "written" && reply.lease === noLease) {`,
    after: `reply !== null && "revision" in reply && reply.kind !== "found") {`,
  },
  {
    name: "encoded-entries-reused-for-another-range",
    why: "A follower receives the entries that were sent to another follower before (I3).",
    file: "protocol/peer-messages.ts",
    before: "a.entries.length === b.entries.length &&",
    after: "",
  },
  {
    name: "inconsistent-chunks-combined",
    why: "Chunks of different sizes are combined into one message (I22).",
    file: "protocol/reliable-transfer.ts",
    before: `totalBytes !== this.body.length || chunkSize !== this.#chunkSize`,
    after: `totalBytes !== this.body.length`,
  },
  {
    name: "message-checksum-not-verified",
    why: "A message that was assembled from chunks of different messages is delivered (I22).",
    file: "protocol/reliable-transfer.ts",
    before: `        if (!message.isIntact) return dropped;
`,
    after: ``,
  },
  {
    name: "completed-transfer-forgotten",
    why: "A late duplicate of the last chunk starts the transfer again and delivers the message twice.",
    file: "protocol/reliable-transfer.ts",
    before: `    this.#completed.set(key, { ack, completedAt: now });
`,
    after: ``,
  },
  {
    name: "incomplete-transfers-never-expire",
    why: "A sender that starts transfers and never completes them exhausts the memory (I24).",
    file: "protocol/reliable-transfer.ts",
    before: `now - progressAt >= receiverTiming.idleMsMax`,
    after: `now - progressAt >= noDeadline`,
  },
  {
    name: "chunks-not-resent-to-restarted-receiver",
    why: "A receiver that lost the first chunks in a restart never gets them again (liveness).",
    file: "protocol/reliable-transfer.ts",
    before:
      "if (this.#firstUnsent === this.#count && this.#inFlight.size === 0) this.#firstUnsent = 0;",
    after: "",
  },
  {
    name: "chunk-window-not-limited",
    why: "All chunks of a large message are sent at once and overflow the receive buffer (I24).",
    file: "protocol/reliable-transfer.ts",
    before: "this.#inFlight.size < this.#window",
    after: "this.#inFlight.size < this.#count",
  },
  {
    name: "sequence-zero-accepted",
    why: "A request with sequence 0 reaches the log, and the server asserts when it is applied (I22).",
    file: "store/operations/encoding.ts",
    before: "sequence: positive, acknowledged: uint",
    after: "sequence: uint, acknowledged: uint",
  },
  {
    name: "extra-fields-accepted",
    why: "A message with more fields than declared is accepted, although its sender means something else (I22).",
    file: "protocol/schema.ts",
    before:
      "count !== members.length && !lacksOptional) return undefined;\n  for (let at = 0; at < count; at++)",
    after:
      "count < members.length && !lacksOptional) return undefined;\n  for (let at = 0; at < Math.min(count, members.length); at++)",
  },
  {
    name: "comparison-depth-not-limited",
    why: "A deeply nested comparison overflows the stack, or one server accepts what others reject (I22, I24).",
    file: "store/operations/validation.ts",
    before: "depth <= limits.compareDepthMax &&",
    after: "",
  },
  {
    name: "first-missing-chunk-counts-as-acknowledged",
    why: "After every lost chunk, all chunks of the message are sent again.",
    file: "protocol/reliable-transfer.ts",
    before: "if (index >= ack.cumulativeAck && !ack",
    after: "if (index > ack.cumulativeAck && !ack",
  },
  {
    name: "transfer-ids-start-at-one",
    why: "After a restart of the sender, its large messages are taken for duplicates: acknowledged but never delivered.",
    file: "protocol/reliable-transfer.ts",
    before: "this.#nextTransferId = options.random.below(idLimits.uint48Max);",
    after: "this.#nextTransferId = 1;",
  },
  {
    name: "acknowledgement-of-an-earlier-transfer-counts",
    why: "A late acknowledgement of the previous message ends the next one, which never arrives (liveness).",
    file: "protocol/reliable-transfer.ts",
    before: `if (first?.transferId === ack.transferId && first.onAck(ack, now))`,
    after: `if (first?.onAck(ack, now))`,
  },
  {
    name: "completed-transfers-still-counted",
    why: "After 256 large messages, a server accepts no large message any more (liveness).",
    file: "protocol/reliable-transfer.ts",
    before: `        this.#incomplete.delete(key);
        if (!message`,
    after: `        if (!message`,
  },
  {
    name: "completed-transfers-without-limit",
    why: "A sender of many large messages fills the memory of the receiver (I24).",
    file: "protocol/reliable-transfer.ts",
    before: `if (this.#completed.size >= receiverLimits.completedMax)`,
    after: `if (this.#completed.size < 0)`,
  },
  {
    name: "large-message-not-copied",
    why: "The next message overwrites a large append while it is sent, so it never arrives.",
    file: "protocol/peer-messages.ts",
    before: "this.#last = { append, bytes: encodeAppend(append) };",
    after:
      "const bytes = encodeAppend(append);\n    if (last?.bytes.length === bytes.length) last.bytes.set(bytes);\n    this.#last = { append, bytes };",
  },
  {
    name: "slow-transfer-counts-as-abandoned",
    why: "A large message that needs longer than 15 s on a slow link is discarded although it arrives.",
    file: "protocol/reliable-transfer.ts",
    before: `    this.#received.add(index);
    this.progressAt = now;
`,
    after: `    this.#received.add(index);
`,
  },
  {
    name: "abandoned-fragments-kept",
    why: "The chunks of senders that have restarted stay in memory.",
    file: "protocol/reliable-transfer.ts",
    before: "if (this.#incomplete.size + this.#completed.size > 0)",
    after: "if (this.#completed.size > 0)",
  },
  {
    name: "acknowledged-chunks-are-no-progress",
    why: "A message that takes longer than ten seconds is abandoned although its receiver responds.",
    file: "protocol/reliable-transfer.ts",
    before: `      this.#inFlight.delete(index);
      this.#progressAt = now;
`,
    after: `      this.#inFlight.delete(index);
`,
  },
  {
    name: "selective-acks-end-after-64-chunks",
    why: "Late in a large message, one lost chunk makes the sender repeat all chunks of the window.",
    file: "protocol/reliable-transfer.ts",
    before: `    this.#receivedSinceAck = [];
`,
    after: "",
  },
  {
    name: "operations-of-nested-transactions-not-counted",
    why: "A transaction can contain thousands of operations, and blocks all servers while it is applied.",
    file: "store/operations/validation.ts",
    before: "operations.push(operation) <= limits.txnOperationsMax",
    after: "(operations.push(operation) <= limits.txnOperationsMax || depth > 1)",
  },
  {
    name: "incomplete-messages-never-removed",
    why: "A client that disappears in the middle of a large request leaves it in memory.",
    file: "protocol/reliable-transfer.ts",
    before: `    this.#incomplete.set(key, message);
    this.#scheduleCleanup(now);
`,
    after: `    this.#incomplete.set(key, message);
`,
  },
  {
    name: "batch-with-too-many-responses",
    why: "If thousands of small responses share a datagram, the client drops all of them.",
    file: "protocol/batch.ts",
    before:
      "packer.offset() > (isLarge ? largeBodyBytes : bodyBytes) || count === batchLimits.elementsMax;",
    after: "packer.offset() > (isLarge ? largeBodyBytes : bodyBytes);",
  },
  {
    name: "overdue-chunk-sent-without-end",
    why: "A lost chunk is repeated in every turn until it is acknowledged.",
    file: "protocol/reliable-transfer.ts",
    before: `      chunk.retryAt = addMs(now, this.#timeoutMs(chunk.attempts));
`,
    after: "",
  },
  {
    name: "waiting-transfer-blocks-other-destinations",
    why: "While a transfer waits for acknowledgements, the transfers to other peers stand still.",
    file: "protocol/reliable-transfer.ts",
    before: "if (body === null) continue;",
    after: "if (body === null) return;",
  },
  {
    name: "late-chunk-of-a-complete-message-not-acknowledged",
    why: "If the last acknowledgement is lost, the sender waits 10 s and gives up all messages to the receiver.",
    file: "protocol/reliable-transfer.ts",
    before: "if (!this.#completed.has(key)) {",
    after: `if (this.#completed.has(key)) return incomplete;
    {`,
  },
  {
    name: "abandoned-message-eviction-keeps-entry",
    why: "Evicting a sender's abandoned message loops forever.",
    file: "protocol/reliable-transfer.ts",
    before: "own.shift()!.key",
    after: "own[0]!.key",
  },
  {
    name: "expired-transfer-leaves-empty-queue",
    why: "A transfer that reaches its time limit crashes the sender.",
    file: "protocol/reliable-transfer.ts",
    before: 'else if (state === "expired") this.#endFirst(to);',
    after: 'else if (state === "expired") this.#outgoing.get(to)?.shift();',
  },
  {
    name: "duplicate-chunk-not-selectively-acked",
    why: "Duplicate chunks cause no ack, so a transfer stalls when the acks of a full window are lost.",
    file: "protocol/reliable-transfer.ts",
    before: "if (this.#received.has(index)) return true;",
    after: "if (this.#received.has(index)) return false;",
  },
  {
    name: "transfer-id-wrapped-with-bit-mask",
    why: "Transfer ids are cut to signed 32 bits, so after half of all starts a sender's chunks have invalid ids.",
    file: "protocol/reliable-transfer.ts",
    before: "this.#nextTransferId = (this.#nextTransferId + 1) % idLimits.uint48Max;",
    after: "this.#nextTransferId = (this.#nextTransferId + 1) & idLimits.uint48Max;",
  },
  {
    name: "sender-quota-counts-all-senders",
    why: "More than four concurrent senders evict each other's incomplete messages.",
    file: "protocol/reliable-transfer.ts",
    before: ".filter((message) => message.from === from)",
    after: "",
  },
];
