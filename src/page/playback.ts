/**
 * Controls the time that the web UI displays: either the present, or a point in the recording that
 * can be paused and played back.
 */
import { signal } from "@preact/signals";
import { chosenTime, isRunning, revision, showPresent, source } from "./state.ts";

/** Playback speed multiplier, where 1 is normal speed. */
export const speed = signal(1);

const frameMs = 50;
/**
 * The maximum elapsed time that is counted for a single frame. Without this cap, the simulation
 * would race to catch up after the browser was suspended.
 */
const advanceMsMax = 200;

export function startFrames(): void {
  let frameAt = performance.now();
  // This uses a timer because `requestAnimationFrame` would make the browser repaint 60 times a
  // second, even when nothing has changed.
  setInterval(() => {
    const elapsedMs = performance.now() - frameAt;
    frameAt += elapsedMs;
    if (isRunning.value && !document.hidden) play(Math.min(elapsedMs, advanceMsMax) * speed.value);
  }, frameMs);
}

/**
 * Advances the displayed time by `ms`. Once playback reaches the end of the recording, a simulated
 * cluster resumes running.
 */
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

/** Shows an earlier time, and pauses there. */
export function jumpTo(at: number): void {
  isRunning.value = false;
  chosenTime.value = at;
}

/**
 * Pauses playback. A real cluster cannot be paused, so the UI freezes the displayed time instead.
 */
export function pause(): void {
  isRunning.value = false;
  if (source.value?.simulate === undefined) chosenTime.value ??= source.value?.now() ?? null;
}

/** Pauses and jumps to the next or previous event on any node. */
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
