/** A `Destination` with a fake connection that records its requests. */
import { mock } from "bun:test";
import { Destination } from "../../../src/backup/destination.ts";
import { JobKeys } from "../../../src/backup/job-keys.ts";
import { featureLevels } from "../../../src/connection/features.ts";

/** Creates a destination whose store's real time is 5 s ahead of its wall-clock time. */
export function create(level = 4, options = {}) {
  const send = mock(async ({ operation: { kind } }) => ({
    kind: "committed",
    reply: kind === "time" ? { kind, unixMs: 0, realTime: 5000 } : { kind: "transacted" },
  }));
  const supports = (feature) => featureLevels[feature] <= level;
  const connection = {
    send,
    supports,
    using: (feature, work) => (supports(feature) ? work() : null),
  };
  const destination = new Destination("the import", { connection, ...options });
  const sent = () => send.mock.calls.map(([{ operation }]) => operation);
  return { destination, jobs: new JobKeys(destination), send, sent };
}
