/** Connects the web UI to a real cluster through a node's HTTP server (gateway/server.ts). */

import { dataFlag, remoteFlags } from "../../base/data-flag.ts";
import { errorMessage } from "../../base/error.ts";
import { noStore, type StoreId } from "../../base/ids.ts";
import type { ClientTarget } from "../../connection/client.ts";
import { ClusterObserver } from "../../connection/cluster-observer.ts";
import { withinRights } from "../../connection/visible-keys.ts";
import { type FeedMessage, statusOf } from "../../diagnostics/reports/cluster-activity.ts";
import type { FeedLine, Premise } from "../../gateway/control-action.ts";
import type { Requests } from "../../library/calls.ts";
import { BoatError, hasCode } from "../../library/errors.ts";
import {
  type Operation,
  putOperation,
  type ReadOperation,
  type Reply,
} from "../../operations/command.ts";
import { type Rights, rightsOf } from "../../operations/rights.ts";
import { activityLimits } from "../../protocol/activity.ts";
import { toKey } from "../format.ts";
import { request } from "../model/reader.ts";
import { messagesAt, Recording } from "../model/recording.ts";
import {
  type ClusterSource,
  type Control,
  type Note,
  noteOf,
  type Permissions,
} from "../model/source.ts";
import { askSelf, type Session } from "./session.ts";
import { errorOf, fetchWithKey } from "./store-connection.ts";

type Listeners = {
  readonly onUpdate: () => void;
  /** Called when the key that the user signed in with is no longer accepted. */
  readonly onEnded: (reason: string) => void;
  /** Called when another store has replaced the one whose revisions are on screen. */
  readonly onReplaced: () => void;
};

const noLongerAccepted =
  "the cluster no longer accepts your key; if it has been restarted, open the new link that it printed";
const reconnectMs = 1000;
/**
 * Polling interval and response timeout for querying the nodes directly. The UI polls the nodes
 * this way when the user has signed in with a named key.
 */
const observing = { pauseMs: 500, responseMs: 2000 } as const;
/**
 * How long a read waits for the leader. After a timeout, the UI falls back to stale reads from any
 * node, and tries the leader again after `staleMs` milliseconds.
 */
const leaderMs = 2000;
const staleMs = 3000;

/** Returns the ID of the node's store if the node is a leader, and `noStore` otherwise. */
function storeLedBy(message: FeedMessage): StoreId {
  const status = statusOf(message);
  return (status?.role === "leader" ? status.identity?.id : null) ?? noStore;
}

export class LiveCluster implements ClusterSource {
  recording = new Recording();
  readonly writes = [];
  readonly notes: Note[] = [];
  readonly permissions: Permissions;
  readonly clusterFlags: readonly string[];
  /** Explains why no updates are arriving from the cluster. Null while updates are arriving. */
  problem: string | null = null;
  readonly requests: Requests;
  /** Identity and permissions of the key that the user signed in with. */
  readonly self: Session["self"];
  readonly rights: Rights;
  isStale = false;
  #staleUntil = 0;
  #storeId = noStore;
  readonly #key: string;
  /**
   * Access key to embed in shareable links, or null if visitors must sign in with their own key.
   */
  readonly #linkKey: string | null;
  readonly #onUpdate: () => void;
  readonly #onReplaced: () => void;
  readonly #closing = new AbortController();
  /**
   * Estimated offset from `performance.now()` to the server's clock. The estimate comes from the
   * server message that arrived with the lowest network delay so far.
   */
  #clockOffsetMs = Number.NEGATIVE_INFINITY;

  constructor(session: Session, { onUpdate, onEnded, onReplaced }: Listeners) {
    const { key, self, requests, nodes, controlsProcesses, linkKey, dataFolder, hasCaches } =
      session;
    const isOperator = self.role === "operator";
    this.requests = requests;
    this.self = self;
    this.rights = rightsOf(self.grants, { hasCaches });
    this.#key = key;
    this.#linkKey = linkKey;
    this.clusterFlags = dataFolder === undefined ? remoteFlags : [dataFlag(dataFolder)];
    this.permissions = {
      writes: this.rights.write.length > 0,
      members: isOperator,
      processes: isOperator && controlsProcesses,
    };
    this.#onUpdate = onUpdate;
    this.#onReplaced = onReplaced;
    if (nodes === null) this.#readFeed(onEnded);
    else this.#observe(nodes, onEnded);
  }

  /** Stops following the cluster. */
  close(): void {
    this.#closing.abort();
  }

  readonly now = (): number =>
    Number.isFinite(this.#clockOffsetMs) ? performance.now() + this.#clockOffsetMs : 0;

  #add({ faults, ...message }: FeedLine): void {
    if (this.#closing.signal.aborted) return;
    if (faults !== undefined) this.recording.faults = faults;
    this.#clockOffsetMs = Math.max(this.#clockOffsetMs, message.at - performance.now());
    this.recording.add(message);
    const id = storeLedBy(message);
    this.#storeId ||= id;
    if (id === noStore || id === this.#storeId) return;
    // If the first store still has a leader, the nodes have split into separate clusters. Starting
    // over would never end, and would hide the diagnosis.
    const latest = messagesAt(this.recording, Number.POSITIVE_INFINITY);
    if (latest.some((other) => storeLedBy(other) === this.#storeId)) return;
    this.#onReplaced();
  }

  /**
   * Polls the nodes directly with the user's named key, so that the nodes omit any key names that
   * the user may not read.
   */
  async #observe(
    { nodes, cluster, keys, machine }: ClientTarget,
    onEnded: Listeners["onEnded"],
  ): Promise<void> {
    const onMessage = (message: FeedMessage): void => {
      // A full batch means that the node has more events waiting, so poll again immediately to
      // catch up.
      if (message.activity?.events.length === activityLimits.eventsMax) setTimeout(ask);
      this.#add(message);
      this.#onUpdate();
    };
    const observer = new ClusterObserver({
      nodes,
      clusterId: cluster,
      keys,
      ...(machine && { machine }),
      timeoutMs: observing.responseMs,
      wantsEvents: true,
      onMessage,
    });
    const ask = (): void => void observer.observe();
    const timer = setInterval(ask, observing.pauseMs);
    ask();
    const { signal } = this.#closing;
    signal.addEventListener("abort", () => {
      clearInterval(timer);
      observer.close();
    });
    while (!signal.aborted) {
      const error = await askSelf(this.requests).then(
        () => null,
        (reason: unknown) => reason,
      );
      if (hasCode(error, "not-permitted") && !signal.aborted) {
        this.close();
        return onEnded(errorMessage(error));
      }
      await new Promise((resolve) => setTimeout(resolve, observing.pauseMs));
    }
  }

  async #readFeed(onEnded: Listeners["onEnded"]): Promise<void> {
    const { signal } = this.#closing;
    while (!signal.aborted) {
      try {
        const response = await fetchWithKey("feed", { key: this.#key, signal });
        if (response.status === 401) return onEnded(noLongerAccepted);
        if (!response.ok || response.body === null) throw new Error(await errorOf(response));
        // The server's feed begins by replaying the nodes' entire retained history, so start a new
        // recording to avoid duplicates.
        this.recording = new Recording();
        await this.#readLines(response.body);
        this.problem = "the connection was closed";
      } catch (error) {
        this.problem =
          error instanceof TypeError ? "the server is not responding" : errorMessage(error);
      }
      this.#onUpdate();
      await new Promise((resolve) => setTimeout(resolve, reconnectMs));
    }
  }

  async #readLines(body: ReadableStream<Uint8Array>): Promise<void> {
    const decoder = new TextDecoder();
    let incomplete = "";
    for await (const chunk of body) {
      const lines = (incomplete + decoder.decode(chunk, { stream: true })).split("\n");
      incomplete = lines.pop() ?? "";
      for (const line of lines) this.#add(JSON.parse(line));
      this.problem = null;
      this.#onUpdate();
    }
  }

  readonly control = async (control: Control, premise?: Premise): Promise<string | null> => {
    const note = noteOf(this.now(), control, this.clusterFlags);
    this.notes.push(note);
    if (control.kind === "put" || control.kind === "delete") {
      const key = toKey(control.key);
      const operation =
        control.kind === "delete"
          ? ({ kind: "delete", key } as const)
          : putOperation(key, new TextEncoder().encode(control.value));
      const timeoutMs = control.kind === "put" ? control.timeoutMs : undefined;
      const options = timeoutMs === undefined ? {} : { timeoutMs };
      const send = async (sent: Operation) => (await this.requests.send(sent, options)).reply;
      return request(send, operation, "absent").then(() => null, errorMessage);
    }
    const response = await fetchWithKey("control", {
      method: "POST",
      key: this.#key,
      body: JSON.stringify({ ...toAction(control), premise }),
    }).catch(() => null);
    if (response === null) return "the server is not responding";
    if (response.ok) return null;
    // The timeline must not show a fault that was never injected.
    if (premise !== undefined) this.notes.splice(this.notes.indexOf(note), 1);
    return errorOf(response);
  };

  readonly read = (operation: ReadOperation, signal: AbortSignal): Promise<Reply> =>
    withinRights((part) => this.#read(part, signal), this.rights.read)(operation);

  async #read(operation: ReadOperation, signal: AbortSignal): Promise<Reply> {
    if (performance.now() >= this.#staleUntil) {
      try {
        const { reply } = await this.requests.read(operation, { signal, timeoutMs: leaderMs });
        this.isStale = false;
        return reply;
      } catch (error) {
        const isRefused = hasCode(error, "not-permitted") || hasCode(error, "level-too-low");
        if (signal.aborted || isRefused || !(error instanceof BoatError)) throw error;
        this.#staleUntil = performance.now() + staleMs;
      }
    }
    const { reply } = await this.requests.read(operation, { signal, linearizable: false });
    this.isStale = true;
    return reply;
  }

  readonly linkTo = (at: number): string =>
    `#at=${Math.ceil(at)}${this.#linkKey === null ? "" : `&key=${this.#linkKey}`}`;
}

/**
 * Converts a user action to a request for the local cluster's supervisor (devcluster/control.ts).
 * The supervisor supports only one partition at a time, so restoring a single link heals all links.
 */
function toAction(control: Control): object {
  switch (control.kind) {
    case "cut":
      return {
        kind: "partition",
        partition: { groups: [[control.from], [control.to]], isOneWay: true },
      };
    case "join":
      return { kind: "heal" };
    case "partition":
      return { kind: "partition", partition: { groups: control.groups, isOneWay: false } };
    default:
      return control;
  }
}
