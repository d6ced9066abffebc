/**
 * A probe is a small program that runs against two builds of the library. This file compares what
 * it has seen.
 */
import type * as Library from "../../src/index.ts";
import type * as Testing from "../../src/testing.ts";

export type Build = {
  /** A project that has the package of this build installed. */
  readonly project: string;
  readonly library: typeof Library;
  readonly testCluster: typeof Testing.testCluster;
};

/** What each probe has seen, by its name. An outcome is JSON. */
export type Outcomes = ReadonlyMap<string, unknown>;

/** `earlier` is null for the old build. For the new one, it has the outcomes of the old one. */
export type Probes = (build: Build, earlier: Outcomes | null) => Promise<Outcomes>;

export type Difference = {
  readonly probe: string;
  /** The first field that differs, such as `.job.state`. */
  readonly path: string;
  readonly before: unknown;
  readonly after: unknown;
};

/** Two releases need different numbers of round trips for a call. */
const toleranceMs = 90;
/** Text for people may change, and revisions also count the bookkeeping of queues and locks. */
const ignoredFields = ["message", "stack", "worker", "revision", "created", "token", "lease"];

/** An error becomes `{ error: code }`, and a random job id a constant. */
export async function outcomeOf(call: () => unknown): Promise<unknown> {
  try {
    const json = JSON.stringify((await call()) ?? null, (_, value) =>
      typeof value === "number" && !Number.isFinite(value) ? `${value}` : value,
    );
    return JSON.parse(json.replaceAll(/\b[0-9a-f]{24}\b/g, "random"));
  } catch (error) {
    const { code, name, message } = error as Library.BoatError;
    return { error: code ?? name, message };
  }
}

/**
 * The build does not know the call or its argument. No working program contains it, so a later
 * build may accept it.
 */
export function isRefusal(outcome: unknown): boolean {
  const code = (outcome as { readonly error?: unknown } | null)?.error;
  return /^(TypeError|invalid-argument|compile)$|-(out-of-range|too-long|too-large)$/.test(
    `${code}`,
  );
}

/** Fields that only `after` has are additions. */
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
