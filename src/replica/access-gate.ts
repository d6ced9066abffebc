/**
 * The one place that decides what a client may do. Every message of a client passes `admit`. Writes, reads and the events of
 * watches are checked again when they are proposed, answered and sent, because rights can end in between.
 *
 * The rights of named keys are in the state machine, which can be behind. So a key is called unknown only when the machine has
 * everything that was committed before the key was first seen here. And a server that has not heard of its leader for
 * `staleMsMax` could have missed a revocation: it shows no data to named keys.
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
  /** The time of day, by which named keys expire. Default: every key with an expiry has expired. */
  readonly unixMs?: () => number;
  /** Named keys are derived from the first key of the peers. Default: that of a cluster without a secret. */
  readonly keys?: RoleKeys;
};

type AccessGateOptions = {
  readonly settings: AccessSettings;
  readonly applier: Applier;
  readonly transport: Pick<ReplicaTransport, "respond" | "sendAdminResponse">;
  readonly counters: Counters;
  /** The machine has everything that was committed before this time; null: unknown. */
  readonly upToDateAt: () => Millis | null;
  /** Asks the leader for a read index, which advances `upToDateAt`. */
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
  /** A channel has one `Sender`. */
  readonly #callers = new WeakMap<Sender, NamedCaller>();
  #now: Millis = distantPast;
  #unixMs = Number.POSITIVE_INFINITY;

  constructor(options: AccessGateOptions) {
    this.#options = options;
  }

  /** Called at the start of each turn. */
  advanceTo(now: Millis): void {
    this.#now = now;
    this.#unixMs = this.#options.settings.unixMs?.() ?? Number.POSITIVE_INFINITY;
  }

  /** This machine's time of day; Infinity if it has none. */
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

  /** Returns what the replica may handle of the message, and refuses the rest. */
  admit(from: Address, caller: Caller, message: ClientMessage): ClientMessage | null {
    const { transport } = this.#options;
    const notPermitted = { kind: "refused", reason: "not-permitted" } as const;
    switch (message.kind) {
      // See `admitWrite` and `query`.
      case "requests": {
        if (caller.role !== "reader") return message;
        const writes = message.requests.filter(({ body }) => body.kind === "write");
        for (const { id } of writes) transport.respond(from, { id, outcome: notPermitted });
        const requests = message.requests.filter(({ body }) => body.kind !== "write");
        return { ...message, requests };
      }
      // See `checkReads`.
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
      // A client needs the status to find the members, and to report why it gets no response.
      case "status-request":
        return this.#unlessRefused(from, message.id, this.#check(caller), message);
      // See `redact`.
      case "activity-request":
        return this.#unlessRefused(from, message.request.id, this.#check(caller), message);
      default:
        return unreachable(message);
    }
  }

  /** The ids of all queries of a client are those of its attempts, so a response can refuse any of them. */
  #unlessRefused(from: Address, id: number, verdict: Verdict, message: ClientMessage) {
    if (verdict === "permitted") return message;
    if (verdict !== "wait")
      this.#options.transport.respond(from, { id, outcome: { kind: "denied", denial: verdict } });
    return null;
  }

  /** On the leader. Returns the command for the log. */
  admitWrite(caller: Caller, command: Uint8Array, proposal: Proposal<unknown>) {
    const { access } = this.#options.applier.machine;
    const admitted =
      access?.admit(caller, this.#unixMs, command, proposal.decoded) ??
      unknownHere(caller) ??
      command;
    return admitted instanceof Uint8Array || admitted === "wait"
      ? admitted
      : this.#confirm(caller, admitted);
  }

  /** Whether a request on behalf of this name has the rights of its sender. */
  isAnyone(onBehalfOf: string): boolean {
    const { access } = this.#options.applier.machine;
    return access?.isUnrestricted({ role: "client", onBehalfOf }) === true;
  }

  /** Whether a read of this caller may be answered without asking the leader first. */
  mayReadLocally(caller: Caller): boolean {
    if (!isRestricted(caller)) return true;
    const { access } = this.#options.applier.machine;
    if (access?.isUnrestricted(caller) === true) return true;
    return this.#isCurrent() && access?.check(caller, this.#unixMs)?.kind !== "unknown";
  }

  /** Returns the reply, which can be a denial; "wait"; or null if the machine has no such callers. */
  query(caller: Caller, query: unknown, leaderTime: Millis | null): unknown {
    const { machine } = this.#options.applier;
    if (machine.access === undefined)
      return isRestricted(caller) ? null : machine.query(query, leaderTime);
    const context = { leaderTime, unixMs: this.#unixMs, issueKey: this.#issueKey };
    return machine.access.query(caller, query, context);
  }

  readonly #issueKey = (seed: Uint8Array) =>
    issueKey((this.#options.settings.keys ?? wellKnownKeys).of("peer")[0]!, seed);

  /** Whether a restricted caller may be sent data now. `check` gets the time of day, and tests the rights to that data. */
  checkReads<Denial extends AnyDenial>(
    caller: Caller,
    check: (unixMs: number) => Denial | null,
  ): Verdict<Denial> {
    const denial = check(this.#unixMs);
    if (denial !== null) return this.#confirm(caller, denial);
    return this.#isCurrent() ? "permitted" : "wait";
  }

  /** Removes the keys that the caller may not read. */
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
    const denial = access === undefined ? unknownHere(caller) : access.check(caller, this.#unixMs);
    if (denial !== null) return this.#confirm(caller, denial);
    // Early, so that the first watch or stale read of a client does not have to wait.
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

/** For a machine without principals. */
function unknownHere(caller: Caller) {
  const name = caller.role === "named" ? caller.keyInfo.name : caller.onBehalfOf;
  return name === undefined ? null : { kind: "unknown", name };
}
