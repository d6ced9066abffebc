/** Seeded bugs of the simulator, the platform and the node. */
import type { Mutant } from "./mutant.ts";

export const simulatorMutants: readonly Mutant[] = [
  {
    name: "simulated-power-cut-loses-nothing",
    why: "The simulated disk loses no data in a power cut, so the tests of the durability gate prove nothing.",
    file: "simulator/disk.ts",
    before: "this.#visible = new FileContent(this.#durable.copy());",
    after: "this.#durable = new FileContent(this.#visible.copy());",
  },
  {
    name: "simulated-sync-includes-later-writes",
    why: "A simulated sync makes data durable that was written after it started.",
    file: "simulator/disk.ts",
    before: ": file.sync(size)",
    after: ": file.sync(Math.max(size, file.size))",
  },
  {
    name: "simulated-directory-entries-always-durable",
    why: "A simulated power cut loses no create and no rename.",
    file: "simulator/disk.ts",
    before: "this.#files = kept.reduce(applyChange, this.#filesOnDisk);",
    after: "this.#files = kept.length < 0 ? this.#filesOnDisk : this.#files;",
  },
  {
    name: "simulated-failed-sync-repaired-by-next",
    why: "The sync after a failed one writes the lost data.",
    file: "simulator/disk.ts",
    before: "this.#dirtyFrom = Math.max(this.#dirtyFrom, Math.min(size, this.#visible.size));",
    after: "this.#dirtyFrom = Math.min(this.#dirtyFrom, size);",
  },
  {
    name: "simulated-corruption-ignores-proof-after-gap",
    why: "The simulator corrupts data that is proven durable and treats the correct refusal as a bug.",
    file: "simulator/faults/disk-faults.ts",
    before: "if (mark === null) return { provenDurable, provenAfterPowerCut, records };",
    after:
      "if (mark === null || mark.offset >= 0) return { provenDurable, provenAfterPowerCut, records };",
  },
  {
    name: "pending-socket-error-loses-a-datagram",
    why: "While a peer is down, datagrams to other peers are lost (see the changelog).",
    file: "platform/udp-socket.ts",
    before: "attempt <= pendingErrorsMax; attempt++) {",
    after: "attempt < 1; attempt++) {",
  },
  {
    name: "failed-fdatasync-is-durable",
    why: "A failed fdatasync is reported as successful (P13; I12).",
    file: "platform/disk.ts",
    before: "if (error !== null && error !== undefined) {",
    after: "if (error === undefined) {",
  },
  {
    name: "file-not-synced",
    why: "A closed segment and the header of a new one are only in the page cache when the rotation continues (P13; I22).",
    file: "platform/disk.ts",
    before: "        fsyncSync(descriptor);\n",
    after: "",
  },
  {
    name: "journal-not-synced-on-a-fast-disk",
    why: "Acknowledged entries are only in the page cache (P13; I12).",
    file: "platform/disk.ts",
    before: "    fdatasyncSync(descriptor);\n",
    after: "",
  },
  {
    name: "file-names-not-synced",
    why: "A power cut loses the name of a new segment or snapshot (P13; I22).",
    file: "platform/disk.ts",
    before: 'withDiskErrors("syncFolder", "", () => syncFolder(this.folder));',
    after: 'withDiskErrors("syncFolder", "", () => statSync(this.folder));',
  },
  {
    name: "folder-not-synced",
    why: "A power cut loses the names of the files, or the folder (P13; I22).",
    file: "platform/disk.ts",
    before: "    fsyncSync(descriptor);\n",
    after: "",
  },
  {
    name: "new-file-replaces-the-old",
    why: "Creating a file that already exists truncates it.",
    file: "platform/disk.ts",
    before: "constants.O_WRONLY | constants.O_CREAT | constants.O_EXCL;",
    after: "constants.O_WRONLY | constants.O_CREAT | constants.O_TRUNC;",
  },
  {
    name: "rename-replaces-a-file",
    why: "A rename replaces an existing file.",
    file: "platform/disk.ts",
    before: "if (existsSync(this.#path(to))) {",
    after: "if (existsSync(this.#path(to)) && from === to) {",
  },
  {
    name: "appends-go-to-the-old-file",
    why: "After a rotation, the journal writes to the closed file.",
    file: "platform/disk.ts",
    before: `    this.#closeDescriptor(from);
`,
    after: "",
  },
  {
    name: "folder-without-a-lock",
    why: "Two processes write to the same journal.",
    file: "platform/locks/file-lock.ts",
    before: `database.run("BEGIN EXCLUSIVE");`,
    after: "",
  },
  {
    name: "disk-error-not-reported-to-the-replica",
    why: "The replica does not learn that a write failed and continues (I12).",
    file: "platform/replica-driver.ts",
    before: `      this.push({ kind: "disk-failed", error });
`,
    after: "",
  },
  {
    name: "datagrams-sent-after-the-disk-write",
    why: "Followers get entries only after the leader's disk write, which the durability gate must avoid.",
    file: "platform/replica-driver.ts",
    before: "this.#options.send(effects.datagrams);",
    after: `this.#performDiskEffects(effects.disk);
    this.#options.send(effects.datagrams);`,
  },
  {
    name: "timer-not-moved-to-an-earlier-deadline",
    why: "A timer is not moved to an earlier deadline, so heartbeats and elections are late (liveness).",
    file: "platform/event-loop.ts",
    before: "if (this.#timerAt <= time || this.#isStopped) return;",
    after: "if (this.#timerAt !== noDeadline || this.#isStopped) return;",
  },
  {
    name: "blocked-links-ignored",
    why: "A link that the supervisor has blocked still delivers datagrams.",
    file: "node/link-filter.ts",
    before: "datagrams.filter(({ to }) => !this",
    after: "datagrams.filter(({ to }) => this",
  },
];
