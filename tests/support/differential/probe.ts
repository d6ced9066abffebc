/**
 * A probe is a small program that runs against two builds of the library. This file compares the
 * outcomes of the two runs.
 */
import type * as Library from "../../../src/index.ts";
import type * as Testing from "../../../src/testing.ts";

export type Build = {
  /** Path of a project in which this build's package is installed. */
  readonly project: string;
  readonly library: typeof Library;
  readonly testCluster: typeof Testing.testCluster;
};

/** The outcome of each probe as a JSON value, keyed by probe name. */
export type Outcomes = ReadonlyMap<string, unknown>;

/**
 * Runs a set of probes against a build. `earlier` is null for the old build, and contains the old
 * build's outcomes for the new build.
 */
export type Probes = (build: Build, earlier: Outcomes | null) => Promise<Outcomes>;

export type Difference = {
  readonly probe: string;
  /** Path of the first field that differs, such as `.job.state`. */
  readonly path: string;
  readonly before: unknown;
  readonly after: unknown;
};

/**
 * Allowed difference between times, because two releases may need different numbers of round trips
 * for the same call.
 */
const toleranceMs = 90;
/**
 * Fields that are not compared. Human-readable text may change, and revisions depend on the
 * internal writes of queues and locks.
 */
const ignoredFields = ["message", "stack", "worker", "revision", "created", "token", "lease"];

const randomId = /\b([0-9a-f]{24}|[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12})\b/g;

/**
 * Runs `call` and returns its result as a JSON value. An error becomes `{ error: code, message }`,
 * and random job IDs and UUIDs are replaced with a constant.
 */
export async function outcomeOf(call: () => unknown): Promise<unknown> {
  try {
    const json = JSON.stringify((await call()) ?? null, (_, value) =>
      typeof value === "number" && !Number.isFinite(value) ? `${value}` : value,
    );
    return JSON.parse(json.replaceAll(randomId, "random"));
  } catch (error) {
    const { code, name, message } = error as Library.BoatError;
    return { error: code ?? name, message };
  }
}

/**
 * Returns whether the outcome means that the build does not support the call or its arguments. No
 * working application can contain such a call, so a later build is free to accept it.
 */
export function isRefusal(outcome: unknown): boolean {
  const code = (outcome as { readonly error?: unknown } | null)?.error;
  return /^(TypeError|invalid-argument|compile)$|-(out-of-range|too-long|too-large)$/.test(
    `${code}`,
  );
}

/**
 * Returns the first difference between two outcomes, or null. Fields that exist only in `after` are
 * compatible additions and are ignored.
 */
function findChange(
  before: unknown,
  after: unknown,
  path: string,
): Omit<Difference, "probe"> | null {
  if (Object.is(before, after) || isRefusal(before)) return null;
  const change = { path, before, after };
  if (typeof before === "number" && typeof after === "number")
    return /(At|Ms)$/.test(path) && Math.abs(before - after) <= toleranceMs ? null : change;
  if (typeof before !== "object" || typeof after !== "object" || before === null || after === null)
    return change;
  if (Array.isArray(before) && (!Array.isArray(after) || before.length !== after.length))
    return change;
  if ("error" in after && !("error" in before)) return change;
  for (const [name, value] of Object.entries(before)) {
    if (ignoredFields.includes(name)) continue;
    const found = findChange(value, (after as Record<string, unknown>)[name], `${path}.${name}`);
    if (found !== null) return found;
  }
  return null;
}

export const compareOutcomes = (before: Outcomes, after: Outcomes): Difference[] =>
  [...before].flatMap(([probe, outcome]) => {
    const change = findChange(outcome, after.get(probe), "");
    return change === null ? [] : [{ probe, ...change }];
  });

const shownLengthMax = 300;

export function formatDifference({ probe, path, before, after }: Difference): string {
  const show = (value: unknown): string => `${JSON.stringify(value)}`.slice(0, shownLengthMax);
  return `${probe}${path && `, at ${path}`}: ${show(before)} became ${show(after)}`;
}
