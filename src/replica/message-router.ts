/**
 * Passes each message from a peer or client to the component that handles it, or drops the message
 * if the replica must not act on it.
 */
import type { Address } from "../base/address.ts";
import { unreachable } from "../base/assert.ts";
import type { NodeId } from "../base/ids.ts";
import { type Caller, isRestricted } from "../machine/access.ts";
import type { StateMachine } from "../machine/state-machine.ts";
import { isChangesQuery } from "../protocol/backup-messages.ts";
import type { EncodedMessage, ReceivedDatagram } from "../protocol/datagram.ts";
import type {
  IdentityMessage,
  LevelMessage,
  LinkProbe,
  RepairRequest,
} from "../protocol/peer-messages.ts";
import { membersRequestId } from "../protocol/status-messages.ts";
import type { Message } from "../raft/message.ts";
import type { ReplicaComponents } from "./components.ts";
import { hasHadData } from "./first-catch-up.ts";
import type { StatusReporter } from "./status-reporter.ts";
import type { ClientMessage, IncomingMessage, PeerMessage } from "./transport.ts";

/**
 * Returns true if handling the message requires a fully loaded state machine. While the state
 * machine is loading, or has not yet had the data, the replica can safely drop such a message. The
 * sender will retry or ask another server.
 */
const needsMachine = (message: IncomingMessage): boolean =>
  message.kind === "service" ||
  message.kind === "store-hash" ||
  (message.kind === "backup-request" && isChangesQuery(message.request.query));

const asksForData = ({ kind }: ClientMessage): boolean =>
  kind === "requests" || kind === "service" || kind === "backup-request";

export class MessageRouter<Machine extends StateMachine> {
  readonly #components: ReplicaComponents<Machine>;
  readonly #status: StatusReporter<Machine>;

  constructor(components: ReplicaComponents<Machine>, status: StatusReporter<Machine>) {
    this.#components = components;
    this.#status = status;
  }

  onDatagram(datagram: ReceivedDatagram): void {
    const { now, transport, rejection, strangers, counters, gate, plannedStop } = this.#components;
    const { from, sender } = datagram;
    if (sender.role === "peer") {
      for (const message of transport.receiveFromPeer(now, datagram)) {
        if (message.kind === "message" && message.message.kind === "heartbeat")
          rejection.onHeartbeat(now, message.message.from);
        if (!strangers.admits(sender, message)) counters.add("dropped-from-stranger");
        else if (this.#canHandle(message)) this.#onPeerMessage(message);
      }
      return;
    }
    const caller = gate.callerOf(sender);
    for (const message of transport.receiveFromClient(now, datagram)) {
      const admitted = gate.admit(from, caller, message);
      if (admitted === null) continue;
      plannedStop.onClient(from);
      if (this.#canHandle(admitted)) this.#onClientMessage(from, caller, admitted);
    }
  }

  /** Handles the append requests that were held back until more entries had been applied. */
  releaseAppends(): void {
    const { heldAppends, lifeCycle } = this.#components;
    for (const message of heldAppends.release())
      if (lifeCycle.isRunning) this.#onRaftMessage({ kind: "message", message });
  }

  #canHandle(message: IncomingMessage): boolean {
    if (!needsMachine(message)) return true;
    const { state, applier, counters } = this.#components;
    if (applier.isSettled && hasHadData(state, applier.applied)) return true;
    counters.add("ignored-while-loading");
    return false;
  }

  #onClientMessage(from: Address, caller: Caller, message: ClientMessage): void {
    const { now, transport, removal, rejection, gate } = this.#components;
    const { clientService, adminHandler, backupServer } = this.#components;
    const isExcluded = removal.isRemoved || rejection.rejectedBy !== null;
    if (isExcluded && asksForData(message)) return this.#redirect(from, message);
    // Requests can be held. The senders of the other messages repeat them.
    const isHeld = this.#components.levels.holdsRequests && asksForData(message);
    if (isHeld && message.kind !== "requests") return;
    switch (message.kind) {
      case "requests":
        return clientService.receive(from, caller, message.requests);
      case "service":
        return this.#onServiceMessage(from, caller, message.message);
      case "status-request": {
        const text =
          message.id === membersRequestId
            ? this.#status.describeForClients()
            : this.#status.describe({ showsUsers: !isRestricted(caller) });
        return transport.sendStatus({ to: from, id: message.id, text });
      }
      case "activity-request": {
        const activity = gate.redact(
          caller,
          this.#status.activity(message.request, !isRestricted(caller)),
        );
        return transport.sendActivity(from, activity);
      }
      case "admin-request": {
        const { id, command } = message.request;
        const outcome = adminHandler.handle(now, command);
        return transport.sendAdminResponse(from, { id, outcome });
      }
      case "backup-request":
        return backupServer.onRequest(now, from, message.request);
      default:
        return unreachable(message);
    }
  }

  /**
   * Redirects a client that contacts this server after the cluster has removed or rejected the
   * server. The server sends a stop notice, which tells the client to avoid this server and switch
   * to the member named in the notice.
   */
  #redirect(from: Address, message: ClientMessage): void {
    const { rejection, removal, clientService, transport } = this.#components;
    const informant = rejection.rejectedBy ?? removal.informant;
    if (message.kind === "requests") clientService.redirect(from, message.requests, informant);
    transport.sendStopNotice(new Set([from]), informant);
  }

  #onPeerMessage(message: PeerMessage): void {
    const { now, lifeCycle, journal, applier } = this.#components;
    const { identityHandshake, rejection, divergenceCheck } = this.#components;
    switch (message.kind) {
      case "message":
        return this.#onRaftMessage(message);
      case "level-exchange":
        return this.#onLevelMessage(message.from, message.message);
      case "new-peer":
        journal.recordPeer(message.peer, message.incarnation);
        return identityHandshake.refresh(now);
      case "identity":
        return this.#onIdentityMessage(message.from, message.identity);
      case "wrong-incarnation":
        return rejection.onWrongIncarnation(now, message.from, message.incarnation);
      case "store-hash": {
        if (lifeCycle.has("ahead")) return;
        const { applied, machine } = applier;
        return divergenceCheck.onPeerHash(message.from, message.hash, {
          applied,
          ours: machine.hash,
        });
      }
      case "link-probe":
        return this.#onLinkProbe(message.from, message.probe);
      case "repair-request":
        return this.#onRepairRequest(message.from, message.request);
      case "repair-response":
        return;
      default:
        return unreachable(message);
    }
  }

  #onIdentityMessage(from: NodeId, message: IdentityMessage): void {
    const { now, rejection, identityHandshake } = this.#components;
    if (message.kind === "rejection") return rejection.onRejection(from, message.incarnation);
    // A `check` that arrives here has the expected incarnation, and needs no response.
    if (message.kind !== "check") identityHandshake.onIdentityMessage(now, from, message);
  }

  #onLevelMessage(from: NodeId, message: LevelMessage): void {
    const { now, levels, snapshots, removal, lostCommitCheck, facts } = this.#components;
    if (message.kind === "request" || message.kind === "response") {
      this.#components.oldReleases.onSupportedLevel(now, from, message.level);
      return levels.onMessage(from, message);
    }
    if (message.kind === "slow-writes") return snapshots.backlog.onRequest(from, message.step);
    if (message.kind === "not-a-member") return removal.onNotice(from, message.index);
    if (message.kind === "term-start") return lostCommitCheck.onTermStart(from, message);
    for (const fact of facts) fact.onMessage(now, from, message);
  }

  #onRaftMessage(input: { readonly kind: "message"; readonly message: Message }): void {
    const { now, state, lifeCycle, counters, identityHandshake } = this.#components;
    const { plausibilityCheck, lostCommitCheck, clientService, snapshots } = this.#components;
    const { heldAppends, step } = this.#components;
    const { message } = input;
    this.#components.oldReleases.onContact(now, message.from);
    if (lifeCycle.has("disk-full")) return counters.add("ignored-while-disk-full");
    if (!identityHandshake.mayReceive(message)) return counters.add("dropped-wrong-incarnation");
    // Drop the message before it reaches Raft if it has a term or index that no healthy server
    // could have sent.
    if (!plausibilityCheck.accepts(state, message)) return counters.add("dropped-implausible");
    if (!lostCommitCheck.accepts(message)) return;
    // With a read index, a follower would answer the reads that this leader holds. It asks again.
    if (message.kind === "read-index-request" && this.#components.levels.holdsRequests) return;
    if (message.kind === "heartbeat-response")
      clientService.admission.onHeartbeatResponse(message, now);
    // The server must not store or acknowledge entries that require an unsupported feature level.
    // Append requests from earlier terms need no level check, because Raft rejects those requests
    // anyway.
    const isAppend = message.kind === "append-request" && message.term >= state.term;
    if (isAppend && snapshots.backlog.refusesEntries && message.term === state.term)
      return counters.add("ignored-while-backlog-full");
    if (isAppend && message.term === state.term && heldAppends.hold(message)) return;
    if (!isAppend || this.#components.checkLevelsOf(message.entries)) step(state, now, input);
  }

  /**
   * Handles a repair request from a peer. If the requested entries exist only in the journal and
   * are no longer in memory, this server takes a new snapshot that covers them. The peer retries
   * until the snapshot is ready.
   */
  #onRepairRequest(from: NodeId, request: RepairRequest): void {
    const { state, lifeCycle, snapshots, repairServer } = this.#components;
    // Ignore the request if this server has entries that the rest of the cluster has lost. Those
    // entries must not spread to the peer.
    if (lifeCycle.has("ahead")) return;
    const { base } = state.log;
    const isDropped = request.kind === "entries" && request.previous.index < base.index;
    if (isDropped && !snapshots.isContinuedByLog) return snapshots.request(base.index);
    repairServer.onRequest(from, request);
  }

  #onServiceMessage(from: Address, caller: Caller, message: EncodedMessage): void {
    const { now, service, counters } = this.#components;
    const problem =
      service === null ? "not-for-servers" : service.onMessage(now, from, message, caller);
    if (problem !== null) counters.add(`dropped-${problem}`);
  }

  #onLinkProbe(from: NodeId, { kind, sequence }: LinkProbe): void {
    const { now, linkMonitor, removal, transport } = this.#components;
    if (kind === "request") {
      linkMonitor.onProbe(from, sequence);
      removal.onProbe(from);
      return transport.sendLinkProbe(from, { kind: "response", sequence });
    }
    linkMonitor.onAnswer(now, from, sequence);
  }
}
