/**
 * Defines the detectors and the order in which they run. A detector is a command that runs part of
 * the test suite and fails if it detects a seeded bug.
 */
import { basename, join } from "node:path";
import { Glob } from "bun";
import { areaOf, type Mutant } from "./mutant.ts";

/**
 * The kinds of detector:
 *
 * - "units": unit and contract tests.
 * - "scenarios": text scenarios that test Raft over time.
 * - "explorer": randomized runs of one component (Raft, the client or the simulator's checkers).
 * - "simulator": whole clusters under all faults.
 * - "specification": traces of simulated servers, checked against docs/spec/raft.tla.
 * - "recipes": the library running on simulated clusters.
 */
export const detectorKinds = [
  "units",
  "scenarios",
  "explorer",
  "simulator",
  "specification",
  "recipes",
] as const;
export type DetectorKind = (typeof detectorKinds)[number];

export type Detector = {
  readonly kind: DetectorKind;
  /** The source area that the tests cover, or "" if they cover all areas. */
  readonly area: string;
  /** The test file's path relative to tests/, or the kind if the detector is not a test file. */
  readonly name: string;
  /** Command-line arguments for bun. */
  readonly words: readonly string[];
};

/** Number of simulator seeds per mutant. */
const simulatorSeeds = 150;
const recipeSeeds = 60;
const specificationSeeds = 25;

const explorers = [
  "unit/raft/explore.test.ts",
  "unit/client/random-faults.test.ts",
  "long/simulation/planted-bugs.test.ts",
];
const scenarios = "scenarios/scenarios.test.ts";

/** For each area, the related areas whose tests get the same priority as its own. */
const neighbours: Readonly<Record<string, readonly string[]>> = {
  machine: ["store"],
  operations: ["store", "protocol", "replica", "storage", "backup"],
  store: ["protocol", "replica", "storage", "backup"],
  simulator: ["contract", "storage"],
  platform: ["contract", "embedded"],
  node: ["platform", "embedded"],
  embedded: ["platform"],
};

/** Additional test files for each area, outside tests/unit, that detect its seeded bugs. */
const testsOutsideArea: Readonly<Record<string, readonly string[]>> = {
  raft: [scenarios],
  replica: ["simulation/access.test.ts", "long/simulation/long-run.test.ts"],
  backup: ["simulation/backup.test.ts"],
  storage: ["long/simulation/journal-full-disk.test.ts"],
  simulator: ["long/simulation/planted-bugs.test.ts", "long/simulation/rot.test.ts"],
  embedded: ["long/cluster/embedded-restore.test.ts"],
  library: ["public/public.test.ts"],
};

const areas = [
  ...["base", "raft", "machine", "store", "protocol", "storage", "replica", "upgrade", "client"],
  "backup",
  ...["simulator", "platform", "library", "adapters", "node", "gateway", "page", "cli", "contract"],
  "embedded",
];

/**
 * Returns all detectors for the source tree at `root`: one per test file, plus the simulator,
 * recipes and specification runs.
 */
export function findDetectors(root: string): readonly Detector[] {
  const files = areas.flatMap((area) => {
    const folder = area === "contract" ? area : `unit/${area}`;
    const paths = [...new Glob(`${folder}/*.test.ts`).scanSync(join(root, "tests"))].sort();
    paths.push(...(testsOutsideArea[area] ?? []));
    return paths.map(
      (file): Detector => ({
        kind: file === scenarios ? "scenarios" : explorers.includes(file) ? "explorer" : "units",
        area,
        name: file,
        words: ["test", "--bail", `./tests/${file}`],
      }),
    );
  });
  return [
    ...files,
    {
      kind: "simulator",
      area: "",
      name: "simulator",
      words: ["tests/support/mutants/simulate.ts", "1", `${simulatorSeeds}`],
    },
    {
      kind: "recipes",
      area: "",
      name: "recipes",
      words: [
        "tests/support/model/main.ts",
        "--only",
        "concurrent",
        "--first",
        "1",
        "--seeds",
        `${recipeSeeds}`,
        "--bail",
      ],
    },
    {
      kind: "specification",
      name: "specification",
      area: "",
      words: ["tests/support/mutants/specification.ts", "1", `${specificationSeeds}`],
    },
  ];
}

/**
 * Orders detectors by their estimated chance of detecting a mutant divided by their duration. Both
 * estimates are updated during a run.
 */
export class DetectorOrder {
  readonly #all: readonly Detector[];
  readonly #ms = new Map<Detector, number>();
  readonly #detected = new Map<Detector, readonly Mutant[]>();

  constructor(all: readonly Detector[]) {
    this.#all = all;
  }

  onMeasured(detector: Detector, ms: number): void {
    this.#ms.set(detector, ms);
  }

  onDetected(detector: Detector, mutant: Mutant): void {
    this.#detected.set(detector, [...(this.#detected.get(detector) ?? []), mutant]);
  }

  /**
   * Returns the detectors in the order in which to try them. Test files come first, so a report
   * names the simulator only if no test file detects the mutant.
   */
  detectorsFor(mutant: Mutant): readonly Detector[] {
    const priority = (detector: Detector): number =>
      detector.area === "" ? 0 : this.#weight(detector, mutant) / (this.#ms.get(detector) ?? 300);
    return this.#all.toSorted((a, b) => priority(b) - priority(a));
  }

  #weight(detector: Detector, mutant: Mutant): number {
    const area = areaOf(mutant);
    let weight = [area, ...(neighbours[area] ?? [])].includes(detector.area) ? 30 : 1;
    if (basename(detector.name).includes(basename(mutant.file, ".ts"))) weight += 1000;
    for (const earlier of this.#detected.get(detector) ?? []) {
      if (earlier.file === mutant.file) weight += 300;
      else if (areaOf(earlier) === area) weight += 15;
    }
    return weight;
  }
}
