/**
 * The entry point of simulator.html, which runs the web UI on a simulated cluster. The URL fragment
 * contains the scenario.
 */
import { signal } from "@preact/signals";
import { render } from "preact";
import { App } from "../../../../src/page/components/app.tsx";
import { Confirmation } from "../../../../src/page/components/confirmation.tsx";
import { Keys } from "../../../../src/page/components/keys.tsx";
import { ignoreRepeatedClicks } from "../../../../src/page/components/repeated-clicks.ts";
import { startFrames } from "../../../../src/page/playback.ts";
import {
  chosenTime,
  isRunning,
  lastCommand,
  revision,
  selectedIndex,
  source,
} from "../../../../src/page/state.ts";
import { faultKinds, stepsDefault } from "../plan.ts";
import { Locks } from "./locks.tsx";
import { Replay } from "./replay.ts";
import { defaultScenario, parseAction, type Scenario, Simulation } from "./simulation.ts";

/** The live simulation, or null while the web UI shows a recorded test run. */
const simulation = signal<Simulation | null>(null);
function show(opened: Simulation | Replay): void {
  simulation.value = opened instanceof Simulation ? opened : null;
  source.value = opened;
  chosenTime.value = null;
  selectedIndex.value = null;
  lastCommand.value = null;
  isRunning.value = true;
  revision.value += 1;
}

const start = (scenario: Scenario): void => show(new Simulation(scenario));

/** The example scenarios that the user can choose from. Node 0 stands for the current leader. */
const examples: readonly { readonly name: string; readonly actions: readonly string[] }[] = [
  { name: "The leader dies", actions: ["3000 kill 0"] },
  { name: "The leader is cut off", actions: ["3000 partition 0", "7000 heal"] },
  { name: "The leader hangs", actions: ["3000 pause 0", "6000 resume 0"] },
  {
    name: "Too few nodes",
    actions: ["3000 kill 1", "3500 kill 2", "4000 kill 3", "8000 restart 1"],
  },
];

function openAddress(): void {
  const parameters = new URLSearchParams(location.hash.slice(1));
  const number = (name: string, otherwise: number): number => {
    const value = Number(parameters.get(name) ?? otherwise);
    return Number.isFinite(value) ? value : otherwise;
  };
  const at = parameters.has("at") ? number("at", 0) : null;
  if (parameters.has("replay")) {
    const left = parameters.get("without")?.split(",") ?? [];
    const without = new Set(faultKinds.filter((kind) => left.includes(kind)));
    const replay = new Replay({
      seed: number("replay", 1),
      steps: number("steps", stepsDefault),
      without,
    });
    show(replay);
    chosenTime.value = at ?? replay.failure?.at ?? replay.recording.start;
  } else {
    const opened = new Simulation({
      seed: number("seed", defaultScenario.seed),
      nodes: Math.min(9, Math.max(1, number("nodes", defaultScenario.nodes))),
      delayMs: number("delay", defaultScenario.delayMs),
      actions: parameters.getAll("do").flatMap((text) => parseAction(text) ?? []),
    });
    if (at !== null) opened.advanceTo(at);
    show(opened);
  }
  isRunning.value = at === null && !parameters.has("replay");
}

function Settings() {
  revision.value;
  const { value } = simulation;
  if (value === null) return null;
  const { scenario, writesPerSecond } = value;
  return (
    <>
      <select
        aria-label="Example"
        value=""
        onChange={(event) => {
          const example = examples[Number(event.currentTarget.value)];
          const actions = example?.actions.flatMap((text) => parseAction(text) ?? []) ?? [];
          start({ ...defaultScenario, actions });
        }}
      >
        <option value="" disabled>
          Examples
        </option>
        {examples.map(({ name }, at) => (
          <option key={name} value={at}>
            {name}
          </option>
        ))}
      </select>
      <label>
        Nodes
        <select
          value={scenario.nodes}
          onChange={(event) =>
            start({ ...scenario, nodes: Number(event.currentTarget.value), actions: [] })
          }
        >
          {[1, 2, 3, 4, 5, 6, 7, 8, 9].map((count) => (
            <option key={count} value={count}>
              {count}
            </option>
          ))}
        </select>
      </label>
      <label>
        Writes per second
        <select
          value={writesPerSecond}
          onChange={(event) => {
            value.perform({ kind: "load", perSecond: Number(event.currentTarget.value) });
            revision.value += 1;
          }}
        >
          {[0, 1, 2, 10, 100, 1000].map((rate) => (
            <option key={rate} value={rate}>
              {rate}
            </option>
          ))}
        </select>
      </label>
      <button
        type="button"
        onClick={() => start({ ...scenario, seed: scenario.seed + 1, actions: [] })}
      >
        New run
      </button>
    </>
  );
}

function Title() {
  const { value } = source;
  if (!(value instanceof Replay))
    return <>in the browser: real replicas, simulated network and disks</>;
  const { failure } = value;
  return (
    <>
      seed of the tests{" "}
      {failure === null ? (
        "without a failure"
      ) : (
        <strong class="error">
          violates {failure.invariant}: {failure.invariantText} ({failure.description})
        </strong>
      )}
    </>
  );
}

openAddress();
addEventListener("hashchange", openAddress);
render(
  <>
    <App title={<Title />} settings={<Settings />} keys={<Keys />} locks={<Locks />} />
    <Confirmation />
  </>,
  document.getElementById("page")!,
);
ignoreRepeatedClicks();
startFrames();
