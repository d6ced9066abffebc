/**
 * One Socket.IO server's membership in the group of servers. All of the server's namespaces share
 * it: one subscription to their channels, one to the server's replies, and one leased key.
 *
 *     subscribing ◀──▶ registering ◀──▶ present
 *          └───────────────┴──────────────┴──▶ closed
 *
 * A server writes its key only while it is subscribed, and a request lists the keys in the
 * transaction that publishes it. Each listed server therefore receives the request. Events flow in
 * "registering" too, so they never depend on the key.
 *
 * If the store is replaced, all keys are lost, and the servers write them again one by one. No list
 * of the keys counts as complete until they have had `rejoinMs` to do so.
 */

import { assert, must, unreachable } from "../../base/assert.ts";
import { errorCode, errorMessage } from "../../base/error.ts";
import type { Boat } from "../../library/boat.ts";
import type { Message } from "../../library/channels/message.ts";
import type { Subscription } from "../../library/channels/subscription.ts";
import { BoatError } from "../../library/errors.ts";
import { callOnAbort, type Host, sleep } from "../../library/host/host.ts";
import { Retries } from "../../library/host/retries.ts";
import {
  type Call,
  callTypes,
  channelOf,
  type NamespaceMessage,
  namespaceOf,
  namespacesPrefixOf,
  type Reply,
  type ReplyMessage,
} from "./messages.ts";
import type { Settings } from "./options.ts";
import { Outbox } from "./outbox.ts";
import { PartJoiner } from "./parts.ts";
import { Presence } from "./presence.ts";
import { Request, type RequestHandlers } from "./request.ts";

/** @internal The adapter of a namespace. `reply` is null unless the call is a request. */
export type Receiver = { receive(call: Call, reply: ((reply: Reply) => void) | null): void };

const nextStates = {
  subscribing: ["registering", "closed"],
  registering: ["present", "subscribing", "closed"],
  present: ["registering", "closed"],
  closed: [],
} as const;
type State = keyof typeof nextStates;

/** How long the first sockets wait for the key to be written, and `io.close()` for its deletion. */
const waitMsMax = 1000;

/** The longest delay between two attempts to subscribe or to write the key. */
const retryMsMax = 2000;

/** Covers the renewal of a lease, by which a server notices the new store, and one retry. */
const rejoinMs = 4000;

const emptyResult: Reply = { type: "result", values: [] };

/** @internal */
export class Member {
  readonly outbox: Outbox;
  readonly requests = new Map<number, Request>();
  readonly #boat: Boat;
  readonly #host: Host;
  readonly #settings: Settings;
  readonly #presence: Presence;
  readonly #parts: PartJoiner;
  readonly #namespaces = new Map<string, Receiver>();
  readonly #closed = new AbortController();
  readonly #replies = new Set<Promise<void>>();
  #state: State = "subscribing";
  #subscriptions: readonly Subscription[] = [];
  #requestCount = 0;
  /** Why the server is not subscribed. Null while it is, and during the first attempt. */
  #failure: unknown = null;
  /** These resolve when the first attempt to subscribe, and to write the key, has ended. */
  readonly #subscribed = Promise.withResolvers<void>();
  readonly #joined = Promise.withResolvers<void>();
  readonly #ready: Promise<void>;
  #isStarting = true;
  /** The time from which a list of the keys is complete. Null until a new store has responded. */
  #completeFrom: number | null = Number.NEGATIVE_INFINITY;

  constructor(boat: Boat, settings: Settings) {
    this.#boat = boat;
    this.#host = boat.host();
    this.#settings = settings;
    this.outbox = new Outbox(boat, settings);
    this.#presence = new Presence(boat, settings, this.outbox.id);
    this.#parts = new PartJoiner(this.#host.clock);
    const removeListener = callOnAbort([this.#host.closed], () => void this.#close());
    callOnAbort([this.#closed.signal], removeListener);
    const stopListening = this.#host.onStoreReplaced(() => (this.#completeFrom = null));
    callOnAbort([this.#closed.signal], stopListening);
    this.#ready = sleep(this.#host, waitMsMax, { until: this.#joined.promise }).then(() => {
      this.#isStarting = false;
    });
    void this.#run();
  }

  get state(): State {
    return this.#state;
  }

  /**
   * Until the server has joined, its sockets would miss events, and requests would omit them. This
   * resolves when it may accept sockets, which it must also do during an outage.
   */
  get ready(): Promise<void> | null {
    return this.#isStarting ? this.#ready : null;
  }

  add(namespace: string, receiver: Receiver): void {
    this.#namespaces.set(namespace, receiver);
  }

  /** The server leaves the group when its last namespace is removed. */
  async remove(namespace: string, receiver: Receiver): Promise<void> {
    if (this.#namespaces.get(namespace) === receiver) this.#namespaces.delete(namespace);
    if (this.#namespaces.size === 0) await this.#close();
  }

  async countServers(): Promise<number> {
    await this.#joined.promise;
    const list = (): Promise<string[]> => this.#presence.list();
    return 1 + (await this.#otherServers(list, () => true)).length;
  }

  /** Encodes a request, which can throw, and returns the function that sends it. */
  prepareRequest(
    namespace: string,
    call: Call,
    timeoutMs: number = this.#settings.requestsTimeout,
  ): (handlers: RequestHandlers) => void {
    const requestId = this.#requestCount++;
    const data = { ...call.data, requestId };
    const message = this.outbox.encode(namespace, { type: call.type, data } as Call);
    return (handlers) => {
      const request = new Request(handlers, timeoutMs, () => this.requests.delete(requestId));
      this.requests.set(requestId, request);
      // A reply that is published before the first subscription has opened would be lost.
      if (this.#state === "subscribing" && this.#failure === null)
        this.outbox.holdUntil(this.#subscribed.promise);
      const failure = this.#failure;
      if (failure !== null) queueMicrotask(() => request.fail(failure));
      const publish = async (): Promise<string[]> => {
        const page = await this.outbox.sendWith(message, {
          list: { prefix: this.#presence.prefix },
        });
        return await this.#presence.serversIn(must(page, "the transaction lists the keys"));
      };
      this.#otherServers(publish, () => !message.hasEffect && this.requests.has(requestId))
        .then(
          (servers) => request.onPublished(servers),
          (error: unknown) => request.fail(error),
        )
        .catch(this.#settings.onError);
    };
  }

  /** Returns the other servers. If `list` may have omitted some, it is repeated later, or this fails. */
  async #otherServers(list: () => Promise<string[]>, canRepeat: () => boolean): Promise<string[]> {
    const { clock, wait } = this.#host;
    const { signal } = this.#closed;
    for (;;) {
      const listedAt = clock.now();
      const ids = await list();
      const completeFrom = this.#onStoreResponded();
      if (listedAt >= completeFrom) return ids.filter((id) => id !== this.outbox.id);
      if (canRepeat()) await wait(sleep(this.#host, completeFrom - clock.now(), { signal }));
      if (signal.aborted || !canRepeat())
        throw new BoatError(
          "the store has been replaced, and some Socket.IO servers may not have joined it yet",
          { code: "replaced", applied: "unknown" },
        );
    }
  }

  /** A store that is being restored keeps all servers waiting, so their time begins only now. */
  #onStoreResponded(): number {
    this.#completeFrom ??= this.#host.clock.now() + rejoinMs;
    return this.#completeFrom;
  }

  /** Does nothing if the member has been closed, which can happen during any `await`. */
  #enter(next: State): void {
    if (this.#state === "closed") return;
    const allowed: readonly State[] = nextStates[this.#state];
    assert(allowed.includes(next), "a Socket.IO server follows its life cycle");
    const isSubscribed = next === "registering" || next === "present";
    assert(isSubscribed === this.#subscriptions.length > 0, "only a subscribed server registers");
    assert(next !== "present" || this.#presence.hasLease, "a present server has a lease");
    this.#state = next;
  }

  async #run(): Promise<void> {
    const host = this.#host;
    const { signal } = this.#closed;
    const retries = new Retries(host.clock, retryMsMax);
    while (!signal.aborted) {
      const state = this.#state;
      try {
        await this.#step();
      } catch (error) {
        // `dispose` revokes the lease and refuses a new one, before it closes the client.
        if (signal.aborted || errorCode(error) === "closed") return await this.#close();
        if (state === "subscribing") this.#failRequests(error);
        // If only the key's watch has failed, the next step shows whether anything is wrong.
        if (state !== "present") this.#settings.onError(error);
        this.#endJoining();
        const delayMs = retries.onFailure();
        await sleep(host, delayMs, { signal, until: host.whenReconnected(error, delayMs) });
      }
    }
  }

  async #step(): Promise<void> {
    const { signal } = this.#closed;
    switch (this.#state) {
      case "subscribing":
        await this.#subscribe();
        if (signal.aborted) return;
        this.#enter("registering");
        this.#subscribed.resolve();
        if (this.#failure !== null) this.#reportMissed(this.#namespaces.keys());
        this.#failure = null;
        return;
      case "registering": {
        // A subscription ends by itself if the client loses its permission.
        const error = this.#subscriptions.find((one) => one.error !== null)?.error;
        if (error) {
          this.#unsubscribe();
          this.#enter("subscribing");
          this.#failRequests(error);
          return await this.#presence.release();
        }
        await this.#presence.register(signal);
        this.#onStoreResponded();
        this.#enter("present");
        return this.#endJoining();
      }
      case "present":
        return await this.#presence.untilLost(signal).finally(() => this.#enter("registering"));
      case "closed":
        return;
      default:
        unreachable(this.#state);
    }
  }

  #endJoining(): void {
    this.#subscribed.resolve();
    this.#joined.resolve();
  }

  async #subscribe(): Promise<void> {
    const settings = this.#settings;
    const options = { signal: this.#closed.signal, onError: settings.onError };
    const results = await Promise.allSettled([
      this.#boat.subscribe({ prefix: namespacesPrefixOf(settings) }, this.#onCall, {
        ...options,
        onMissed: () => this.#reportMissed(this.#namespaces.keys()),
      }),
      // A request whose reply was missed times out.
      this.#boat.subscribe(channelOf(settings, this.outbox.id), this.#onReply, {
        ...options,
        onMissed: () => undefined,
      }),
    ]);
    this.#subscriptions = results.flatMap((one) => (one.status === "fulfilled" ? one.value : []));
    const failed = results.find((one) => one.status === "rejected");
    if (failed === undefined) return;
    this.#unsubscribe();
    throw failed.reason;
  }

  #unsubscribe(): void {
    for (const subscription of this.#subscriptions) subscription.close();
    this.#subscriptions = [];
  }

  #failRequests(error: unknown): void {
    this.#failure = error;
    for (const request of this.requests.values()) queueMicrotask(() => request.fail(error));
  }

  async #close(): Promise<void> {
    if (this.#state === "closed") return;
    this.#unsubscribe();
    this.#enter("closed");
    this.#closed.abort();
    this.#endJoining();
    const text = "the Socket.IO server or its client has been closed";
    this.#failRequests(new BoatError(text, { code: "closed", applied: "unknown" }));
    if (this.#presence.hasLease && !this.#host.closed.aborted)
      await sleep(this.#host, waitMsMax, { until: this.#leave() });
  }

  /** Deletes the key, and tells the servers whose requests have listed it to stop waiting. */
  async #leave(): Promise<void> {
    if (this.#replies.size > 0) await Promise.all(this.#replies);
    const goodbye = { ...this.outbox.encode("/", { type: callTypes.goodbye }), hasEffect: false };
    await Promise.allSettled([
      this.outbox.sendWith(goodbye, { delete: this.#presence.key }),
      this.#presence.release(),
    ]);
  }

  #decode<Decoded>({ bytes }: Message): Decoded | null {
    const whole = this.#parts.add(bytes);
    return whole === null ? null : (this.#settings.parser.decode(whole) as Decoded);
  }

  readonly #onCall = (published: Message): void => {
    const namespace = namespaceOf(this.#settings, published.channel);
    if (namespace === null) return;
    const message = this.#decode<NamespaceMessage>(published);
    if (message === null || message.from === this.outbox.id) return;
    const { from } = message;
    if (message.type === callTypes.loss) return this.#reportMissed([namespace]);
    if (message.type === callTypes.goodbye) {
      // The notice takes the way of the replies, so that it cannot overtake the server's last ones.
      if (this.requests.size > 0)
        this.#sendReply(this.outbox.id, { type: callTypes.goodbye, from });
      return;
    }
    // A later release may add types of messages.
    if (!Object.values(callTypes).includes(message.type)) return;
    const { requestId } = message.data;
    const reply =
      requestId === undefined
        ? null
        : (content: Reply): void =>
            this.#sendReply(from, { ...content, requestId, from: this.outbox.id });
    const receiver = this.#namespaces.get(namespace);
    try {
      if (receiver === undefined) reply?.(emptyResult);
      else receiver.receive(message, reply);
    } catch (error) {
      reply?.({ type: "failure", reason: errorMessage(error) });
      throw error;
    }
  };

  readonly #onReply = (published: Message): void => {
    const message = this.#decode<ReplyMessage>(published);
    if (message === null) return;
    if (message.type !== callTypes.goodbye)
      return this.requests.get(message.requestId)?.onReply(message.from, message);
    for (const request of this.requests.values()) request.onReply(message.from, emptyResult);
  };

  /** If the reply cannot be encoded or published, the requester gets the reason instead. */
  #sendReply(requester: string, message: ReplyMessage): void {
    const sent = this.outbox.reply(requester, message).catch(async (error: unknown) => {
      if (this.#state === "closed") return;
      this.#settings.onError(error);
      if (message.type === callTypes.goodbye || message.type === "failure") return;
      const { from, requestId } = message;
      this.#sendReply(requester, { type: "failure", reason: errorMessage(error), from, requestId });
    });
    this.#replies.add(sent);
    void sent.then(() => this.#replies.delete(sent));
  }

  /** Does not wait for `onMissed`, which can make requests of its own. */
  #reportMissed(namespaces: Iterable<string>): void {
    const { onMissed, onError } = this.#settings;
    for (const namespace of namespaces)
      if (this.#namespaces.has(namespace)) Promise.resolve(namespace).then(onMissed).catch(onError);
  }
}
