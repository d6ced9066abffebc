/**
 * Finds out whether this server was removed from its cluster. The leader sends a server nothing
 * after the entry that removes it, so the log of that server usually lacks the entry. But the
 * server goes on probing the members (link-monitor.ts), and they answer with a notice.
 */
import type { LogIndex, NodeId } from "../../base/ids.ts";
import { memberIds } from "../../raft/membership.ts";
import { type RaftState, reportEvent } from "../../raft/state.ts";
import type { ReplicaTransport } from "../transport.ts";

type RemovalMonitorOptions = {
  readonly state: RaftState;
  readonly transport: Pick<ReplicaTransport, "sendLevelMessage">;
  readonly onRemoved: () => void;
};

export class RemovalMonitor {
  readonly #options: RemovalMonitorOptions;
  /** The latest committed index at which this server is no member, and the member that said so. */
  #notice: { readonly index: LogIndex; readonly from: NodeId } | null = null;
  #isRemoved = false;

  constructor(options: RemovalMonitorOptions) {
    this.#options = options;
  }

  get isRemoved(): boolean {
    return this.#isRemoved;
  }

  /** A member to which clients can turn; null if no member has sent a notice. */
  get informant(): NodeId | null {
    return this.#notice?.from ?? null;
  }

  /** Sends a notice if `peer` is no member of the committed configuration. */
  onProbe(peer: NodeId): void {
    const { state, transport } = this.#options;
    const { membership, commitIndex } = state;
    if (membership.configurationIndex > commitIndex) return;
    if (!memberIds(membership.current).includes(peer))
      transport.sendLevelMessage(peer, { kind: "not-a-member", index: commitIndex });
  }

  onNotice(from: NodeId, index: LogIndex): void {
    if (index >= (this.#notice?.index ?? 0)) this.#notice = { index, from };
  }

  /** Called once per turn. A later configuration can add the server again. */
  advance(): void {
    const { state, onRemoved } = this.#options;
    const wasRemoved = this.#isRemoved;
    this.#isRemoved = this.#findRemoval();
    if (wasRemoved || !this.#isRemoved) return;
    const text = `n${state.settings.me} was removed from the cluster. It refuses reads and watches, because its data is no longer updated; stop it`;
    reportEvent(state, "node-removed", text);
    onRemoved();
  }

  #findRemoval(): boolean {
    const { membership, commitIndex, settings } = this.#options.state;
    const { current, configurationIndex } = membership;
    const { me } = settings;
    // The notice of a member that lags can be older than the entry that has added this server.
    const hasNotice = this.#notice !== null && this.#notice.index >= configurationIndex;
    const { voters, outgoing, learners, memberInfo } = current;
    if (voters.includes(me) || outgoing.includes(me) || learners.includes(me)) return hasNotice;
    // A configuration describes its former members, but not a server that has yet to join.
    const isFormer = memberInfo?.some(({ id }) => id === me) === true;
    return isFormer && (hasNotice || configurationIndex <= commitIndex);
  }
}
