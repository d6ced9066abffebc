/**
 * Seeded bugs of journal recovery: reading a damaged journal, fetching the missing entries and installing the
 * result.
 */
import type { Mutant } from "./mutant.ts";

export const repairMutants: readonly Mutant[] = [
  {
    name: "checksum-of-a-damaged-frame-trusted",
    why: "An intact entry after a batch header with a damaged frame is discarded. If no other server has it, the repair fails.",
    file: "storage/scan.ts",
    before: `if (batchHeader.offset === bad.offset) {`,
    after: `if (batchHeader.offset < bad.offset) {`,
  },
  {
    name: "last-batch-after-a-damaged-trailer-truncated",
    why: "If damage ends in the frame of a trailer, the repair takes the last batch for a torn write and forgets its vote (I11).",
    file: "storage/scan.ts",
    before: "findHeaderAfterDamage(file, position)",
    after: "findNextBatchHeader(file.source, position)",
  },
  {
    name: "vote-in-the-gap-forgotten",
    why: "A vote that was recorded in the damaged range can be given again to another candidate (I11, I1).",
    file: "storage/scan.ts",
    before: `new JournalState({ ...before, ...known, previous: last });`,
    after: `new JournalState({ ...known, ...before, previous: last });`,
  },
  {
    name: "batch-header-contains-its-own-vote",
    why: "If the batch after the header is lost, its vote counts nevertheless, and the next start reports a contradiction.",
    file: "storage/journal.ts",
    before: "const { hardState, last, overwrittenCount } = written;",
    after: "const { last, overwrittenCount } = written;\n    const { hardState } = this.#recorded;",
  },
  {
    name: "entries-before-the-gap-trusted",
    why: "Entries that were replaced within the damaged range reappear, and acknowledged ones are lost (I3, I8).",
    file: "storage/partial-log.ts",
    before: "const isUnchanged = containsLast || !bounds.mayHaveReplaced || hasSingleLeader;",
    after: "const isUnchanged = true;",
  },
  {
    name: "last-term-before-the-gap-ignored",
    why: "The leader of a new term has replaced entries of an older one, and the old entries are trusted (I3).",
    file: "storage/partial-log.ts",
    before:
      "const hasSingleLeader = this.last.term === bounds.termAfter && bounds.termBefore === bounds.termAfter;",
    after: "const hasSingleLeader = bounds.termBefore === bounds.termAfter;",
  },
  {
    name: "replacements-not-counted",
    why: "The batch header after a gap reports no replaced entries although there were some (I3).",
    file: "storage/journal-state.ts",
    before: `      this.overwrittenCount += 1;
      this.#configurations = this.#configurations.filter(`,
    after: "      this.#configurations = this.#configurations.filter(",
  },
  {
    name: "readable-part-of-a-gap-trusted",
    why: "Entries that are still readable within the damaged range are trusted although they were replaced there (I3).",
    file: "storage/scan.ts",
    before: `if (problem !== null || !hasNoReplacement || offset === 0) return problem;`,
    after: `if (problem !== null || offset === 0) return problem;`,
  },
  {
    name: "gap-at-the-end-forgotten",
    why: "The last acknowledged entries are silently lost: the log ends before the gap (I8).",
    file: "storage/partial-log.ts",
    before: `    this.last = toEntryId(last);
    if (last.index < this.base.index) this.base = this.last;
    const length = last.index - this.base.index;`,
    after: `    const length = Math.min(this.#slots.length, last.index - this.base.index);
    this.last = { index: (this.base.index + length) as LogIndex, term: last.term };`,
  },
  {
    name: "gap-filled-from-a-different-log",
    why: "The peer's log has a different entry after the gap, so its earlier entries may differ too (I3).",
    file: "replica/repair/server.ts",
    before: 'if (ownTerm === term) return { kind: "same" };',
    after: 'if (ownTerm !== null) return { kind: "same" };',
  },
  {
    name: "refuted-by-an-uncommitted-entry",
    why: "Acknowledged entries are truncated because a lagging server has different ones (I8).",
    file: "replica/repair/server.ts",
    before: "if (index <= source.commitIndex) return",
    after: "if (index <= source.last.index) return",
  },
  {
    name: "refuted-log-keeps-its-tail",
    why: "Entries of a log that was never committed remain after the committed entries (I3).",
    file: "storage/partial-log.ts",
    before: `    const kept = this.commitIndex;
    this.last = toEntryId(committedEntry);`,
    after: `    const kept = committedEntry.index;
    this.last = toEntryId(committedEntry);`,
  },
  {
    name: "gap-filled-with-another-term",
    why: "The last entry of the log is replaced by a different one with the same index (I3).",
    file: "storage/partial-log.ts",
    before: "if (entry.index === nextKnown.index && entry.term !== nextKnown.term) return false;",
    after: "",
  },
  {
    name: "snapshot-in-a-gap-joined-without-check",
    why: "The entry after the gap is assumed to follow a snapshot that ends before it (I3).",
    file: "storage/partial-log.ts",
    before: "if (term === null && between <= 0) this.#slots[0] = null;",
    after: "",
  },
  {
    name: "missing-file-ignored",
    why: "A segment is missing and the next one has lost its header: entries that were replaced in the missing segment are trusted (I3).",
    file: "storage/scan.ts",
    before: `if (this.#state !== null) this.#state.overwrittenCount = unknownCount;`,
    after: `if (this.#state !== null) this.#state.overwrittenCount = 0;`,
  },
  {
    name: "terms-decrease-after-a-snapshot",
    why: "An obsolete tail remains after a fetched snapshot. No peer's log matches it, so the node refuses to start.",
    file: "storage/partial-log.ts",
    before: "if (this.#firstKnownTermAfter(end.index) < end.term) return this.resetTo(end);",
    after: "",
  },
  {
    name: "entries-from-a-log-with-a-gap-before-them",
    why: "A peer with a gap before the entries sends them, and they are appended to a snapshot that they do not follow (I3).",
    file: "replica/repair/server.ts",
    before: "if (previousTerm === null && previous.index >= source.base.index) {",
    after: "if (previousTerm === null && previous.index < 0) {",
  },
  {
    name: "repair-fails-during-a-snapshot-fetch",
    why: "A repair that was about to fail still fails while it fetches a snapshot.",
    file: "replica/repair/repairing-replica.ts",
    before: `    this.#failAt = noDeadline;
    this.#requestChunk();`,
    after: "    this.#requestChunk();",
  },
  {
    name: "fetched-snapshot-removed",
    why: "Under load, newer snapshots replace the one that is being fetched, so none is ever complete.",
    file: "replica/snapshots/manager.ts",
    before: "return pinnedUntil <= now;",
    after: "return true;",
  },
  {
    name: "repair-fails-without-an-answer-of-every-peer",
    why: "A server refuses to start although a peer that is down has the missing entries.",
    file: "replica/repair/repairing-replica.ts",
    before: "const unavailableEverywhere = otherMembers.every(",
    after: "const unavailableEverywhere = otherMembers.some(",
  },
  {
    name: "repair-requests-ignored-while-repairing",
    why: "Servers with different damage cannot repair each other.",
    file: "replica/repair/repairing-replica.ts",
    before: `      case "repair-request":
        return this.#repairServer.onRequest(message.from, message.request);`,
    after: `      case "repair-request":
        return;`,
  },
  {
    name: "fetched-snapshot-not-verified",
    why: "Chunks of a different snapshot are installed in place of the log (I17).",
    file: "replica/snapshots/receiver.ts",
    before: `const loaded = this.#loader.finish(this.id);`,
    after: `const loaded = this.#loader.finish(null);`,
  },
  {
    name: "repaired-journal-renamed-before-it-is-durable",
    why: "After a power cut, half a journal replaces the damaged one (I8).",
    file: "storage/install-repaired.ts",
    before: `  // The complete file is synced before it is renamed.
  disk.sync(file);`,
    after: "",
  },
  {
    name: "repaired-name-not-synced-at-start",
    why: "A power cut during the start after a process exit renames the damaged journal and loses the name of the repaired one (P13).",
    file: "storage/install-repaired.ts",
    before: `  disk.syncFolder();
  const names = disk.list();
  const old = [`,
    after: "  const names = disk.list(); const old = [",
  },
  {
    name: "interrupted-installation-not-finished",
    why: "After a power cut between the renames, the repair starts again or the journal is missing.",
    file: "storage/open-journal.ts",
    before: "  finishInterruptedInstall(disk, node);\n",
    after: "",
  },
  {
    name: "term-of-a-fetched-entry-not-adopted",
    why: "The journal contains an entry of a newer term than its hard state, so the node cannot start.",
    file: "storage/salvage.ts",
    before: "last.term > term ? { term: last.term, votedFor: null } : state.hardState;",
    after: "state.hardState;",
  },
  {
    name: "vote-forgotten-by-a-repair",
    why: "A repaired server forgets its vote in the current term and votes again (I11, I1).",
    file: "storage/salvage.ts",
    before: "const hardState = last.term > term ?",
    after: "const hardState = last.term >= term ?",
  },
  {
    name: "replacements-compared-after-the-gap-was-skipped",
    why: "The number of replaced entries is compared with itself, so replaced entries that are readable in the damaged range return (I3).",
    file: "storage/scan.ts",
    before: `    const hasNoReplacement = next.overwrittenCount === this.#state?.overwrittenCount;
    const problem = this.#resumeFrom(next);`,
    after: `    const problem = this.#resumeFrom(next);
    const hasNoReplacement = next.overwrittenCount === this.#state?.overwrittenCount;`,
  },
  {
    name: "retries-of-a-snapshot-fetch-add-up",
    why: "A snapshot that takes longer than 5 s is never fetched completely, so a damaged node never starts.",
    file: "replica/repair/repairing-replica.ts",
    before: `    fetch.retries = 0;
`,
    after: ``,
  },
  {
    name: "conflict-with-the-last-committed-entry-ignored",
    why: "If the known entry conflicts with the last committed entry of an idle cluster, the repair waits without end.",
    file: "replica/repair/server.ts",
    before: "if (index <= source.commitIndex) return",
    after: "if (index < source.commitIndex) return",
  },
  {
    name: "snapshot-of-the-last-entry-ends-the-repair",
    why: "A snapshot that ends at the last entry of the damaged log ends the process.",
    file: "storage/partial-log.ts",
    before: "if (end.index >= this.last.index) return this.resetTo(end);",
    after: "if (end.index > this.last.index) return this.resetTo(end);",
  },
  {
    name: "unavailable-answers-counted-across-progress",
    why: "A repair fails although the peers, which lagged before, have the remaining entries now.",
    file: "replica/repair/repairing-replica.ts",
    before: `    this.#unavailable = new Map();
    this.#hasProgress = true;`,
    after: "    this.#hasProgress = true;",
  },
  {
    name: "answer-to-an-earlier-repair-request-counts",
    why: "Late answers to an earlier request count as answers to the current one, so the repair fails too early.",
    file: "replica/repair/repairing-replica.ts",
    before: `    this.#round += 1;
`,
    after: "",
  },
  {
    name: "older-local-snapshot-preferred",
    why: "The repaired journal refers to the node's old snapshot instead of the fetched one, and cannot be opened.",
    file: "storage/salvage.ts",
    before: "const snapshot = fetchedData.fetched ?? salvage.snapshot;",
    after: "const snapshot = salvage.snapshot ?? fetchedData.fetched;",
  },
  {
    name: "entries-with-a-gap-between-them",
    why: "A server that repairs its own journal sends entries with a gap. They are rejected, and neither server is repaired.",
    file: "replica/repair/server.ts",
    before: `    if (entry === null && found.length > 0) break;
`,
    after: "",
  },
  {
    name: "snapshot-with-the-first-missing-entry-ignored",
    why: "A snapshot that ends at the first missing entry is not fetched, and the repair fails.",
    file: "replica/repair/repairing-replica.ts",
    before: "if (availableSnapshot.last.index < needed) return;",
    after: "if (availableSnapshot.last.index <= needed) return;",
  },
  {
    name: "fetched-snapshot-without-its-members",
    why: "After a repair with a snapshot of another server, a server uses the members of its first segment.",
    file: "storage/salvage.ts",
    before: "configuration: snapshot?.metadata.configuration ?? salvage.configuration,",
    after: "configuration: salvage.configuration,",
  },
  {
    name: "segment-with-a-lost-header-not-counted",
    why: "The repaired segment has the number of a damaged one, so the journal looks like an older copy.",
    file: "storage/scan.ts",
    before: `    this.#segment += 1;
`,
    after: "",
  },
  {
    name: "reads-for-repairs-never-end",
    why: "After some chunks, a server does not answer requests for its snapshot any more.",
    file: "replica/repair/server.ts",
    before: `      this.#chunkReads -= 1;
`,
    after: "",
  },
  {
    name: "second-repair-overwrites-the-damaged-files-of-the-first",
    why: "The files that a repair has kept are lost with the next repair.",
    file: "storage/install-repaired.ts",
    before: `  while (names.includes(damagedFileName(name, copy))) copy += 1;
`,
    after: "",
  },
  {
    name: "repair-uses-the-oldest-snapshot",
    why: "A repair fetches entries that a newer snapshot in the folder contains.",
    file: "storage/salvage.ts",
    before: "[...names].sort().reverse()",
    after: "[...names].sort()",
  },
  {
    name: "missing-entry-ends-the-comparison",
    why: "A server with a gap does not compare the entries after it, so two damaged servers do not repair each other.",
    file: "replica/repair/server.ts",
    before: "if (ownTerm === null) continue;",
    after: "if (ownTerm === null) break;",
  },
  {
    name: "filled-end-of-a-gap-requested-again",
    why: "If the peers have compacted the first missing entries, a repair requests the later ones without end and never fetches a snapshot.",
    file: "storage/partial-log.ts",
    before: `    if (first.index > from) this.#firstGapEnd = null;
`,
    after: "",
  },
  {
    name: "repair-fails-although-it-progresses",
    why: "A member returns with the missing entries just after the others have refused, and the repair fails nevertheless.",
    file: "replica/repair/repairing-replica.ts",
    before: `    this.#hasProgress = true;
    this.#failAt = noDeadline;
`,
    after: `    this.#hasProgress = true;
`,
  },
  {
    name: "repaired-segment-has-the-number-of-the-damaged-one",
    why: "If the process ends right after a repair, the next start takes the shorter journal for an older copy and refuses it.",
    file: "storage/install-repaired.ts",
    before: "segment: repaired.segment + 1,",
    after: "segment: repaired.segment,",
  },
  {
    name: "chunk-sent-with-the-id-of-the-newest-snapshot",
    why: "If the peer takes a snapshot meanwhile, the repairing server ignores all further chunks.",
    file: "replica/repair/server.ts",
    before: '{ kind: "snapshot-chunk", offset, chunk: bytes }, source);',
    after: '{ kind: "snapshot-chunk", offset, chunk: bytes });',
  },
  {
    name: "batch-with-a-damaged-frame-skipped",
    why: "One damaged byte before a batch header makes the whole batch unreadable, also a vote in it.",
    file: "storage/record-reader.ts",
    before: "for (let at = bad.offset;",
    after: "for (let at = bad.offset + recordAlignment;",
  },
  {
    name: "commit-index-before-the-damage-ignored",
    why: "Committed entries before the damaged range are discarded. If no other server has them, the repair fails.",
    file: "storage/scan.ts",
    before: `    log.commitIndex = state.commitIndex;
    log.resumeAfterDamage`,
    after: "    log.resumeAfterDamage",
  },
  {
    name: "lost-chunk-of-a-fetch-not-requested-again",
    why: "One lost datagram delays a repair with a snapshot by five seconds.",
    file: "replica/repair/repairing-replica.ts",
    before: `    if (fetch.retries > repairTiming.chunkRetriesMax) this.fetch = null;
    else this.#requestChunk();`,
    after: "    if (fetch.retries > repairTiming.chunkRetriesMax) this.fetch = null;",
  },
  {
    name: "repair-waits-forever-for-a-chunk",
    why: "If the server that sends the snapshot goes down, the repair does not continue with another one.",
    file: "replica/repair/repairing-replica.ts",
    before: `if (fetch.retries > repairTiming.chunkRetriesMax) this.fetch = null;
    else this.#requestChunk();`,
    after: "this.#requestChunk();",
  },
  {
    name: "repair-requests-entries-only-at-intervals",
    why: "Every answer with entries is followed by a pause, so that a long repair takes hours.",
    file: "replica/repair/repairing-replica.ts",
    before: `this.#requestMissingEntries(from);
  }`,
    after: `if (this.#isBaseLost()) this.#requestMissingEntries(from);
  }`,
  },
  {
    name: "repair-forgets-new-peers",
    why: "A repaired server accepts a wiped server that it has met during the repair.",
    file: "storage/salvage.ts",
    before: "peers: fetchedData.peers",
    after: "peers: salvage.state.peers",
  },
  {
    name: "interrupted-snapshot-install-not-repeated",
    why: "If a crash interrupts the installation of a repaired journal, the next repair writes after the old bytes or fails.",
    file: "storage/install-repaired.ts",
    before: "if (disk.list().includes(temporary)) disk.remove(temporary);",
    after: "",
  },
  {
    name: "replaced-entries-counted-from-zero-after-damage",
    why: "Readable entries between two damaged ranges are discarded.",
    file: "storage/scan.ts",
    before: "this.#state.overwrittenCount = known.overwrittenCount ?? 0;",
    after: "",
  },
  {
    name: "repair-answer-omits-large-entry",
    why: "An entry larger than a datagram is never sent to a repairing node.",
    file: "replica/repair/server.ts",
    before: "bytes > bytesMax && found.length > 0",
    after: "bytes > bytesMax",
  },
  {
    name: "repair-sticks-to-dead-snapshot-source",
    why: "A repair waits forever for the peer from which it began to fetch a snapshot.",
    file: "replica/repair/repairing-replica.ts",
    before: "fetch.retries += 1;",
    after: "fetch.retries = 1;",
  },
  {
    name: "repair-forgets-known-incarnations",
    why: "A repaired journal lacks the incarnations of peers that were silent during the repair.",
    file: "replica/repair/repairing-replica.ts",
    before: "new Map(salvage.state.peers)",
    after: "new Map()",
  },
  {
    name: "repair-completes-without-lost-snapshot",
    why: "A repair ends at once if only the snapshot is damaged.",
    file: "replica/repair/repairing-replica.ts",
    before: "return !this.#isBaseLost() && this.#salvage",
    after: "return this.#salvage",
  },
  {
    name: "repair-keeps-temporary-segment-of-crash",
    why: "A repair fails on the file that an interrupted repair left.",
    file: "storage/install-repaired.ts",
    before: "if (disk.list().includes(incomplete)) disk.remove(incomplete);",
    after: "",
  },
  {
    name: "salvaged-base-takes-last-configuration",
    why: "A repaired journal has its newest configuration at its base, so snapshots of earlier entries and rollbacks use the wrong members.",
    file: "storage/salvage.ts",
    before: "?? result.salvage.configuration",
    after: "?? state.configuration",
  },
  {
    name: "repair-source-hides-last-entry",
    why: "Healthy peers never send their last entry, so a node that lost it cannot be repaired in an idle cluster.",
    file: "replica/repair/server.ts",
    before: "index <= log.lastIndex ?",
    after: "index < log.lastIndex ?",
  },
  {
    name: "repair-source-treats-log-as-committed",
    why: "A peer reports an uncommitted entry as a committed conflict, so the repairing node discards acknowledged entries.",
    file: "replica/replica.ts",
    before: "repairSourceOf(state.log, state.commitIndex)",
    after: "repairSourceOf(state.log, state.log.lastIndex)",
  },
  {
    name: "repair-progress-flag-never-cleared",
    why: "A repair never starts to fetch a snapshot, so it fails when the peers have compacted the missing entries.",
    file: "replica/repair/repairing-replica.ts",
    before: "this.#hasProgress = false;",
    after: "",
  },
  {
    name: "repair-install-leaves-closed-segments",
    why: "Old closed segments stay in front of the repaired segment, so the journal still does not open.",
    file: "storage/install-repaired.ts",
    before: "...closedSegmentNames(node, names),",
    after: "",
  },
  {
    name: "repaired-header-commits-beyond-base",
    why: "Writing a repaired journal with committed entries after its base fails because they look like replaced committed entries.",
    file: "storage/install-repaired.ts",
    before: "minIndex(commitIndex, base.index)",
    after: "commitIndex",
  },
  {
    name: "repairing-node-drops-chunk-acks",
    why: "A repairing node ignores acks, so its first chunked status blocks later ones to that client.",
    file: "replica/transport.ts",
    before: '"client-chunk-ack",',
    after: "",
  },
  {
    name: "peers-of-a-damaged-closed-segment-forgotten",
    why: "After a repair, a node waits for the confirmation of a lost member, or accepts a wiped one.",
    file: "storage/scan.ts",
    before: "if (this.#damages.length > 0) state.restoreFromHeader(header);",
    after: "",
  },
];
