/** Time on the page: the present, or a recorded moment that stands still or is played. */
import { signal } from "@preact/signals";
import { chosenTime, revision, source } from "./state.ts";

export const isRunning = signal(true);
/** Recorded or simulated time for each unit of real time. */
export const speed = signal(1);

const frameMs = 50;
/** After a pause of the browser, the simulation does not catch up. */
const advanceMsMax = 200;

export function startFrames(): void {
  let frameAt = performance.now();
  // Not `requestAnimationFrame`: with it, the browser draws 60 times a second, also if nothing has changed.
  setInterval(() => {
    const elapsedMs = performance.now() - frameAt;
    frameAt += elapsedMs;
    if (isRunning.value && !document.hidden) play(Math.min(elapsedMs, advanceMsMax) * speed.value);
  }, frameMs);
}

/** Plays what is recorded, up to the present. Then a simulation continues. */
function play(ms: number): void {
  const cluster = source.value;
  if (cluster === null) return;
  if (chosenTime.value !== null && chosenTime.value + ms < cluster.now()) {
    chosenTime.value += ms;
    return;
  }
  if (chosenTime.value !== null) showPresent();
  if (cluster.simulate === undefined) return;
  cluster.simulate(ms);
  revision.value += 1;
}

export function showPresent(): void {
  chosenTime.value = null;
  revision.value += 1;
}

/** Time stands still. A real cluster continues, so the page keeps showing this moment. */
export function pause(): void {
  isRunning.value = false;
  if (source.value?.simulate === undefined) chosenTime.value ??= source.value?.now() ?? null;
}

/** Shows the next or the previous event of any node. */
export function step(direction: 1 | -1): void {
  const cluster = source.value!;
  const next = cluster.recording.nextEvent(chosenTime.value ?? cluster.now(), direction);
  pause();
  if (next !== null) chosenTime.value = next;
  else if (direction === 1 && cluster.simulateNextEvent !== undefined) {
    cluster.simulateNextEvent();
    showPresent();
  }
}
