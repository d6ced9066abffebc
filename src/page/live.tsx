/** The page of a real cluster, served by a node. */
import { signal } from "@preact/signals";
import { render } from "preact";
import { errorMessage } from "../base/error.ts";
import { Console } from "./console/console.tsx";
import { keepFocus } from "./console/focus.ts";
import { type Route, readAddress } from "./console/route.ts";
import { upperFirst } from "./format.ts";
import { LiveCluster } from "./live/live-cluster.ts";
import { openSession } from "./live/session.ts";
import { isRunning, startFrames } from "./playback.ts";
import { chosenTime, revision, source } from "./state.ts";

const keyName = "rusty-boat key";

const access = signal<"opening" | "needs-key" | "open">("opening");
/** Why the last key did not open the page. */
const refusal = signal<string | null>(null);
/** The nodes answer one after the other, so their answers are shown together. */
const collectMs = { min: 100, max: 1000 } as const;
/**
 * The page may run on the machine of the nodes. So the time between two updates is this many times as long as an update, which
 * takes longer on a busy machine.
 */
const updatePeriods = 10;
let waitMs: number = collectMs.min;
let isWaiting = false;
/** People run `cluster up` to watch the nodes. Everywhere else, they come for their keys. */
let firstView: Route["view"] = "keys";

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

function onEnded(reason: string): void {
  sessionStorage.removeItem(keyName);
  refusal.value = reason;
  access.value = "needs-key";
}

async function open(key: string): Promise<void> {
  access.value = "opening";
  try {
    const session = await openSession(key);
    firstView = session.controlsProcesses ? "cluster" : "keys";
    readAddress(firstView);
    source.value = new LiveCluster(session, { onUpdate, onEnded });
    sessionStorage.setItem(keyName, key);
    access.value = "open";
  } catch (error) {
    refusal.value = key === "" ? null : errorMessage(error);
    access.value = "needs-key";
  }
}

function signOut(): void {
  sessionStorage.removeItem(keyName);
  location.reload();
}

function KeyForm() {
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    const form = new FormData(event.currentTarget as HTMLFormElement);
    open(`${form.get("key")}`.trim().split(/\s/)[0]!);
  };
  return (
    <form class="key-form" onSubmit={submit}>
      <h1>This page needs a key.</h1>
      <p>
        Open the address that <code>cluster up</code> has printed, or print a key with{" "}
        <code>rusty-boat cluster client-secret --role reader</code>. The page shows and permits what
        the key may see and do.
      </p>
      <label>
        Key
        <input type="password" name="key" autocomplete="off" autofocus required />
      </label>
      <button type="submit">Open</button>
      <p class="error" role="alert">
        {refusal.value === null ? null : `${upperFirst(refusal.value)}.`}
      </p>
    </form>
  );
}

function Page() {
  if (access.value === "opening") return <p class="key-form">Connecting …</p>;
  return access.value === "needs-key" ? <KeyForm /> : <Console onSignOut={signOut} />;
}

/** Returns the key of the address. It does not stay there, because people copy addresses. */
function openAddress(): string | null {
  const parameters = new URLSearchParams(location.hash.slice(1));
  if (parameters.has("key")) {
    const rest = location.hash
      .slice(1)
      .split("&")
      .filter((part) => !part.startsWith("key="));
    history.replaceState(null, "", rest.length === 0 ? location.pathname : `#${rest.join("&")}`);
  }
  if (parameters.has("at")) {
    chosenTime.value = Number(parameters.get("at"));
    isRunning.value = false;
  }
  readAddress(firstView);
  return parameters.get("key");
}

const key = openAddress() ?? sessionStorage.getItem(keyName) ?? "";
addEventListener("popstate", () => {
  const other = openAddress();
  if (other === null) return;
  sessionStorage.setItem(keyName, other);
  location.reload();
});
render(<Page />, document.getElementById("page")!);
keepFocus(document.getElementById("page")!);
open(key);
startFrames();
