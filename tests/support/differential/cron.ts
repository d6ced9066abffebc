/** Probes that generate random cron expressions and record when each is first scheduled to run. */
import { type Random, seededRandom } from "../../../src/base/random.ts";
import { pick } from "../../../src/simulator/distributions.ts";
import { outcomeOf, type Probes } from "./probe.ts";

const fields = [
  { first: 0, last: 59, names: [] },
  { first: 0, last: 23, names: [] },
  { first: 1, last: 31, names: ["L", "?", "15W"] },
  { first: 1, last: 12, names: ["JAN", "mar-oct"] },
  { first: 0, last: 7, names: ["MON", "mon-fri", "SUN", "5L", "2#3", "?"] },
] as const;

/**
 * Start times: an ordinary day, and the nights when daylight saving time starts and ends in Berlin.
 */
const starts = ["2030-01-09T10:20:30Z", "2030-03-30T23:59:30Z", "2030-10-27T00:59:30Z"];
const timeZones = ["UTC", "Europe/Berlin"];

/**
 * Generates a random cron field. Half of the bounds in ranges and lists are at or next to the
 * field's minimum or maximum.
 */
function drawField(random: Random, { first, last, names }: (typeof fields)[number]): string {
  const any = (): number => first + random.below(last - first + 1);
  const low = (): number => pick(random, [first, first + 1, any(), any()]);
  const high = (): number => pick(random, [last, last - 1, any(), any()]);
  const range = (): string => [low(), high()].sort((a, b) => a - b).join("-");
  const step = (): number => pick(random, [1, 2, any(), last + 1]);
  const forms: (() => string)[] = [
    () => "*",
    () => "*",
    () => `${any()}`,
    () => `${low()},${high()}`,
    range,
    () => `*/${step()}`,
    () => `${range()}/${step()}`,
    () => `${any()}/${step()}`,
    () => pick(random, ["*", ...names]),
  ];
  return pick(random, forms)();
}

export const cronProbes =
  (seeds: readonly number[]): Probes =>
  async ({ testCluster }) => {
    const outcomes = new Map<string, unknown>();
    const cluster = await testCluster({ nodes: 1 });
    const boat = await cluster.connect();
    for (const [round, start] of starts.entries()) {
      // Errors are ignored, because a release that lacks `setTimeOfDay` does not support schedules
      // either.
      await outcomeOf(() => cluster.setTimeOfDay(new Date(start)));
      for (const seed of seeds) {
        const random = seededRandom(seed * starts.length + round);
        const repeats = Array.from({ length: 10 }, async (_, at) => {
          const cron = fields.map((field) => drawField(random, field)).join(" ");
          const timeZone = pick(random, timeZones);
          const outcome = await outcomeOf(async () => {
            const { nextAt } = await boat
              .queue(`${round}/${seed}`)
              .repeat(`${at}`, 1, { cron, timeZone });
            return new Date(nextAt!);
          });
          outcomes.set(`cron "${cron}" in ${timeZone} after ${start}`, outcome);
        });
        await Promise.all(repeats);
      }
    }
    cluster.close();
    return outcomes;
  };
