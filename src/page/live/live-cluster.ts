/** A real cluster, through the HTTP server of a node (gateway/server.ts). */

import { errorMessage } from "../../base/error.ts";
import type { PageSession } from "../../gateway/access.ts";
import type { Requests } from "../../library/calls.ts";
import { BoatError } from "../../library/errors.ts";
import { putOperation, type ReadOperation, type Reply } from "../../store/command.ts";
import { toKey } from "../format.ts";
import { expectReply } from "../model/reader.ts";
import { Recording } from "../model/recording.ts";
import {
  type ClusterSource,
  type Control,
  cutsAfter,
  type Note,
  noteOf,
  type Permissions,
} from "../model/source.ts";
import { connectToStore, errorOf, headersFor, urlOf } from "./store-connection.ts";

const reconnectMs = 1000;
/** If a read gets no answer from a leader in this time, any node answers the reads of the next `staleMs`. */
const leaderMs = 2000;
const staleMs = 3000;

export class LiveCluster implements ClusterSource {
  recording = new Recording();
  readonly writes = [];
  readonly notes: Note[] = [];
  readonly permissions: Permissions;
  /** Why there are no news; null if there are. */
  problem: string | null = null;
  readonly requests: Requests;
  /** The role of the key in use. */
  readonly role: string;
  /** Whether the last read was answered without a leader. */
  isStale = false;
  #staleUntil = 0;
  readonly #key: string;
  /** For links to this page; null: a visitor needs a key. */
  readonly #linkKey: string | null;
  readonly #onUpdate: () => void;
  /** The time of the server minus that of this page. Messages that were delayed least count. */
  #clockOffsetMs = Number.NEGATIVE_INFINITY;
  /** Links that were cut through this page. */
  readonly #cuts: { readonly at: number; readonly links: ReadonlySet<string> }[] = [];

  private constructor(
    key: string,
    session: PageSession & { readonly requests: Requests },
    onUpdate: () => void,
  ) {
    const { role, controlsProcesses, linkKey } = session;
    const isOperator = role === "operator";
    this.requests = session.requests;
    this.role = role ?? "reader";
    this.#key = key;
    this.#linkKey = linkKey;
    this.permissions = {
      writes: role !== "reader",
      members: isOperator,
      processes: isOperator && controlsProcesses,
    };
    this.#onUpdate = onUpdate;
    this.#readFeed();
  }

  /** Throws an error with the reason if the server does not accept the key. */
  static async open(key: string, onUpdate: () => void): Promise<LiveCluster> {
    if (!/^[!-~]+$/.test(key)) throw new Error("this is not a key: paste one line of a key file");
    const response = await fetch(urlOf("session"), { headers: headersFor(key) }).catch(() => {
      throw new Error("the server does not respond");
    });
    if (response.status === 401)
      throw new Error(
        "the cluster does not accept this key: it is incomplete, has ended, or is of another cluster",
      );
    if (!response.ok) throw new Error(await errorOf(response));
    const session = (await response.json()) as PageSession;
    return new LiveCluster(key, { ...session, requests: await connectToStore(key) }, onUpdate);
  }

  readonly now = (): number =>
    Number.isFinite(this.#clockOffsetMs) ? performance.now() + this.#clockOffsetMs : 0;

  async #readFeed(): Promise<void> {
    for (;;) {
      try {
        const response = await fetch(urlOf("feed"), { headers: headersFor(this.#key) });
        if (!response.ok || response.body === null) throw new Error(await errorOf(response));
        // The feed begins with everything that the nodes remember.
        this.recording = new Recording();
        await this.#readLines(response.body);
        this.problem = "the connection has ended";
      } catch (error) {
        this.problem =
          error instanceof TypeError ? "the server does not respond" : errorMessage(error);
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
      for (const line of lines) {
        const message = JSON.parse(line);
        this.#clockOffsetMs = Math.max(this.#clockOffsetMs, message.at - performance.now());
        this.recording.add(message);
      }
      this.problem = null;
      this.#onUpdate();
    }
  }

  readonly cutLinks = (at: number): ReadonlySet<string> =>
    this.#cuts.findLast((change) => change.at <= at)?.links ?? new Set();

  readonly control = async (control: Control): Promise<string | null> => {
    this.notes.push(noteOf(this.now(), control));
    if (control.kind === "put" || control.kind === "delete") {
      const key = toKey(control.key);
      const operation =
        control.kind === "delete"
          ? ({ kind: "delete", key } as const)
          : putOperation(key, new TextEncoder().encode(control.value));
      return this.requests
        .send(operation, {})
        .then(({ reply }) => expectReply(reply, "written", "deleted", "absent"))
        .then(() => null, errorMessage);
    }
    const response = await fetch(urlOf("control"), {
      method: "POST",
      headers: headersFor(this.#key),
      body: JSON.stringify(toAction(control)),
    }).catch(() => null);
    if (response === null) return "the server does not respond";
    if (!response.ok) return errorOf(response);
    if ("node" in control) return null;
    this.#cuts.push({
      at: this.now(),
      links: cutsAfter(control, { cuts: new Set(), nodes: [...this.recording.tracks.keys()] }),
    });
    return null;
  };

  readonly read = async (operation: ReadOperation, signal: AbortSignal): Promise<Reply> => {
    if (performance.now() >= this.#staleUntil) {
      try {
        const { reply } = await this.requests.read(operation, { signal, timeoutMs: leaderMs });
        this.isStale = false;
        return reply;
      } catch (error) {
        if (signal.aborted || !(error instanceof BoatError)) throw error;
        this.#staleUntil = performance.now() + staleMs;
      }
    }
    const { reply } = await this.requests.read(operation, { signal, linearizable: false });
    this.isStale = true;
    return reply;
  };

  readonly linkTo = (at: number): string =>
    `#at=${Math.round(at)}${this.#linkKey === null ? "" : `&key=${this.#linkKey}`}`;
}

/** The supervisor of a local cluster has one partition at a time (devcluster/control.ts). */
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
