/**
 * Top-level layout of the web UI for a real cluster: navigation between views, the cluster's
 * health, and the key that the user signed in with.
 */
import { useEffect } from "preact/hooks";
import type { Diagnosis } from "../../diagnostics/diagnosis.ts";
import { App, diagnose, StateBadge } from "../components/app.tsx";
import { Confirmation } from "../components/confirmation.tsx";
import { Keys } from "../components/keys.tsx";
import { WithCommands } from "../components/stored-text.tsx";
import { clusterAt } from "../model/cluster-view.ts";
import { currentSource } from "../state.ts";
import { Link, useShortcuts } from "./controls.tsx";
import { KeysView } from "./keys-view.tsx";
import { LocksView } from "./locks-view.tsx";
import { Messages } from "./messages.tsx";
import { OperationView } from "./operation-view.tsx";
import { QueuesView } from "./queues/queues-view.tsx";
import { navigate, type Route, route, routeTo, routeToKey, views } from "./route.ts";
import { UnconfirmedSaves } from "./saves.tsx";
import { liveCluster } from "./store.ts";
import { FullStoreNotice } from "./store-space.tsx";

const titles: Readonly<Record<Route["view"], string>> = {
  cluster: "Cluster",
  keys: "Keys",
  locks: "Locks and leases",
  queues: "Queues",
  operation: "Operation",
};

/** Last route visited in each view, so that a view reopens where the user left it. */
const lastRoutes = new Map<Route["view"], Route>();

export function Console({ onSignOut }: { readonly onSignOut: () => void }) {
  const { view } = route.value;
  lastRoutes.set(view, route.value);
  const placeOf = (other: Route["view"]): Route =>
    (other === view ? undefined : lastRoutes.get(other)) ?? routeTo({ view: other });
  useShortcuts(
    Object.fromEntries(views.map((other, at) => [at + 1, () => navigate(placeOf(other))])),
  );
  useEffect(() => {
    document.title = `${titles[view]} · rusty-boat`;
  }, [view]);
  useEffect(() => () => lastRoutes.clear(), []);
  return (
    <>
      <header class="masthead">
        <strong>rusty-boat</strong>
        <nav aria-label="Views">
          {views.map((other) => (
            <Link key={other} to={placeOf(other)} isCurrent={other === view}>
              {titles[other].replace(/ and .*/, "")}
              <span class="wide">{/ and .*/.exec(titles[other])?.[0]}</span>
            </Link>
          ))}
        </nav>
        <span class="identity">
          {view === "cluster" ? null : <State />}
          <span class="note" title="The key you signed in with">
            {liveCluster().self.name ?? liveCluster().self.role}
          </span>
          <button type="button" class="quiet" onClick={onSignOut}>
            Sign out
          </button>
        </span>
      </header>
      {view === "cluster" ? <App keys={<Keys linkTo={linkToKey} />} /> : <Trouble view={view} />}
      {view === "keys" ? <KeysView /> : null}
      {view === "locks" ? <LocksView /> : null}
      {view === "queues" ? <QueuesView /> : null}
      {view === "operation" ? <OperationView /> : null}
      <Messages />
      <UnconfirmedSaves />
      <Confirmation screen={route.value} />
    </>
  );
}

const linkToKey = (name: string) => <Link to={routeToKey(name)}>Open the key</Link>;

/**
 * Returns the cluster's current health, or null while still waiting for the first node to respond.
 */
function diagnoseNow(): Diagnosis | null {
  const { recording, now, problem } = currentSource();
  return recording.tracks.size === 0 && problem === null
    ? null
    : diagnose(clusterAt(recording, now()));
}

function State() {
  const diagnosis = diagnoseNow();
  if (diagnosis === null) return null;
  return (
    <span title={diagnosis.text}>
      <Link to={routeTo({ view: "cluster" })}>
        <StateBadge state={diagnosis.state} />
      </Link>
    </span>
  );
}

/**
 * Banner that reports a cluster problem. The banner pushes the rest of the page down, so minor
 * problems are reported only in the "Operation" view, except for a store that is nearly full.
 */
function Trouble({ view }: Pick<Route, "view">) {
  const { state = "well", text = "" } = diagnoseNow() ?? {};
  if (state === "well") return null;
  if (state === "degraded" && view !== "operation") return <FullStoreNotice />;
  const isStale = state === "broken" && view !== "operation";
  return (
    <p class="notice trouble" data-state={state} role="status">
      <WithCommands text={text} />
      {isStale ? " What you see here may be out of date." : ""}
    </p>
  );
}
