/**
 * Timeline of the recording. It shows each node's periods as leader, a slider for selecting a time,
 * and a button that copies a link to the selected time.
 */
import { useState } from "preact/hooks";
import { formatTime } from "../format.ts";
import { workingSpans } from "../model/leaderships.ts";
import { jumpTo, pause, speed, step } from "../playback.ts";
import {
  allLeaderships,
  chosenTime,
  currentSource,
  isRunning,
  shownMs,
  shownStart,
  showPresent,
  viewTime,
} from "../state.ts";
import { askToChoose } from "./confirmation.tsx";

/** The number of arrow key presses that move the slider from one end to the other. */
const keyboardSteps = 100;

export function TimeBar() {
  const { now } = currentSource();
  const start = shownStart.value;
  const end = Math.max(now(), start + 1);
  const time = viewTime.value;
  const isPast = chosenTime.value !== null;
  // The slider's own step is 1 ms, so that it can show any time.
  const onKeyDown = (event: KeyboardEvent): void => {
    const direction = { ArrowLeft: -1, ArrowDown: -1, ArrowRight: 1, ArrowUp: 1 }[event.key];
    if (direction === undefined) return;
    event.preventDefault();
    jumpTo(Math.min(Math.max(start, time + (direction * (end - start)) / keyboardSteps), end));
  };
  return (
    <footer class="time-bar">
      <Playback />
      <select
        aria-label="Displayed time"
        value={shownMs.value}
        onChange={(event) => {
          shownMs.value = Number(event.currentTarget.value);
        }}
      >
        <option value={10_000}>10 seconds</option>
        <option value={60_000}>1 minute</option>
        <option value={600_000}>10 minutes</option>
        <option value={Number.POSITIVE_INFINITY}>everything</option>
      </select>
      <div class="timeline">
        <Leaders start={start} end={end} />
        <input
          type="range"
          aria-label="Time"
          aria-valuetext={formatTime(time)}
          min={start}
          max={end}
          step={1}
          value={time}
          onKeyDown={onKeyDown}
          onInput={(event) => jumpTo(event.currentTarget.valueAsNumber)}
        />
      </div>
      <output class="clock">{formatTime(time)}</output>
      <button type="button" disabled={!isPast} onClick={showPresent}>
        Now
      </button>
      <CopyLink />
    </footer>
  );
}

/** Draws one bar for each leader's time in office. Gaps are periods without a working leader. */
function Leaders({ start, end }: { readonly start: number; readonly end: number }) {
  const position = (at: number): number => (100 * (Math.max(at, start) - start)) / (end - start);
  const { recording } = currentSource();
  const spans = allLeaderships.value.flatMap((one) => workingSpans(recording, one));
  return (
    <div class="leaders" aria-hidden="true">
      {spans.map(({ node, term, from, to }) => {
        if (to !== null && to < start) return null;
        const left = position(from);
        return (
          <span
            key={`${term} ${from}`}
            style={{ left: `${left}%`, width: `${position(to ?? end) - left}%` }}
            title={`node ${node} is the leader in term ${term}`}
          >
            {node}
          </span>
        );
      })}
    </div>
  );
}

/** The link never enters the address bar, where its key would sign the user in as a reader. */
function CopyLink() {
  const [isCopied, setIsCopied] = useState(false);
  const copy = async (): Promise<void> => {
    const address = new URL(currentSource().linkTo(viewTime.value), location.href).href;
    try {
      await navigator.clipboard.writeText(address);
    } catch {
      // The clipboard can be denied, and a page that was loaded over plain HTTP has none.
      const text = <code class="copied-link">{address}</code>;
      await askToChoose({ title: "Copy this link", text, dismissal: "Close" }, []);
      return;
    }
    setIsCopied(true);
    setTimeout(() => setIsCopied(false), 2000);
  };
  return (
    <button type="button" class="copy" onClick={copy}>
      <span aria-live="polite">{isCopied ? "Link copied" : "Copy link"}</span>
    </button>
  );
}

const speeds = [
  { value: 4, name: "4 × faster" },
  { value: 1, name: "real time" },
  { value: 0.1, name: "10 × slower" },
  { value: 0.01, name: "100 × slower" },
];

/** Playback controls: pause, run, step to the previous or next event, and set the speed. */
function Playback() {
  const toggle = (): void => {
    if (isRunning.value) pause();
    else isRunning.value = true;
  };
  return (
    <div class="playback">
      <button
        type="button"
        data-repeats
        aria-label="Previous event"
        title="Previous event"
        onClick={() => step(-1)}
      >
        ‹
      </button>
      <button type="button" class="run" onClick={toggle}>
        {isRunning.value ? "Pause" : "Run"}
      </button>
      <button
        type="button"
        data-repeats
        aria-label="Next event"
        title="Next event"
        onClick={() => step(1)}
      >
        ›
      </button>
      <select
        aria-label="Speed"
        value={speed.value}
        onChange={(event) => {
          speed.value = Number(event.currentTarget.value);
        }}
      >
        {speeds.map(({ value, name }) => (
          <option key={value} value={value}>
            {name}
          </option>
        ))}
      </select>
    </div>
  );
}
