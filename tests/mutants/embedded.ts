/** Seeded bugs in embedded nodes, and in the lock of a journal. */
import type { Mutant } from "./mutant.ts";

export const embeddedMutants: readonly Mutant[] = [
  {
    name: "lock-taken-from-a-living-holder",
    why: "A second node removes the socket of a running one.",
    file: "platform/locks/socket-lock.ts",
    before: "      onAnswer(true);\n    });",
    after: "      onAnswer(false);\n    });",
  },
  {
    name: "full-queue-counts-as-a-dead-holder",
    why: "On Bun, a suspended node loses its lock after 512 attempts of another one.",
    file: "platform/locks/socket-lock.ts",
    before: "onAnswer(isUnixSocketBound(path) ?? false)",
    after: "onAnswer(false)",
  },
  {
    name: "lock-of-another-machine-is-removed",
    why: "Two machines write one journal on a network file system.",
    file: "platform/locks/socket-lock.ts",
    before: "isShared && boot !== bootId()",
    after: "isShared && boot === bootId()",
  },
  {
    name: "executable-ignores-the-socket-lock",
    why: "The executable starts on the folder of a running embedded node.",
    file: "platform/locks/file-lock.ts",
    before: 'if (socket.kind !== "acquired") throw nodeLockedError(folder, node, socket);',
    after: 'if (socket.kind !== "acquired") return { release() {} };',
  },
  {
    name: "seal-replaces-a-held-database",
    why: "An embedded node takes a new folder from an earlier release that is starting.",
    file: "embedded/lock.ts",
    before: "{ replaces: hasJournal }",
    after: "{ replaces: true }",
  },
  {
    name: "embedded-node-opens-level-1",
    why: "An embedded node writes to the journal of a running earlier release.",
    file: "embedded/lock.ts",
    before: ": hasRaisedLevel(files, node)",
    after: ": true",
  },
  {
    name: "member-runs-without-a-port",
    why: "A member of a cluster starts without a port, and no call ever succeeds.",
    file: "embedded/worker.ts",
    before: "!hasPort && !isAlone",
    after: "hasPort && !hasPort",
  },
  {
    name: "embedded-client-adopts-any-cluster",
    why: "With an address of another cluster in its options, the application can write to that one.",
    file: "library/embedded-node.ts",
    before: "clusterId: node.cluster",
    after: "clusterId: 0",
  },
  {
    name: "embedded-leader-does-not-hand-over",
    why: "The other nodes wait for an election timeout after each deployment.",
    file: "embedded/worker.ts",
    before: "else node.stop().catch",
    after: "else node.stop({ transfersLeadership: false }).catch",
  },
  {
    name: "single-node-waits-for-a-leader",
    why: "The first call after `open` waits for an election timeout.",
    file: "node/start-node.ts",
    before: "if (isAlone) state.electionDeadline = state.now;",
    after: "",
  },
  {
    name: "node-failure-looks-like-a-close",
    why: "A watch ends without an error when its embedded node fails.",
    file: "library/calls.ts",
    before: "if (this.closed.reason instanceof BoatError) throw closedError(this.closed);",
    after: "",
  },
];
