/**
 * Sends a seed's random requests to one server, and returns the requests and responses as text.
 *
 * Servers that behave the same produce identical text, because cluster IDs, member IDs and terms
 * are omitted, and revisions are renumbered as if the server had started empty.
 */
import type { ClientDuplexStream } from "@grpc/grpc-js";
import type { EtcdClient, EtcdResponse } from "./client.ts";
import { type EtcdRequest, type Fields, requestGenerator } from "./requests.ts";

export type Traffic = {
  /** Returns the generator for step `index` of a seed's sequence, given the current revision. */
  readonly generator: (seed: number, index: number, revision: number) => StepGenerator;
  /**
   * Number of steps between comparisons of watch events. Each one also cancels and creates watches.
   */
  readonly watchPeriod: number;
};

type StepGenerator = {
  requests(): readonly EtcdRequest[];
  watchRequests(open: readonly string[]): readonly Fields[];
  isJson(): boolean;
};

export const smallTraffic: Traffic = { generator: requestGenerator, watchPeriod: 200 };

const answerMsMax = 20_000;

const allKeys = { key: "AA==", range_end: "AA==" };
/**
 * A watch that stays open, because etcd answers progress requests only on a stream with a watch.
 */
const permanentWatch = { ...allKeys, key: "/w==", range_end: "", watch_id: "1000" };

/** The requests and responses of one step as text, with one line per request. */
export type Step = { readonly request: string; readonly response: string };

type WatchMessage = {
  readonly header: { readonly revision: string };
  readonly watch_id?: string;
  readonly created?: boolean;
  readonly canceled?: boolean;
  readonly compact_revision?: string;
  readonly events?: readonly Fields[];
};

/** Fields that differ even between two clusters that behave identically. */
const clusterFields = ["cluster_id", "member_id", "raft_term"];
const byteFields = ["key", "value", "range_end", "keys"];
/** Fields that hold unordered lists, which are sorted before comparison. */
const sets = ["leases", "keys"];

/**
 * Decodes a key or value for display. Long ones are abbreviated to a prefix, a length and a hash.
 */
function bytesText(base64: string): string {
  const bytes = Buffer.from(base64, "base64");
  if (bytes.length <= 32) return bytes.toString("latin1");
  return `${bytes.toString("latin1", 0, 12)}… (${bytes.length} bytes, hash ${Bun.hash.crc32(bytes)})`;
}

const watchIdOf = ({ watch_id = "0" }: WatchMessage): string => watch_id;

/**
 * Returns a deep copy of a message with its fields sorted by name, passing each scalar value
 * through `change`.
 */
function mapFields(message: unknown, change: (name: string, value: unknown) => unknown): unknown {
  const map = (name: string, value: unknown): unknown => {
    if (Array.isArray(value)) {
      const items = value.map((item) => map(name, item));
      if (!sets.includes(name)) return items;
      return items.toSorted((a, b) => (JSON.stringify(a) < JSON.stringify(b) ? -1 : 1));
    }
    if (typeof value !== "object" || value === null) return change(name, value);
    const fields = Object.entries(value).map(([field, part]) => [field, map(field, part)] as const);
    return Object.fromEntries(fields.toSorted(([a], [b]) => (a < b ? -1 : 1)));
  };
  return map("", message);
}

export class EtcdSession {
  readonly #client: EtcdClient;
  readonly #seed: number;
  readonly #traffic: Traffic;
  /** The amount to add to a revision in the sequence to get the server's revision. */
  #offset = 0;
  /** The latest revision reported by the server. */
  #revision = 0;
  #stream: ClientDuplexStream<Fields, Fields> | null = null;
  #streamEnd = Promise.withResolvers<never>();
  #openWatches = new Set<string>();
  /** The watch events since the last comparison, as watch ID and text, in order of arrival. */
  #events: (readonly [string, string])[] = [];
  #onControl: (message: WatchMessage) => void = () => {};

  constructor(client: EtcdClient, seed: number, traffic = smallTraffic) {
    this.#traffic = traffic;
    this.#client = client;
    this.#seed = seed;
  }

  /** Removes all keys, leases and watches. */
  async restart(): Promise<void> {
    this.#stream?.cancel();
    this.#stream = null;
    this.#streamEnd = Promise.withResolvers();
    this.#streamEnd.promise.catch(() => {});
    this.#offset = 0;
    const leases = await this.#fields({ method: "LeaseLeases", fields: {} });
    for (const { ID } of (leases["leases"] ?? []) as readonly { readonly ID: string }[])
      await this.#fields({ method: "LeaseRevoke", fields: { ID } });
    await this.#fields({ method: "Put", fields: { key: "YQ==" } });
    await this.#fields({ method: "DeleteRange", fields: allKeys });
    await this.#fields({ method: "Compact", fields: { revision: `${this.#revision}` } });
    this.#offset = this.#revision - 1;
    this.#openWatches = new Set();
    this.#events = [];
    this.#stream = this.#client.watch();
    this.#stream.on("data", (message) => this.#receive(message as WatchMessage));
    const stream = this.#stream;
    stream.on("error", (error) => {
      if (stream === this.#stream) this.#streamEnd.reject(error);
    });
    await this.#control({ create_request: permanentWatch }, ({ created }) => created === true);
    this.#openWatches.clear();
  }

  async step(index: number): Promise<Step> {
    const isWatch = index % this.#traffic.watchPeriod === 0;
    if (isWatch) await this.#synchronize();
    const generator = this.#traffic.generator(this.#seed, index, this.#revision - this.#offset);
    if (isWatch) {
      const requests = generator.watchRequests([...this.#openWatches]);
      return { request: `Watch ${this.#text(requests)}`, response: await this.#watch(requests) };
    }
    const requests = generator.requests();
    const isJson = generator.isJson();
    const steps: Step[] = [];
    for (const request of requests) steps.push(await this.#exchange(request, isJson));
    return {
      request: steps.map(({ request }) => request).join("\n"),
      response: steps.map(({ response }) => response).join("\n"),
    };
  }

  async #exchange(request: EtcdRequest, isJson: boolean): Promise<Step> {
    const response = await this.#send(request, isJson);
    const body = response.kind === "response" ? response.fields : response;
    return {
      request: `${request.method}${isJson ? " (JSON)" : ""} ${this.#text(request.fields)}`,
      response: this.#text(body, this.#offset),
    };
  }

  /**
   * Formats a message for comparison. Requests need no `offset`, because they already use the
   * sequence's revisions.
   */
  #text(message: unknown, offset = 0): string {
    const readable = mapFields(message, (name, value) => {
      if (clusterFields.includes(name)) return undefined;
      if (byteFields.includes(name) && typeof value === "string") return bytesText(`${value}`);
      if (name.endsWith("revision") && Number(value) > 0) return Number(value) - offset;
      // Round the remaining time up to the granted TTL, which is always a multiple of 100,000 s.
      if (name === "TTL" && Number(value) > 0) return Math.ceil(Number(value) / 1e5) * 1e5;
      return value;
    });
    return JSON.stringify(readable);
  }

  async #send(request: EtcdRequest, isJson = false): Promise<EtcdResponse> {
    const fields = this.#withServerRevisions(request.fields);
    const response = await (isJson ? this.#client.sendJson : this.#client.send).call(this.#client, {
      ...request,
      fields,
    });
    if (response.kind === "response") {
      const header = response.fields["header"] as WatchMessage["header"];
      this.#revision = Math.max(this.#revision, Number(header.revision));
    }
    return response;
  }

  #withServerRevisions(request: Fields): Fields {
    return mapFields(request, (name, value) =>
      name.endsWith("revision") && Number(value) > 0 ? `${Number(value) + this.#offset}` : value,
    ) as Fields;
  }

  async #fields(request: EtcdRequest): Promise<Fields> {
    const response = await this.#send(request);
    if (response.kind === "response") return response.fields;
    throw new Error(`${request.method}: ${response.message}`);
  }

  #receive(message: WatchMessage): void {
    const { events = [], created, canceled, compact_revision } = message;
    const texts = events.map((event) => this.#text(event, this.#offset));
    if (canceled) this.#openWatches.delete(watchIdOf(message));
    else if (created) this.#openWatches.add(watchIdOf(message));
    // The server cancels a watch whose next revision has been compacted.
    if (canceled && compact_revision !== undefined) {
      // etcd ignores progress requests until the client also cancels that watch.
      this.#stream?.write({ cancel_request: { watch_id: watchIdOf(message) } });
      texts.push(`compacted at ${Number(compact_revision) - this.#offset}`);
    }
    if (texts.length === 0) this.#onControl(message);
    for (const text of texts) this.#events.push([watchIdOf(message), text]);
  }

  /**
   * Sends a request on the watch stream, and returns the first response that `isAnswer` accepts.
   */
  async #control(
    request: Fields,
    isAnswer: (message: WatchMessage) => boolean,
  ): Promise<WatchMessage> {
    const { promise, resolve, reject } = Promise.withResolvers<WatchMessage>();
    this.#onControl = (message) => {
      if (isAnswer(message)) resolve(message);
    };
    // Keep resending a progress request, because etcd ignores it while a watch is behind.
    const send = (): unknown => this.#stream?.write(request);
    const repetition = "progress_request" in request ? setInterval(send, 50) : undefined;
    const limit = setTimeout(() => {
      reject(new Error(`no response within ${answerMsMax} ms to ${this.#text(request)}`));
    }, answerMsMax);
    send();
    try {
      return await Promise.race([promise, this.#streamEnd.promise]);
    } finally {
      clearInterval(repetition);
      clearTimeout(limit);
    }
  }

  /** Waits until every watch has caught up with the current revision. */
  async #synchronize(): Promise<void> {
    await this.#control(
      { progress_request: {} },
      ({ header, watch_id }) => watch_id === "-1" && Number(header.revision) >= this.#revision,
    );
  }

  /**
   * Sends the cancel and create requests. Returns the events since the previous call, followed by
   * the responses to those requests.
   */
  async #watch(requests: readonly Fields[]): Promise<string> {
    const lines = this.#events
      .toSorted(([a], [b]) => Number(a) - Number(b))
      .map(([id, text]) => `watch ${id}: ${text}`);
    this.#events = [];
    for (const request of requests) {
      const ended = (request["cancel_request"] as WatchMessage | undefined)?.watch_id;
      const message = await this.#control(
        this.#withServerRevisions(request),
        (answer) =>
          answer.created === true || (answer.canceled === true && watchIdOf(answer) === ended),
      );
      lines.push(this.#text(message, this.#offset));
    }
    // Let new watches catch up, so that a later compaction cannot remove their start revision.
    await this.#synchronize();
    return lines.join("\n");
  }
}
