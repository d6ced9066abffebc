/** Entry point of the web UI for a real cluster, as served by a node. */
import { signal } from "@preact/signals";
import { render } from "preact";
import { errorMessage } from "../base/error.ts";
import { ignoreRepeatedClicks } from "./components/repeated-clicks.ts";
import { Console } from "./console/console.tsx";
import { drafts } from "./console/editor.tsx";
import { keepFocus } from "./console/focus.ts";
import { type Route, readAddress } from "./console/route.ts";
import { upperFirst } from "./format.ts";
import { LiveCluster } from "./live/live-cluster.ts";
import { openSession } from "./live/session.ts";
import { jumpTo, startFrames } from "./playback.ts";
import { revision, source } from "./state.ts";

const keyName = "rusty-boat key";

const access = signal<"opening" | "needs-key" | "open">("opening");
/** The reason why the last sign-in failed or the session ended. It is shown on the sign-in form. */
const refusal = signal<string | null>(null);
/**
 * Bounds on the delay before re-rendering. Responses from the nodes arrive one by one, so the UI
 * waits and renders them in a batch.
 */
const collectMs = { min: 100, max: 1000 } as const;
/**
 * The delay between renders is this many times the duration of the last render. Renders take longer
 * on a busy machine, so the UI then renders less often. This leaves CPU time for any nodes running
 * on the same machine as the browser.
 */
const updatePeriods = 10;
let waitMs: number = collectMs.min;
let isWaiting = false;
/**
 * The view to open if the URL does not name one. Users of `cluster up` want to watch the nodes, so
 * they start in "Cluster". Everyone else starts in "Keys".
 */
let firstView: Route["view"] = "keys";

function onUpdate(): void {
  if (isWaiting) return;
  isWaiting = true;
  setTimeout(() => {
    isWaiting = false;
    const startedAt = performance.now();
    revision.value += 1;
    // A timeout set inside an animation frame fires after the browser has painted, so the
    // measurement covers the whole render.
    requestAnimationFrame(() =>
      setTimeout(() => {
        const wantedMs = updatePeriods * (performance.now() - startedAt);
        waitMs = Math.min(Math.max(collectMs.min, wantedMs), collectMs.max);
      }),
    );
  }, waitMs);
}

/** Removes the user's key and unsaved edits, so that the next user of this tab finds neither. */
function forgetUser(): void {
  sessionStorage.removeItem(keyName);
  drafts.clear();
}

function onEnded(reason: string): void {
  forgetUser();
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
  forgetUser();
  location.reload();
}

function KeyForm() {
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    const form = new FormData(event.currentTarget as HTMLFormElement);
    const text = `${form.get("key")}`.trim();
    const fragment = /#(\S*)/.exec(text)?.[1];
    // The user may paste the whole link instead of the key in it.
    open(new URLSearchParams(fragment).get("key") ?? text.split(/\s/)[0]!);
  };
  return (
    <form class="key-form" onSubmit={submit}>
      <h1>You need a key to use the web UI.</h1>
      <p>
        Open the address that <code>cluster up</code> or <code>cluster gateway</code> printed with{" "}
        <code>#key=</code> in it. If the cluster has a secret, you can also print a key with{" "}
        <code>rusty-boat cluster client-secret --role reader --secret-file FILE</code>. The key
        determines what you can see and do here.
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

/**
 * Navigates to the route and time given in the URL. Returns the access key from the URL, or null if
 * the URL contains no key. Since users copy and share URLs, the function also removes the key from
 * the address bar.
 */
function openAddress(): string | null {
  const parameters = new URLSearchParams(location.hash.slice(1));
  if (parameters.has("key")) {
    const rest = location.hash
      .slice(1)
      .split("&")
      .filter((part) => !part.startsWith("key="));
    history.replaceState(null, "", rest.length === 0 ? location.pathname : `#${rest.join("&")}`);
  }
  if (parameters.has("at")) jumpTo(Number(parameters.get("at")));
  readAddress(firstView);
  return parameters.get("key");
}

const key = openAddress() ?? sessionStorage.getItem(keyName) ?? "";
addEventListener("popstate", () => {
  const other = openAddress();
  if (other === null) return;
  forgetUser();
  sessionStorage.setItem(keyName, other);
  location.reload();
});
render(<Page />, document.getElementById("page")!);
keepFocus(document.getElementById("page")!);
ignoreRepeatedClicks();
open(key);
startFrames();
