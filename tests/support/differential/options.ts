/**
 * Passes a range of ordinary and unusual values to each option of the main API calls and records
 * the effect.
 *
 * The option names are parsed from the error that the old build throws for an unknown option, so
 * new options do not need to be listed here.
 */
import type { Boat } from "../../../src/index.ts";
import type { TestCluster } from "../../../src/testing.ts";
import { type Build, isRefusal, outcomeOf, type Probes } from "./probe.ts";

/**
 * Makes an API call and returns a function that describes its effect. `options` is typed as `never`
 * because the probes also pass invalid values on purpose.
 */
type Scenario = (boat: Boat, options: never) => Promise<Effect>;
type Effect = () => Promise<unknown>;

async function showKey(boat: Boat): Promise<unknown> {
  return { value: (await boat.get("k"))?.text(), ttlMs: await boat.ttl("k") };
}

/** Adds a job and starts a worker whose handler fails on the first attempt. */
async function runJob(boat: Boat, { add = {}, work = {} }): Promise<Effect> {
  const queue = boat.queue("q");
  const { id } = await queue.add(1, add);
  const handler = ({ attempt }: { readonly attempt: number }): string => {
    if (attempt === 1) throw new Error("the first attempt fails");
    return "done";
  };
  await queue.work(handler, work);
  return async () => {
    const job = await queue.get(id);
    return job && { state: job.state, attempts: job.attempts, result: job.result };
  };
}

const once = (outcome: unknown) => async () => outcome;

/** The calls to probe. `required` contains the options that a call cannot do without. */
const scenarios: Readonly<Record<string, { required?: object; run: Scenario }>> = {
  put: { run: (boat, options) => boat.put("k", "1", options).then(() => () => showKey(boat)) },
  increment: {
    run: (boat, options) => boat.increment("k", 1, options).then(() => () => showKey(boat)),
  },
  list: {
    async run(boat, options) {
      await Promise.all(["a", "b", "c"].map((key) => boat.put(key, "")));
      return once((await boat.list({}, options)).map(({ key }) => key));
    },
  },
  lock: { run: async (boat, options) => once(await boat.lock("l", options, () => "held")) },
  rateLimit: {
    required: { limit: 2, windowMs: 60_000 },
    run: async (boat, options) => once(await boat.rateLimit("r", options)),
  },
  add: { run: (boat, add) => runJob(boat, { add }) },
  work: { run: (boat, work) => runJob(boat, { work }) },
  repeat: {
    required: { everyMs: 60_000 },
    run: async (boat, options) => once(await boat.queue("q").repeat("s", 1, options)),
  },
};

/**
 * Options whose effect legitimately differs between releases. A short timeout depends on the number
 * of round trips, and revisions depend on the library's internal writes.
 */
const skippedOptions = ["timeoutMs", "at", "ifRevision", "lease"];
const numbers = [-1000, -2, -1, 0, 0.5, 1, 2, 100, 150.5, 2000, 60_000, 2 ** 31, 1e15];

/**
 * Returns the values to try, by description. They are factories so that each call gets a fresh
 * value.
 */
function valuesFor(cluster: TestCluster): Map<string, () => unknown> {
  const constants = [...numbers, Number.NaN, Number.POSITIVE_INFINITY, "1", true, false, null];
  const countdown = (fromMs: number) => {
    let endsAt: number | undefined;
    return (): number => {
      const now = Math.floor(cluster.now);
      endsAt ??= now + fromMs;
      return endsAt - now;
    };
  };
  return new Map<string, () => unknown>([
    ...constants.map((value) => [Bun.inspect(value), () => value] as const),
    ["a Date", () => new Date(cluster.timeOfDay + 2000)],
    ...numbers.map((value) => [`() => ${value}`, () => () => value] as const),
    ...numbers.map((value) => [`a countdown from ${value}`, () => countdown(value)] as const),
  ]);
}

/** Values that an application might pass by mistake instead of an options object. */
const otherArguments: Readonly<Record<string, () => unknown>> = {
  "a Date": () => new Date(0),
  "a Map": () => new Map([["ttlMs", 100]]),
  "a Promise": () => Promise.resolve({ ttlMs: 100 }),
  "a signal": () => new AbortController().signal,
  "an Error": () => new Error("unused"),
  "an object without a prototype": () => Object.create(null),
};

/**
 * Delays before each observation of the effect. They are chosen to fall well between the durations
 * in `numbers`, even when those are doubled.
 */
const lookAfterMs = [600, 2700] as const;

async function watch(cluster: TestCluster, start: () => Promise<Effect>): Promise<unknown> {
  const show = await start();
  const seen = [];
  for (const ms of lookAfterMs) {
    await cluster.advance(ms);
    seen.push(await show());
  }
  return seen;
}

async function optionsOf(build: Build, { run }: { readonly run: Scenario }): Promise<string[]> {
  const cluster = await build.testCluster({ nodes: 1 });
  const outcome = await outcomeOf(async () => run(await cluster.connect(), { "?": 1 } as never));
  cluster.close();
  const { message = "" } = (outcome ?? {}) as { readonly message?: string };
  const names =
    /(?:no other fields than|only these fields): (.*)/.exec(message)?.[1]?.split(", ") ?? [];
  return names.filter((name) => !skippedOptions.includes(name));
}

export const optionProbes =
  (old: Build): Probes =>
  async (build, earlier) => {
    const outcomes = new Map<string, unknown>();
    for (const [call, scenario] of Object.entries(scenarios)) {
      const cluster = await build.testCluster({ nodes: 1 });
      const boat = await cluster.connect();
      const inputs = new Map<string, () => unknown>(
        Object.entries(otherArguments).map(([text, create]) => [`${call}(${text})`, create]),
      );
      for (const option of await optionsOf(old, scenario))
        for (const [text, create] of valuesFor(cluster))
          inputs.set(`${call}({ ${option}: ${text} })`, () => ({
            ...scenario.required,
            [option]: create(),
          }));
      await cluster.advance(10_000 - cluster.now);
      await Promise.all(
        Array.from(inputs, async ([text, create], at) => {
          const name = `option ${text}`;
          if (isRefusal(earlier?.get(name))) return;
          const start = () => scenario.run(boat.namespace(`${at}/`), create() as never);
          outcomes.set(name, await outcomeOf(() => watch(cluster, start)));
        }),
      );
      cluster.close();
    }
    return outcomes;
  };
