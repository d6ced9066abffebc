/** A `Destination` with a fake connection that records its requests. */
import { mock } from "bun:test";
import { Destination } from "../../../src/backup/destination.ts";
import { JobKeys } from "../../../src/backup/job-keys.ts";

/** Creates a destination whose store's real time is 5 s ahead of its wall-clock time. */
export function create(options = {}) {
  const send = mock(async ({ operation: { kind } }) => ({
    kind: "committed",
    reply: kind === "time" ? { kind, unixMs: 0, realTime: 5000 } : { kind: "transacted" },
  }));
  const destination = new Destination("the import", { connection: { send }, ...options });
  const sent = () => send.mock.calls.map(([{ operation }]) => operation);
  return { destination, jobs: new JobKeys(destination), send, sent };
}
