/** The page of a real cluster, served by a node. */
import { signal } from "@preact/signals";
import { render } from "preact";
import { App } from "./components/app.tsx";
import { LiveCluster } from "./live/live-cluster.ts";
import { isRunning, startFrames } from "./playback.ts";
import { chosenTime, revision, source } from "./state.ts";

const keyName = "rusty-boat key";
const parameters = new URLSearchParams(location.hash.slice(1));

/** `rejected`: the server does not accept the key. */
const access = signal<"opening" | "rejected" | "open">("opening");
/** The nodes answer one after the other, so their answers are shown together. */
const collectMs = { min: 100, max: 1000 } as const;
/**
 * The page may run on the machine of the nodes. So the time between two updates is this many times as long as an update, which
 * takes longer on a busy machine.
 */
const updatePeriods = 10;
let waitMs: number = collectMs.min;
let isWaiting = false;

function onUpdate(): void {
  if (isWaiting) return;
  isWaiting = true;
  setTimeout(() => {
    isWaiting = false;
    const startedAt = performance.now();
    revision.value += 1;
    // The timer ends after the browser has drawn the page.
    requestAnimationFrame(() =>
      setTimeout(() => {
        const wantedMs = updatePeriods * (performance.now() - startedAt);
        waitMs = Math.min(Math.max(collectMs.min, wantedMs), collectMs.max);
      }),
    );
  }, waitMs);
}

async function open(key: string): Promise<void> {
  const cluster = key === "" ? null : await LiveCluster.open(key, onUpdate).catch(() => null);
  if (cluster === null) {
    access.value = "rejected";
    return;
  }
  sessionStorage.setItem(keyName, key);
  source.value = cluster;
  if (parameters.has("at")) {
    chosenTime.value = Number(parameters.get("at"));
    isRunning.value = false;
  }
  access.value = "open";
}

function KeyForm() {
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    const form = new FormData(event.currentTarget as HTMLFormElement);
    open(`${form.get("key")}`.trim());
  };
  return (
    <form class="key-form" onSubmit={submit}>
      <h1>This page needs a key.</h1>
      <p>
        Open the address that <code>cluster up</code> has printed, or print a key with{" "}
        <code>rusty-boat cluster client-secret --role reader</code>.
      </p>
      <label>
        Key
        <input type="text" name="key" autocomplete="off" spellcheck={false} />
      </label>
      <button type="submit">Open</button>
    </form>
  );
}

function Page() {
  if (access.value === "opening") return <p class="key-form">Connecting …</p>;
  return access.value === "rejected" ? <KeyForm /> : <App title="live" />;
}

// The key does not stay in the address, which people copy.
const key = parameters.get("key");
if (key !== null) {
  parameters.delete("key");
  history.replaceState(null, "", parameters.size === 0 ? location.pathname : `#${parameters}`);
}
render(<Page />, document.getElementById("page")!);
open(key ?? sessionStorage.getItem(keyName) ?? "");
startFrames();
