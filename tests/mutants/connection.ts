/** Seeded bugs in the connection layer: reasons of timeouts, the search for the cluster, and WebSockets. */
import type { Mutant } from "./mutant.ts";

export const connectionMutants: readonly Mutant[] = [
  {
    name: "timeout-means-no-leader",
    why: "A timeout is reported as a missing leader, although a node leads.",
    file: "client/timeout-reason.ts",
    before: "if (observed.needsLeader && isLeaderMissing)",
    after: "if (observed.needsLeader || isLeaderMissing)",
  },
  {
    name: "library-ignores-the-variable-of-the-command-line",
    why: "A program writes to the cluster in ./data, although a variable names another one.",
    file: "library/target.ts",
    before: '["RUSTY_BOAT_URL", "RUSTY_BOAT_NODES"]',
    after: '["RUSTY_BOAT_URL"]',
  },
  {
    name: "websocket-waits-for-close",
    why: "On Node.js 22, a connection that was refused is noticed only by its silence.",
    file: "platform/websocket-network.ts",
    before: 'for (const name of ["error", "close"])',
    after: 'for (const name of ["close"])',
  },
  {
    name: "silent-websocket-is-kept",
    why: "A client stays with a gateway whose machine has failed.",
    file: "platform/websocket-network.ts",
    before: "++this.#unansweredSends === 2",
    after: "++this.#unansweredSends === 0",
  },
];
