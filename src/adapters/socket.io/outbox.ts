/**
 * Publishes the messages of a server or an emitter. If a call cannot be published, the outbox tells
 * the servers about the loss once the cluster is reachable again.
 */

import { errorCode } from "../../base/error.ts";
import type { Boat } from "../../library/boat.ts";
import type { Listed } from "../../library/entry.ts";
import { type Host, sleep } from "../../library/host/host.ts";
import { Retries } from "../../library/host/retries.ts";
import type { TxnListStep, TxnStep } from "../../library/transaction.ts";
import { channelKeyOf } from "../../operations/channel-keys.ts";
import { type Call, callTypes, channelOf, type Notice, type ReplyMessage } from "./messages.ts";
import type { Settings } from "./options.ts";
import { split } from "./parts.ts";

/** @internal A message that is ready to be published. */
export type Encoded = {
  readonly namespace: string;
  readonly parts: readonly Uint8Array[];
  /** Whether the servers must be told if the message is lost. */
  readonly hasEffect: boolean;
};

const retryMsMax = 5000;

/** The errors after which a notice of the loss would fail in the same way. */
const lastingCodes: readonly unknown[] = [
  "closed",
  "invalid-argument",
  "key-too-long",
  "level-too-low",
  "not-permitted",
];

/** @internal */
export class Outbox {
  /** Identifies the sender. It has 12 hexadecimal digits, like the id of a lock's holder. */
  readonly id: string;
  readonly #boat: Boat;
  readonly #host: Host;
  readonly #settings: Settings;
  #messageCount = 0;
  /** The namespace or the requester that got the last message. */
  #lastName = "";
  /** The publications that wait for `holdUntil`, or null if they are sent at once. */
  #held: (() => void)[] | null = null;
  /** The namespaces whose servers have not been told about a loss yet. */
  readonly #losses = new Set<string>();

  constructor(boat: Boat, settings: Settings) {
    this.#boat = boat;
    this.#host = boat.host();
    this.#settings = settings;
    this.id = Array.from({ length: 12 }, () => this.#host.random.below(16).toString(16)).join("");
  }

  /** Throws if the parser cannot encode the message. */
  encode(namespace: string, message: Call | Notice): Encoded {
    const parts = this.#partsOf({ ...message, from: this.id });
    return { namespace, parts, hasEffect: message.type !== callTypes.fetch };
  }

  /** Publishes a call. Errors go to `onError`. */
  send(message: Encoded): void {
    this.#publish(message, (part) => this.#publishPart(message.namespace, part)).catch(
      () => undefined,
    );
  }

  /** Publishes a message in one transaction with `step`, and returns what the step lists. */
  sendWith(message: Encoded, step: TxnStep | TxnListStep): Promise<Listed | null> {
    const { root, prefix } = this.#boat.scope();
    const key = channelKeyOf(prefix + channelOf(this.#settings, message.namespace));
    return this.#publish(message, async (value) => {
      const steps = [step, { put: key, value }, { delete: key }];
      const [listed] = (await root.txn({ do: steps })).results;
      return Array.isArray(listed) ? listed : null;
    });
  }

  /** Keeps the later messages, in their order, until the promise has resolved or `dispose` begins. */
  holdUntil(ready: Promise<void>): void {
    if (this.#held !== null) return;
    const held: (() => void)[] = [];
    this.#held = held;
    const { running } = this.#host.workers;
    // `dispose` stops the workers first, and then waits for the writes that the client knows of.
    const release = {
      stopWithin: async (): Promise<never[]> => {
        if (!running.delete(release)) return [];
        this.#held = null;
        for (const start of held) start();
        return [];
      },
    };
    running.add(release);
    void ready.then(release.stopWithin);
  }

  /** Sends one part at a time, so that a large reply does not delay this client's other writes. */
  async reply(requester: string, message: ReplyMessage): Promise<void> {
    for (const part of this.#partsOf(message)) await this.#publishPart(requester, part);
  }

  #partsOf(message: object): Uint8Array[] {
    const encoded = this.#settings.parser.encode(message);
    const bytes = typeof encoded === "string" ? Buffer.from(encoded) : encoded;
    return split(bytes, { sender: this.id, number: this.#messageCount++ });
  }

  #publishPart(name: string, part: Uint8Array): Promise<void> {
    // Flush when the namespace changes, so that batching does not reorder events across namespaces.
    // Otherwise, `disconnectSockets` could close a shared connection before an earlier event arrives.
    if (name !== this.#lastName) this.#host.window.flushHeldCalls();
    this.#lastName = name;
    return this.#boat.publish(channelOf(this.#settings, name), part);
  }

  /** Submits all parts at once, so that no later message can overtake them. */
  async #publish<T>(message: Encoded, publishFirst: (part: Uint8Array) => Promise<T>): Promise<T> {
    const { namespace, parts } = message;
    const [first = new Uint8Array(), ...rest] = parts;
    const start = (): Promise<[T, ...unknown[]]> =>
      Promise.all([publishFirst(first), ...rest.map((part) => this.#publishPart(namespace, part))]);
    const held = this.#held;
    try {
      const [result] = await (held === null
        ? start()
        : new Promise<[T, ...unknown[]]>((resolve) => held.push(() => resolve(start()))));
      return result;
    } catch (error) {
      if (message.hasEffect) this.#onLost(namespace, error);
      throw error;
    }
  }

  #onLost(namespace: string, error: unknown): void {
    this.#settings.onError(error);
    if (lastingCodes.includes(errorCode(error))) return;
    const isReporting = this.#losses.size > 0;
    this.#losses.add(namespace);
    if (!isReporting) void this.#reportLosses();
  }

  async #reportLosses(): Promise<void> {
    const host = this.#host;
    const retries = new Retries(host.clock, retryMsMax);
    // The loop also visits the namespaces that are added while it runs.
    for (const namespace of this.#losses) {
      for (;;) {
        try {
          const { parts } = this.encode(namespace, { type: callTypes.loss });
          for (const part of parts) await this.#publishPart(namespace, part);
          break;
        } catch (error) {
          if (lastingCodes.includes(errorCode(error))) break;
          const delayMs = retries.onFailure();
          await sleep(host, delayMs, { until: host.whenReconnected(error, delayMs) });
        }
      }
      this.#losses.delete(namespace);
    }
  }
}
