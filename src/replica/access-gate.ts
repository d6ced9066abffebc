/**
 * Makes all authorization decisions for clients. Every client message passes through `admit`.
 * Permissions can be revoked or expire at any time, so the gate checks them again when a write is
 * proposed, a read is answered or a watch event is sent.
 *
 * The permissions of named keys are stored in the state machine, which may lag behind the log. The
 * lag has two consequences:
 *
 * - A key that seems unknown may have just been created. Before rejecting such a key, the server
 *   therefore applies everything that was committed before the key's first use on this connection.
 * - A server that has not heard from its leader for `staleMsMax` may have missed a revocation. That
 *   server therefore stops serving data to clients that use named keys.
 *
 * An operator can act on behalf of another identity. Names that begin with `/` are reserved for
 * etcd clients. While etcd authentication is disabled, any role key may act on behalf of an etcd
 * client, and such requests have the rights of the sender's role key. Once authentication is
 * enabled, only the `operator` key may do so.
 */
import type { Address } from "../base/address.ts";
import { unreachable } from "../base/assert.ts";
import { distantPast, type Millis } from "../base/ids.ts";
import { type AnyDenial, type Caller, isRestricted, type Verdict } from "../machine/access.ts";
import type { Proposal } from "../machine/state-machine.ts";
import type { NodeActivity } from "../protocol/activity.ts";
import type { Sender } from "../protocol/datagram.ts";
import { type RoleKeys, wellKnownKeys } from "../protocol/encryption.ts";
import { issueKey } from "../protocol/named-keys.ts";
import type { Applier } from "./applier.ts";
import type { Counters } from "./counters.ts";
import type { ClientMessage, ReplicaTransport } from "./transport.ts";

export const accessTiming = { staleMsMax: 5000 } as const;

export type AccessSettings = {
  /**
   * Returns the wall-clock time used to expire named keys. If omitted, every key that has an expiry
   * is treated as expired.
   */
  readonly unixMs?: () => number;
  /**
   * The cluster's role keys. Named keys are derived from the first peer key. Defaults to the
   * well-known keys of a cluster without a secret.
   */
  readonly keys?: RoleKeys;
};

type AccessGateOptions = {
  readonly settings: AccessSettings;
  readonly applier: Applier;
  readonly transport: Pick<ReplicaTransport, "respond" | "sendAdminResponse">;
  readonly counters: Counters;
  /**
   * Returns a time as of which the state machine is known to be up to date, or null if there is
   * none. Every entry committed before that time has been applied.
   */
  readonly upToDateAt: () => Millis | null;
  /** Requests a read index from the leader, which will advance `upToDateAt`. */
  readonly refresh: () => void;
};

const roleCallers = {
  operator: { role: "operator" },
  client: { role: "client" },
  reader: { role: "reader" },
} as const satisfies Record<string, Caller>;

type NamedCaller = Extract<Caller, { role: "named" }> & { readonly firstSeenAt: Millis };

export class AccessGate {
  readonly #options: AccessGateOptions;
  /**
   * The caller for each connection that uses a named key. The map is keyed by the connection's
   * `Sender` object, which stays the same for the life of the channel.
   */
  readonly #callers = new WeakMap<Sender, NamedCaller>();
  #now: Millis = distantPast;
  #unixMs = Number.POSITIVE_INFINITY;

  constructor(options: AccessGateOptions) {
    this.#options = options;
  }

  /**
   * Updates the monotonic and wall-clock times used for access checks. Called at the start of each
   * replica turn.
   */
  advanceTo(now: Millis): void {
    this.#now = now;
    this.#unixMs = this.#options.settings.unixMs?.() ?? Number.POSITIVE_INFINITY;
  }

  /** This server's wall-clock time, or Infinity if it has no wall clock. */
  get unixMs(): number {
    return this.#unixMs;
  }

  callerOf(sender: Exclude<Sender, { role: "peer" }>): Caller {
    if (sender.role !== "named") return roleCallers[sender.role];
    const { role, keyInfo } = sender;
    const caller = this.#callers.get(sender) ?? { role, keyInfo, firstSeenAt: this.#now };
    this.#callers.set(sender, caller);
    return caller;
  }

  /**
   * Authorizes a client message, which may contain several requests. Sends an error response for
   * each rejected request. Returns the part of the message that the replica may handle, or null if
   * nothing is left.
   */
  admit(from: Address, caller: Caller, message: ClientMessage): ClientMessage | null {
    const { transport } = this.#options;
    const notPermitted = { kind: "refused", reason: "not-permitted" } as const;
    switch (message.kind) {
      // Access to individual keys is checked later, in `admitWrite` and `query`.
      case "requests": {
        if (caller.role !== "reader") return message;
        const writes = message.requests.filter(({ body }) => body.kind === "write");
        for (const { id } of writes) transport.respond(from, { id, outcome: notPermitted });
        const requests = message.requests.filter(({ body }) => body.kind !== "write");
        return { ...message, requests };
      }
      // The state machine's service (for example, watches) does its own access check by calling
      // `checkReads` before it sends any data.
      case "service":
        return message;
      case "admin-request":
        if (caller.role === "operator") return message;
        transport.sendAdminResponse(from, { id: message.request.id, outcome: notPermitted });
        return null;
      case "backup-request": {
        if (caller.role !== "named") return message;
        const { name } = caller.keyInfo;
        const denial = { kind: "role", name, action: "make a backup", needs: "reader" } as const;
        return this.#unlessRefused(from, message.request.id, denial, message);
      }
      // Any valid access key may request the node's status. Clients need the status to discover the
      // members and to diagnose requests that get no response.
      case "status-request":
        return this.#unlessRefused(from, message.id, this.#check(caller), message);
      // Key names that the caller may not read are removed from the response later, in `redact`.
      case "activity-request":
        return this.#unlessRefused(from, message.request.id, this.#check(caller), message);
      default:
        return unreachable(message);
    }
  }

  /**
   * Returns `message` if the verdict is "permitted", and null otherwise. If the verdict is a
   * denial, also sends it to the client as an ordinary response. This works for every kind of
   * query, because clients always match responses to queries by attempt ID.
   */
  #unlessRefused(from: Address, id: number, verdict: Verdict, message: ClientMessage) {
    if (verdict === "permitted") return message;
    if (verdict !== "wait")
      this.#options.transport.respond(from, { id, outcome: { kind: "denied", denial: verdict } });
    return null;
  }

  /**
   * Authorizes a write on the leader. Returns the command to append to the log, a denial, or "wait"
   * if the decision cannot be made yet.
   */
  admitWrite(caller: Caller, command: Uint8Array, proposal: Proposal<unknown>) {
    const { access } = this.#options.applier.machine;
    const admitted =
      access?.admit(caller, this.#unixMs, command, proposal.decoded) ??
      denyNamedCaller(caller) ??
      command;
    return admitted instanceof Uint8Array || admitted === "wait"
      ? admitted
      : this.#confirm(caller, admitted);
  }

  /**
   * Returns true if a request made on behalf of `onBehalfOf` has the same permissions as the client
   * that sends it. For example, this is true for an etcd client's request while authentication is
   * disabled.
   */
  isAnyone(onBehalfOf: string): boolean {
    const { access } = this.#options.applier.machine;
    return access?.isUnrestricted({ role: "client", onBehalfOf }) === true;
  }

  /** Returns true if this caller's reads can be served without contacting the leader first. */
  mayReadLocally(caller: Caller): boolean {
    if (!isRestricted(caller)) return true;
    const { access } = this.#options.applier.machine;
    if (access?.isUnrestricted(caller) === true) return true;
    return this.#isCurrent() && access?.check(caller, this.#unixMs)?.kind !== "unknown";
  }

  /**
   * Runs a query with the caller's permissions and returns the reply, which may be a denial.
   * Returns "wait" if the permissions cannot be checked yet. Returns null for a restricted caller
   * if the state machine has no access control.
   */
  query(caller: Caller, query: unknown, leaderTime: Millis | null): unknown {
    const { machine } = this.#options.applier;
    if (machine.access === undefined)
      return isRestricted(caller) ? null : machine.query(query, leaderTime);
    const context = { leaderTime, unixMs: this.#unixMs, issueKey: this.#issueKey };
    return machine.access.query(caller, query, context);
  }

  readonly #issueKey = (seed: Uint8Array) =>
    issueKey((this.#options.settings.keys ?? wellKnownKeys).of("peer")[0]!, seed);

  /**
   * Decides whether data may be sent to a restricted caller right now. `check` receives the
   * wall-clock time and tests the caller's permissions for that data.
   */
  checkReads<Denial extends AnyDenial>(
    caller: Caller,
    check: (unixMs: number) => Denial | null,
  ): Verdict<Denial> {
    const denial = check(this.#unixMs);
    if (denial !== null) return this.#confirm(caller, denial);
    return this.#isCurrent() ? "permitted" : "wait";
  }

  /**
   * Redacts an activity report by removing the names of keys that the caller is not allowed to
   * read.
   */
  redact(caller: Caller, activity: NodeActivity): NodeActivity {
    if (!isRestricted(caller)) return activity;
    const { access } = this.#options.applier.machine;
    const isReadable = (key: string): boolean =>
      this.#isCurrent() && access?.mayShow(caller, this.#unixMs, key) === true;
    const entries = activity.entries.map((entry) =>
      entry.key === null || isReadable(entry.key) ? entry : { ...entry, key: null },
    );
    return { ...activity, entries };
  }

  #check(caller: Caller): Verdict {
    if (!isRestricted(caller)) return "permitted";
    const { access } = this.#options.applier.machine;
    const denial =
      access === undefined ? denyNamedCaller(caller) : access.check(caller, this.#unixMs);
    if (denial !== null) return this.#confirm(caller, denial);
    // We ignore the result of this call, and only want its side effect of refreshing the read index
    // early. The client's first watch or stale read then does not have to wait for a read index.
    this.#isCurrent();
    return "permitted";
  }

  #confirm<Denial extends AnyDenial>(caller: Caller, denial: Denial): "wait" | Denial {
    const { applier, upToDateAt, refresh, counters } = this.#options;
    const firstSeenAt = "firstSeenAt" in caller ? (caller as NamedCaller).firstSeenAt : null;
    const isBehind = firstSeenAt !== null && (upToDateAt() ?? distantPast) < firstSeenAt;
    if (denial.kind === "unknown" && (isBehind || applier.isLoading)) {
      refresh();
      return "wait";
    }
    if (denial.kind === "unknown" && applier.machine.access?.awaitsRestore === true) return "wait";
    counters.add("requests-denied");
    return denial;
  }

  #isCurrent(): boolean {
    const { upToDateAt, refresh } = this.#options;
    const ageMs = this.#now - (upToDateAt() ?? Number.NEGATIVE_INFINITY);
    if (ageMs > accessTiming.staleMsMax / 10) refresh();
    return ageMs <= accessTiming.staleMsMax;
  }
}

/**
 * The access check for a state machine without access control, which cannot recognize any caller by
 * name. Returns an "unknown" denial if the caller uses a named key or sets `onBehalfOf`. Otherwise
 * returns null.
 */
function denyNamedCaller(caller: Caller) {
  const name = caller.role === "named" ? caller.keyInfo.name : caller.onBehalfOf;
  return name === undefined ? null : { kind: "unknown", name };
}
