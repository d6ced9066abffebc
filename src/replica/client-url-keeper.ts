/**
 * Tells every member the client URLs of all members (machine/client-urls.ts). Each member announces its own to the others.
 * From feature level 2 on, the leader also writes them to the log, so a server that starts knows those of a stopped member.
 * In a cluster without such URLs, nothing is sent or written.
 */
import { addMs, distantPast, type Millis, type NodeId } from "../base/ids.ts";
import { list, type Sexp, tagged } from "../base/sexpr.ts";
import type { ClientUrls } from "../machine/client-urls.ts";
import { firstLevel } from "../machine/feature-level.ts";
import type { ClientUrlsMessage } from "../protocol/peer-messages.ts";
import { memberIds } from "../raft/membership.ts";
import type { RaftState } from "../raft/state.ts";
import type { Configuration } from "../raft/types.ts";
import type { Applier } from "./applier.ts";
import type { TimerProposer } from "./timer-proposer.ts";
import type { ReplicaTransport } from "./transport.ts";

/** No timer is set for them: a server has a turn with each heartbeat, and at least once a second. */
const timing = {
  announceMs: 900,
  /** After a start or a change of members, clients must soon get a complete list. So silent members are asked more often. */
  eagerAnnounceMs: 20,
  eagerForMs: 2000,
} as const;

type ClientUrlKeeperOptions = {
  readonly state: RaftState;
  readonly applier: Pick<Applier, "machine" | "level" | "isLoading">;
  readonly transport: Pick<ReplicaTransport, "sendLevelMessage">;
  readonly proposer: Pick<TimerProposer, "proposeIfReady">;
  /** Those of this server. */
  readonly urls: readonly string[];
};

export class ClientUrlKeeper {
  readonly #options: ClientUrlKeeperOptions;
  /** What this process has heard. It takes precedence over the log. */
  readonly #announced = new Map<NodeId, readonly string[]>();
  #announceAt: Millis = distantPast;
  #configuration: Configuration | null = null;
  #eagerUntil: Millis = distantPast;
  /** Whether the log is to be compared with the announcements, as soon as this server can propose. */
  #isCheckDue = false;

  constructor(options: ClientUrlKeeperOptions) {
    this.#options = options;
    this.#announced.set(options.state.settings.me, options.urls);
  }

  onMessage(from: NodeId, { urls, wantsAnswer }: ClientUrlsMessage): void {
    this.#announced.set(from, urls);
    this.#isCheckDue = true;
    if (wantsAnswer) this.#send(from);
  }

  /** Called once per turn. */
  advance(now: Millis): void {
    const { applier, proposer, state } = this.#options;
    if (state.membership.current !== this.#configuration) {
      this.#configuration = state.membership.current;
      this.#eagerUntil = addMs(now, timing.eagerForMs);
      this.#announceAt = now;
    }
    if (now >= this.#announceAt) this.#announce(now);
    if (!this.#isCheckDue || state.role.kind !== "leader" || applier.level === firstLevel) return;
    this.#isCheckDue = !proposer.proposeIfReady(now, () => this.#command());
  }

  #announce(now: Millis): void {
    const { membership, settings } = this.#options.state;
    const others = memberIds(membership.current).filter((id) => id !== settings.me);
    for (const id of this.#announced.keys())
      if (id !== settings.me && !others.includes(id)) this.#announced.delete(id);
    const isEager = now < this.#eagerUntil && others.some((id) => !this.#announced.has(id));
    this.#announceAt = addMs(now, isEager ? timing.eagerAnnounceMs : timing.announceMs);
    if (this.#known().length === 0 && this.#replicated().length === 0) return;
    this.#isCheckDue = true;
    for (const id of others) this.#send(id);
  }

  #send(to: NodeId): void {
    const { transport, urls } = this.#options;
    const wantsAnswer = !this.#announced.has(to);
    transport.sendLevelMessage(to, { kind: "client-urls", urls, wantsAnswer });
  }

  #replicated(): ClientUrls {
    const { machine, isLoading } = this.#options.applier;
    return isLoading ? [] : (machine.clientUrls?.current() ?? []);
  }

  #known(): ClientUrls {
    const replicated = this.#replicated();
    return memberIds(this.#options.state.membership.current)
      .toSorted((a, b) => a - b)
      .flatMap((id) => {
        const urls = this.#announced.get(id) ?? replicated.find((one) => one.id === id)?.urls ?? [];
        return urls.length === 0 ? [] : [{ id, urls }];
      });
  }

  /** Returns null if the log is up to date. */
  #command(): Uint8Array | null {
    const known = this.#known();
    if (format(known) === format(this.#replicated())) return null;
    return this.#options.applier.machine.clientUrls?.command(known) ?? null;
  }

  /** `(client-urls (1 "http://10.0.0.1:2379") …)` */
  describe(): readonly Sexp[] {
    const members = this.#known().map(({ id, urls }) => list(id, ...urls));
    return members.length === 0 ? [] : [tagged("client-urls", ...members)];
  }
}

const format = (members: ClientUrls): string =>
  members.map(({ id, urls }) => `${id}=${urls.join()}`).join(" ");
