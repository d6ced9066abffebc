/**
 * Parts of the test suite that can detect a seeded bug, and the order in which they run. Each is a
 * command that fails.
 */
import { basename, join } from "node:path";
import { Glob } from "bun";
import { areaOf, type Mutant } from "./mutant.ts";

/**
 * "units": unit and contract tests. "scenarios": Raft over time, as text. "explorer": random runs
 * of one part (Raft, the client, the simulator's checkers). "simulator": whole clusters with all
 * faults. "specification": the steps of simulated servers, compared with docs/spec/raft.tla.
 * "recipes": the library on such clusters.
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
  /** The area that the tests belong to; "" for all. */
  readonly area: string;
  /** The test file below tests/, or the kind. */
  readonly name: string;
  /** Arguments for bun. */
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
const scenarios = "unit/raft/scenarios.test.ts";

/** Areas whose tests run as early as those of the mutant's own area. */
const neighbours: Readonly<Record<string, readonly string[]>> = {
  machine: ["store"],
  store: ["protocol", "replica", "storage", "backup"],
  simulator: ["contract", "storage"],
  platform: ["contract", "embedded"],
  node: ["platform", "embedded"],
  embedded: ["platform"],
};

/** Test files outside tests/unit that detect the seeded bugs of an area. */
const testsOutsideArea: Readonly<Record<string, readonly string[]>> = {
  replica: ["simulation/access.test.ts", "long/simulation/long-run.test.ts"],
  backup: ["simulation/backup.test.ts"],
  storage: ["long/simulation/journal-full-disk.test.ts"],
  simulator: ["long/simulation/planted-bugs.test.ts", "long/simulation/rot.test.ts"],
  embedded: ["long/cluster/embedded-restore.test.ts"],
};

const areas = [
  ...["base", "raft", "machine", "store", "protocol", "storage", "replica", "upgrade", "client"],
  "backup",
  ...["simulator", "platform", "library", "adapters", "node", "gateway", "page", "cli", "contract"],
  "embedded",
];

/** Returns all detectors of the tree at `root`: one per test file, and the simulator. */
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
      words: ["tests/mutants/simulate.ts", "1", `${simulatorSeeds}`],
    },
    {
      kind: "recipes",
      area: "",
      name: "recipes",
      words: [
        "tests/model/main.ts",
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
      words: ["tests/mutants/specification.ts", "1", `${specificationSeeds}`],
    },
  ];
}

/**
 * Orders detectors by their estimated chance to detect a mutant, divided by their duration. Both
 * are learned during a run.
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
   * Test files come first, so a report names the simulator only if no test file detects the mutant.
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
