/** Identifies a simulator test run (`bun run simulate`) to reproduce and record in the browser. */

import type { Millis } from "../../../../src/base/ids.ts";
import type { ReadOperation, Reply } from "../../../../src/operations/command.ts";
import { Recording } from "../../../../src/page/model/recording.ts";
import type { ClusterSource, Note } from "../../../../src/page/model/source.ts";
import { storeOf } from "../../../../src/simulator/server.ts";
import { readStore } from "../../../../src/store/store.ts";
import type { FaultKind } from "../plan.ts";
import { runSeed, type SimulationFailure } from "../run.ts";
import type { World } from "../world.ts";
import { ClusterObserver } from "./observer.ts";

export type ReplayOptions = {
  readonly seed: number;
  readonly steps: number;
  readonly without: ReadonlySet<FaultKind>;
};

/**
 * Matches trace lines about individual datagrams and requests, which the recording already covers.
 */
const hiddenLines = /^\(at \d+ \((receives|sends|logs|requests|holds|releases) /;

export class Replay implements ClusterSource {
  readonly recording = new Recording();
  readonly permissions = { writes: false, members: false, processes: false };
  readonly problem = null;
  readonly writes = [];
  readonly notes: Note[] = [];
  readonly failure: SimulationFailure | null;
  readonly #options: ReplayOptions;
  readonly #end: Millis;
  #world: World | null = null;

  constructor(options: ReplayOptions) {
    this.#options = options;
    const { seed, steps, without } = options;
    const { failure, simulatedMs } = runSeed(seed, {
      steps,
      without,
      observe: (world) => this.#observe(world),
      onLine: (line) => this.#addNote(line),
    });
    this.failure = failure;
    this.#end = simulatedMs;
  }

  #observe(world: World): void {
    this.#world = world;
    const observer = new ClusterObserver(world.cluster, this.recording);
    for (const server of world.servers) {
      // This hook runs before the checkers, so that the recording includes the failing step.
      server.hooks.unshift({
        afterStep: () => {
          observer.observe(server, 0);
          observer.observeAll(100);
        },
      });
    }
  }

  #addNote(line: string): void {
    if (hiddenLines.test(line)) return;
    const [, at = "0", text = ""] = /^\(at (\d+) \((.*)\)\)$/.exec(line) ?? [];
    this.notes.push({ at: Number(at), text });
  }

  readonly now = (): number => this.#end;
  readonly control = async (): Promise<string> => "a recorded run cannot be changed";

  /** Reads from the store as it was at the end of the run. */
  readonly read = async (operation: ReadOperation): Promise<Reply> => {
    const replicas = this.#world?.servers.flatMap(({ replica }) => replica ?? []) ?? [];
    const [newest] = replicas.toSorted((a, b) => b.applied - a.applied);
    if (newest === undefined) throw new Error("no node can answer");
    return readStore(storeOf(newest), operation);
  };

  readonly linkTo = (at: number): string => {
    const { seed, steps, without } = this.#options;
    const parameters = new URLSearchParams({ replay: `${seed}`, steps: `${steps}` });
    if (without.size > 0) parameters.set("without", [...without].join(","));
    parameters.set("at", at.toFixed(1));
    return `#${parameters}`;
  };
}
