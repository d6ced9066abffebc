/** Applies each seeded bug and expects at least one test to fail. */

import { root } from "../../../scripts/shared/programs.ts";
import { mutants } from "./all.ts";
import { type Detector, DetectorOrder, detectorKinds, findDetectors } from "./detectors.ts";
import type { Mutant } from "./mutant.ts";
import type { Finding, TreeCopy } from "./tree-copy.ts";

/** A detector is considered hung after `max(msMin, times * its duration without a mutant)`. */
const hangLimits = { times: 8, msMin: 12_000 } as const;

export type SeededOptions = {
  /** Comma-separated substrings. A bug is selected if its file or name contains one of them. */
  readonly only: string;
  readonly detector: Detector["kind"] | undefined;
  readonly triesAllDetectors: boolean;
  readonly jobs: number;
  readonly createCopy: () => TreeCopy;
};

type Verdict = {
  readonly mutant: Mutant;
  readonly findings: readonly Finding[];
  /** The reason why the check failed for this mutant, or null if the mutant was detected. */
  readonly failure: string | null;
};

type Tests = {
  readonly baseline: Baseline;
  readonly order: DetectorOrder;
  readonly triesAllDetectors: boolean;
};

export const say = (line: string): void => {
  process.stdout.write(`${line}\n`);
};

const seconds = (ms: number): string => `${(ms / 1000).toFixed(1)} s`;

/**
 * Runs detectors on the unmodified tree to measure their duration and confirm that they pass. Each
 * detector is run lazily, the first time a mutant needs it.
 */
class Baseline {
  readonly #copy: TreeCopy;
  readonly #findings = new Map<Detector, Promise<Finding>>();
  /**
   * The most recently queued run. Runs are chained because a tree copy can only run one detector at
   * a time.
   */
  #last: Promise<unknown> = Promise.resolve();

  constructor(copy: TreeCopy) {
    this.#copy = copy;
  }

  measure(detector: Detector): Promise<Finding> {
    const known = this.#findings.get(detector);
    if (known !== undefined) return known;
    const finding = this.#last.then(async () => {
      const { ms, noticed } = await this.#copy.ask(detector, 600_000);
      if (noticed !== null) say(`without a mutant, ${detector.name} fails: ${noticed.by}`);
      return { detector, ms, noticed };
    });
    this.#last = finding;
    this.#findings.set(detector, finding);
    return finding;
  }
}

/**
 * Runs a detector. If it hangs, retries once with twice the time limit, because the machine may
 * have been busy.
 */
async function ask(copy: TreeCopy, detector: Detector, usualMs: number): Promise<Finding> {
  const msMax = Math.max(hangLimits.msMin, hangLimits.times * usualMs);
  const first = await copy.ask(detector, msMax);
  return first.noticed?.kind === "hung" ? copy.ask(detector, 2 * msMax) : first;
}

async function examine(
  copy: TreeCopy,
  mutant: Mutant,
  { baseline, order, triesAllDetectors }: Tests,
): Promise<Verdict> {
  const findings: Finding[] = [];
  let broken: string | null = null;
  const patched = await copy.with(mutant, async () => {
    for (const detector of order.detectorsFor(mutant)) {
      // The table only needs one detection for each kind of detector.
      if (findings.some((one) => one.noticed !== null && one.detector.kind === detector.kind)) {
        continue;
      }
      const usual = await baseline.measure(detector);
      if (usual.noticed !== null) {
        broken = `not tested: ${usual.noticed.by} fails without a mutant`;
        return;
      }
      const finding = await ask(copy, detector, usual.ms);
      findings.push(finding);
      order.onMeasured(detector, usual.ms);
      if (finding.noticed !== null) order.onDetected(detector, mutant);
      if (finding.noticed !== null && !triesAllDetectors) return;
    }
  });
  return { mutant, findings, failure: broken ?? failureOf(patched, findings) };
}

function failureOf(
  patched: Awaited<ReturnType<TreeCopy["with"]>>,
  findings: readonly Finding[],
): string | null {
  if (patched.kind === "does-not-apply") return `does not apply: ${patched.reason}`;
  const notices = findings.flatMap(({ noticed }) => noticed ?? []);
  const broken = notices.find(({ kind }) => kind === "broken");
  if (broken !== undefined) return `cannot be run: ${broken.by}`;
  return notices.length === 0 ? "survived: no test detected it" : null;
}

function report({ mutant, findings, failure }: Verdict): void {
  const ms = findings.reduce((sum, finding) => sum + finding.ms, 0);
  if (failure !== null) {
    say(`FAILED   ${mutant.name} (src/${mutant.file}, ${seconds(ms)}) ${failure}`);
    say(`         ${mutant.why}`);
    return;
  }
  const shown = findings.filter(({ noticed }) => noticed !== null);
  say(`detected ${mutant.name} (src/${mutant.file}, ${seconds(ms)})`);
  for (const { detector, noticed } of shown) {
    const seed = noticed?.seed === null ? "" : `seed ${noticed?.seed}: `;
    say(`         ${detector.name}: ${seed}${noticed?.by}`);
  }
}

/**
 * Formats a Markdown table that shows which kinds of detector caught each mutant, including the
 * failing seed if there is one.
 */
function table(verdicts: readonly Verdict[]): string {
  const cell = (verdict: Verdict, kind: Detector["kind"]): string => {
    const notices = verdict.findings.flatMap(({ detector, noticed }) =>
      detector.kind === kind && noticed !== null ? [noticed] : [],
    );
    if (notices.length === 0) return "";
    const seeds = notices.flatMap(({ seed }) => seed ?? []);
    return seeds.length === 0 ? "yes" : `seed ${Math.min(...seeds)}`;
  };
  const rows = verdicts.map((verdict) => {
    const cells = detectorKinds.map((kind) => cell(verdict, kind));
    return `| ${[verdict.mutant.name, verdict.mutant.why, ...cells].join(" | ")} |`;
  });
  const head = `| mutant | what breaks | ${detectorKinds.join(" | ")} |`;
  return [head, `|${" --- |".repeat(2 + detectorKinds.length)}`, ...rows].join("\n");
}

/** Tests the mutants in parallel. Each tree copy takes the next mutant as soon as it is idle. */
async function examineAll(
  wanted: readonly Mutant[],
  copies: readonly TreeCopy[],
  tests: Tests,
): Promise<readonly Verdict[]> {
  const verdicts = new Map<Mutant, Verdict>();
  const line = [...wanted];
  const work = async (copy: TreeCopy): Promise<void> => {
    for (let next = line.shift(); next !== undefined; next = line.shift()) {
      const verdict = await examine(copy, next, tests);
      verdicts.set(next, verdict);
      report(verdict);
    }
  };
  await Promise.all(copies.map(work));
  return wanted.flatMap((mutant) => verdicts.get(mutant) ?? []);
}

/** Tests the selected seeded bugs and returns whether all of them were detected. */
export async function runSeeded(options: SeededOptions): Promise<boolean> {
  const { only, detector, triesAllDetectors, jobs, createCopy } = options;
  const wanted = mutants.filter(({ name, file }) =>
    only.split(",").some((pattern) => `${file} ${name}`.includes(pattern)),
  );
  if (wanted.length === 0) say(`no mutant matches "${only}"`);
  const copies = Array.from({ length: Math.min(wanted.length, jobs) }, createCopy);
  const detectors = findDetectors(root).filter(({ kind }) => kind === (detector ?? kind));
  const verdicts = await examineAll(wanted, copies, {
    baseline: new Baseline(createCopy()),
    order: new DetectorOrder(detectors),
    triesAllDetectors,
  });
  if (triesAllDetectors) say(`\n${table(verdicts)}\n`);
  const failed = verdicts.filter(({ failure }) => failure !== null);
  for (const { mutant, failure } of failed) say(`${mutant.name}: ${failure}`);
  say(`${verdicts.length - failed.length} passed, ${failed.length} failed`);
  return verdicts.length > 0 && failed.length === 0;
}
