/**
 * Checks that `apply` gives the released results at every released feature level. A failure means
 * that an existing data folder would replay to a different store. Never record the logs again to
 * fix it: put the change into a new level instead.
 */
import { expect, test } from "bun:test";
import { inspect } from "node:util";
import { decodeCommand, replySchema } from "../../../src/operations/encoding.ts";
import { limitsAt } from "../../../src/operations/levels.ts";
import { storeDefinition } from "../../../src/store/machine.ts";
import { usedBytes } from "../../../src/store/space/usage.ts";
import { recordings } from "../../support/harness/application-data.ts";
import {
  type LogEvent,
  LogPlayer,
  type RecordedLevel,
  readLogs,
} from "../../support/random-logs/recorded-logs.ts";

const format = (value: unknown): string =>
  inspect(value, { depth: 6, maxArrayLength: 12, maxStringLength: 200 });

const describeEvent = (event: LogEvent, { reply }: LogPlayer): string =>
  event[0] === "command" ? format({ command: decodeCommand(event[2]), reply }) : format(event);

const releasedLevels = [1, ...recordings.map(({ level }) => level)];

test.each(releasedLevels)("the logs of level %d replay with the released results", (level) => {
  const { release, limits, logs } = readLogs<RecordedLevel>(`level-${level}`);
  expect(limitsAt(level)).toMatchObject(limits);
  for (const { name, limits, events, results } of logs) {
    const player = new LogPlayer({ storeDefinition, limitsAt, replySchema, usedBytes }, limits);
    for (const [at, event] of events.entries()) {
      const result = player.play(event);
      if (result === results[at]) continue;
      const where = `event ${at} of the log "${name}" differs from ${release}`;
      expect(result, `${where}: ${describeEvent(event, player)}`).toBe(results[at]!);
    }
  }
});
