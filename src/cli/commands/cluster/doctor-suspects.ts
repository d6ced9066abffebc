/**
 * The part of `cluster doctor` that names jobs which may be ending their workers' processes. This
 * is only advice, so it never affects the command's exit code.
 */

import { Client } from "../../../connection/client.ts";
import { Connection } from "../../../connection/connection.ts";
import { roundTrips, timeoutFor } from "../../../connection/link-activity.ts";
import type { Requests } from "../../../library/calls.ts";
import { keyCallsOf } from "../../../library/key-calls.ts";
import { noSuspects, QueueAdmin, type Suspects } from "../../../library/queue/queue-admin.ts";
import { describeEvidence } from "../../../library/queue/queue-texts.ts";
import type { Operation } from "../../../operations/command.ts";
import { endpointOf, type Target } from "../../args/target.ts";
import { escapeControl, pluralize, shorten } from "../../output/format-values.ts";

/** Returns no jobs if they cannot be read, for example because a named key lacks the rights. */
export async function readSuspects(target: Target, timeoutMs: number): Promise<Suspects> {
  let client: Client | undefined;
  try {
    client = await Client.open(await endpointOf(target));
    const connection = new Connection(client);
    const read: Requests["read"] & Requests["send"] = async (operation: Operation) => {
      const outcome = await connection.send(
        { operation },
        timeoutFor(roundTrips.request, timeoutMs),
      );
      if (outcome.kind === "failed") throw new Error(outcome.failure.reason);
      return outcome;
    };
    return await QueueAdmin.suspectsOfAll(keyCallsOf({ read, send: read }));
  } catch {
    return noSuspects;
  } finally {
    client?.close();
  }
}

const quote = (name: string): string => escapeControl(JSON.stringify(shorten(name, 100)));

export function suspectLines({ jobs, total }: Suspects): string[] {
  if (jobs.length === 0) return [];
  return [
    ...jobs.map(
      (job) =>
        `  job ${quote(job.id)} in queue ${quote(job.queue)} may be a poison job: ${describeEvidence(job)}`,
    ),
    ...(total > jobs.length ? [`  and ${pluralize(total - jobs.length, "more suspect job")}`] : []),
  ];
}

export const suspectAdvice =
  "  a job that keeps ending its process has the highest count; `rusty-boat client queue show QUEUE ID` shows its data";
