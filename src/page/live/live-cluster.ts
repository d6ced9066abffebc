/** A real cluster, through the HTTP server of a node (gateway/server.ts). */

import type { PageSession } from "../../gateway/access.ts";
import {
  type Operation,
  putOperation,
  type ReadOperation,
  type Reply,
} from "../../store/command.ts";
import { operationSchema, replySchema } from "../../store/encoding.ts";
import { toKey } from "../format.ts";
import { Recording } from "../model/recording.ts";
import {
  type ClusterSource,
  type Control,
  cutsAfter,
  type Note,
  noteOf,
  type Permissions,
} from "../model/source.ts";

const reconnectMs = 1000;

export class LiveCluster implements ClusterSource {
  recording = new Recording();
  readonly writes = [];
  readonly notes: Note[] = [];
  readonly permissions: Permissions;
  /** Why there are no news; null if there are. */
  problem: string | null = null;
  readonly #key: string;
  /** For links to this page; null: a visitor needs a key. */
  readonly #linkKey: string | null;
  readonly #onUpdate: () => void;
  /** The time of the server minus that of this page. Messages that were delayed least count. */
  #clockOffsetMs = Number.NEGATIVE_INFINITY;
  /** Links that were cut through this page. */
  readonly #cuts: { readonly at: number; readonly links: ReadonlySet<string> }[] = [];

  private constructor(key: string, session: PageSession, onUpdate: () => void) {
    const { role, controlsProcesses, linkKey } = session;
    const isOperator = role === "operator";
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

  /** Returns null if the server does not accept the key. */
  static async open(key: string, onUpdate: () => void): Promise<LiveCluster | null> {
    const response = await fetch(urlOf("session"), { headers: headersFor(key) });
    if (!response.ok) return null;
    return new LiveCluster(key, (await response.json()) as PageSession, onUpdate);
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
        this.problem = error instanceof Error ? error.message : String(error);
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
      const response = await this.#request(
        control.kind === "delete"
          ? { kind: "delete", key }
          : putOperation(key, new TextEncoder().encode(control.value)),
      );
      return response.ok ? null : errorOf(response);
    }
    const response = await fetch(urlOf("control"), {
      method: "POST",
      headers: headersFor(this.#key),
      body: JSON.stringify(toAction(control)),
    });
    if (!response.ok) return errorOf(response);
    this.#cuts.push({
      at: this.now(),
      links: cutsAfter(control, { cuts: new Set(), nodes: [...this.recording.tracks.keys()] }),
    });
    return null;
  };

  readonly read = async (operation: ReadOperation): Promise<Reply | null> => {
    if (this.problem !== null) return null;
    // Without a leader, the newest node answers.
    const response = await this.#request(operation, "?stale").catch(() => null);
    if (!response?.ok) return null;
    return replySchema.decode(new Uint8Array(await response.arrayBuffer()));
  };

  #request(operation: Operation, parameters = ""): Promise<Response> {
    return fetch(urlOf(`request${parameters}`), {
      method: "POST",
      headers: headersFor(this.#key),
      body: operationSchema.encode(operation).slice(),
    });
  }

  readonly linkTo = (at: number): string =>
    `#at=${Math.round(at)}${this.#linkKey === null ? "" : `&key=${this.#linkKey}`}`;
}

/** Below the path of the page, which a reverse proxy may serve with or without a final slash. */
const urlOf = (route: string): string =>
  `${location.origin}${location.pathname.replace(/\/$/, "")}/${route}`;

const headersFor = (key: string) => ({ authorization: `Bearer ${key}` });

async function errorOf(response: Response): Promise<string> {
  const { error } = (await response.json().catch(() => ({}))) as { readonly error?: string };
  return error ?? `the server responds with status ${response.status}`;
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
