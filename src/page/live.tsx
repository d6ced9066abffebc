/** Entry point of the web UI for a real cluster, as served by a node. */
import { effect, signal } from "@preact/signals";
import { type ComponentChildren, render } from "preact";
import { errorMessage } from "../base/error.ts";
import { askForConfirmation } from "./components/confirmation.tsx";
import { ignoreRepeatedClicks } from "./components/repeated-clicks.ts";
import { SubjectName } from "./components/subject.tsx";
import { Console } from "./console/console.tsx";
import { keepFocus } from "./console/focus.ts";
import { navigate, type Route, readAddress, route } from "./console/route.ts";
import { discardAllDrafts, hasUnsavedDrafts, ownUnsavedDrafts, showDraftsOf } from "./drafts.tsx";
import { upperFirst } from "./format.ts";
import { LiveCluster } from "./live/live-cluster.ts";
import { openSession, type Session, Unavailable } from "./live/session.ts";
import { jumpTo, startFrames } from "./playback.ts";
import { chosenTime, lastCommand, revision, selectedIndex, source } from "./state.ts";

const keyName = "rusty-boat key";

const access = signal<"opening" | "unavailable" | "needs-key" | "open">("opening");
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

/** The current sign-in. `session` and `cluster` are set once the key has been accepted. */
let signIn: { readonly key: string; session?: Session; cluster?: LiveCluster } | null = null;

function endSignIn(): void {
  signIn?.cluster?.close();
  signIn?.session?.close();
  signIn = null;
  lastCommand.value = null;
  selectedIndex.value = null;
}

function askForKey(reason: string | null): void {
  endSignIn();
  sessionStorage.removeItem(keyName);
  refusal.value = reason;
  access.value = "needs-key";
}

async function open(key: string): Promise<void> {
  endSignIn();
  const attempt: NonNullable<typeof signIn> = { key };
  signIn = attempt;
  access.value = "opening";
  sessionStorage.setItem(keyName, key);
  try {
    const session = await openSession(key);
    if (signIn !== attempt) return session.close();
    firstView = session.controlsProcesses ? "cluster" : "keys";
    readAddress(firstView);
    // A restart changes the link's key and a named key can be renewed, so the key itself does not
    // identify the user.
    const { name, role } = session.self;
    showDraftsOf(name === null ? `role ${role}` : `key ${name}`);
    const onReplaced = (): void => void open(key);
    attempt.session = session;
    attempt.cluster = new LiveCluster(session, { onUpdate, onEnded: askForKey, onReplaced });
    source.value = attempt.cluster;
    access.value = "open";
  } catch (error) {
    if (signIn !== attempt) return;
    if (!(error instanceof Unavailable)) return askForKey(key === "" ? null : errorMessage(error));
    refusal.value = error.message;
    access.value = "unavailable";
  }
}

function describeUnsavedDrafts(): ComponentChildren {
  const own = ownUnsavedDrafts();
  if (own.length === 0) return "This tab has unsaved edits from a sign-in with another key.";
  return (
    <>
      You have not saved your changes to{" "}
      {own.map(({ serial, subject }, at) => (
        <span key={serial}>
          {at === 0 ? "" : at === own.length - 1 ? " and " : ", "}
          <SubjectName subject={subject} />
        </span>
      ))}
      .
    </>
  );
}

async function signOut(): Promise<void> {
  const question = {
    title: "Sign out, and discard the unsaved edits?",
    text: describeUnsavedDrafts(),
    action: "Discard and sign out",
  };
  if (hasUnsavedDrafts() && !(await askForConfirmation(question))) return;
  sessionStorage.removeItem(keyName);
  discardAllDrafts();
  location.reload();
}

function UnavailableNotice() {
  return (
    <div class="key-form">
      <h1>The cluster is not available.</h1>
      <p role="alert">{upperFirst(refusal.value ?? "")}.</p>
      <div class="actions">
        <button type="button" class="primary" onClick={() => open(signIn!.key)}>
          Try again
        </button>
        <button type="button" onClick={() => askForKey(null)}>
          Use another key
        </button>
      </div>
    </div>
  );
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
      {hasUnsavedDrafts() ? (
        <p>
          <strong>This tab has unsaved edits.</strong> To continue with them, sign in here with a
          key of the same role or name.
        </p>
      ) : null}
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
  if (access.value === "unavailable") return <UnavailableNotice />;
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
  // A link that this user has copied must not turn the user into a reader.
  const isOwn = other === signIn?.key || other === signIn?.session?.linkKey;
  if (other !== null && !(isOwn && access.value === "open")) open(other);
});
addEventListener("beforeunload", (event) => {
  if (hasUnsavedDrafts()) event.preventDefault();
});
effect(() => {
  if (chosenTime.value === null && /[#&]at=/.test(location.hash))
    navigate(route.peek(), { replaces: true });
});
render(<Page />, document.getElementById("page")!);
keepFocus(document.getElementById("page")!);
ignoreRepeatedClicks();
open(key);
startFrames();
