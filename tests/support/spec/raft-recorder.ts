/**
 * Records every server's Raft steps as a trace for docs/spec/trace.tla. For each step, the trace
 * contains the corresponding action in the specification, the messages sent, and the resulting
 * state. Steps that change nothing and send nothing are omitted.
 *
 * One step in the code can map to several actions. For example, a leader sends heartbeats and
 * appends together at the end of a replica turn. An effect that does not belong to any action is
 * recorded as `NoAction`, which the specification rejects.
 */
import { type NodeId, noIndex } from "../../../src/base/ids.ts";
import { formatSexp } from "../../../src/base/sexpr.ts";
import { memberIds } from "../../../src/raft/membership.ts";
import type { AppendAnswer, Heartbeat, Message } from "../../../src/raft/message.ts";
import type { RaftInput } from "../../../src/raft/raft.ts";
import type { RaftEffects, RaftState, ReadRequest } from "../../../src/raft/state.ts";
import type { Configuration, EntryId, HardState } from "../../../src/raft/types.ts";
import type { SimServer } from "../../../src/simulator/server.ts";
import { describeMessage } from "../simulator/describe-message.ts";
import type { World } from "../simulator/world.ts";

/** The parts of a simulated server that the recorder uses. */
export type RecordedServer = Pick<SimServer, "id" | "runRaftStep" | "hooks" | "repairer"> & {
  readonly replica: { readonly state: RaftState } | null;
};

/** A view of the data that has been synced to a server's disk. */
type RecordedDisk = {
  refresh(): void;
  termAt(index: number): number | null | undefined;
  readonly lastIndex: number;
  readonly hardState: HardState;
};

/** The parts of the simulated world that the recorder uses. */
export type RecordedWorld = Pick<World, "steps" | "downReasons"> & {
  readonly plan: Pick<World["plan"], "servers" | "start" | "preVote" | "steps">;
  readonly servers: readonly RecordedServer[];
  readonly durableStates: ReadonlyMap<NodeId, RecordedDisk>;
  readonly safety: Pick<World["safety"], "exempt">;
};

/** One line of the trace. The arguments, messages, state and reads are TLA+ expressions. */
type RecordedLine = {
  readonly server: NodeId;
  readonly action: string;
  readonly arguments: string;
  readonly sent: readonly string[];
  /**
   * The server's state after this line, or `<<>>` if no state is checked here, for example because
   * more lines follow for the same step.
   */
  readonly after: string;
  /** The reads that completed, each with the log index at which it can be served. */
  readonly readsReady: string;
  /** The message that the server received in this step, or null if there was none. */
  readonly received: { readonly from: NodeId; readonly summary: string } | null;
  /** A human-readable description of the step. */
  readonly text: string;
};

export type RaftTrace = {
  /** The run's settings and the initial members' starting state, as fields of a TLA+ record. */
  readonly settings: string;
  readonly lines: readonly RecordedLine[];
};

/** The parts of a server's state that the recorder captures before each step. */
type Before = {
  readonly role: RaftState["role"]["kind"];
  readonly round: number;
  readonly pendingReads: number;
  /** The reads that are waiting for responses to a heartbeat round. */
  readonly confirmingReads: readonly ReadRequest[];
  readonly transfer: NodeId | null;
  readonly lastIndex: number;
  readonly baseIndex: number;
  readonly configurationIndex: number;
  readonly matchIndexes: ReadonlyMap<NodeId, number>;
  readonly requestId: number | null;
  readonly followerReadIds: readonly number[];
  readonly sentCount: number;
  readonly readyCount: number;
  readonly stateText: string;
};

type ReadyRead = RaftEffects["readsReady"][number];

/** The observed effects of one Raft step. */
type StepResult = {
  readonly before: Before;
  readonly sent: readonly Message[];
  readonly readsReady: readonly ReadyRead[];
  readonly hasChanged: boolean;
};

type Action = Pick<RecordedLine, "action" | "arguments"> & {
  readonly sent: readonly Message[];
  readonly readsReady?: readonly ReadyRead[];
  readonly received?: RecordedLine["received"];
};

const tuple = (...items: readonly (string | number)[]): string => `<<${items.join(", ")}>>`;
const set = (items: readonly (string | number)[]): string => `{${items.join(", ")}}`;
const record = (fields: Readonly<Record<string, string | number>>): string =>
  `[${Object.entries(fields)
    .map(([name, value]) => `${name} |-> ${value}`)
    .join(", ")}]`;
const text = (value: string): string => `"${value}"`;
const boolean = (value: boolean): string => (value ? "TRUE" : "FALSE");
const server = (id: NodeId | null): string => (id === null ? "None" : String(id));
const groups = ({ voters, outgoing, learners }: Configuration): string =>
  tuple(set(voters), set(outgoing), set(learners));
const answeredIndex = (answer: AppendAnswer): number =>
  answer.kind === "accepted" ? answer.index : answer.previous;

export class RaftRecorder {
  readonly #world: RecordedWorld;
  readonly #lines: RecordedLine[] = [];
  /** Maps read IDs to small numbers, because TLC supports only 32-bit integers. */
  readonly #readNumbers = new Map<string, number>();
  /**
   * The state that each server last wrote to its journal, and whether that write has been synced.
   */
  readonly #written = new Map<NodeId, { readonly state: string; isSynced: boolean }>();
  readonly #hasSent = new Set<NodeId>();
  /**
   * Each server's configuration at the start of its current replica turn. The replica uses this
   * configuration to check the incarnations of senders.
   */
  readonly #turnConfigurations = new Map<NodeId, Configuration>();

  /** Hooks into every server. The recorder must be created before the servers start. */
  constructor(world: RecordedWorld) {
    this.#world = world;
    for (const one of world.servers) {
      const step = one.runRaftStep;
      one.runRaftStep = (state, now, input) => {
        const before = this.#capture(state);
        step(state, now, input);
        if (this.#isRecorded(one)) this.#record(one, state, input, before);
      };
      one.hooks.push({
        afterStep: () => {
          if (this.#isRecorded(one)) this.#recordWrite(one);
        },
      });
    }
  }

  get trace(): RaftTrace {
    const { servers, start, preVote } = this.#world.plan;
    const voters = set(Array.from({ length: servers }, (_, at) => at + 1));
    const isNew = start.index === 0;
    const index = isNew ? 0 : 1;
    const configuration = record({ voters, outgoing: "{}", learners: "{}" });
    const disk = record({
      term: index,
      votedFor: "None",
      log: isNew ? "<<>>" : "<<[term |-> 1, configuration |-> None]>>",
      baseIndex: index,
      membership: tuple(record({ index, configuration })),
    });
    const settings = `voters |-> ${voters}, preVote |-> ${boolean(preVote)}, start |-> ${disk}`;
    return { settings, lines: this.#lines };
  }

  /**
   * Returns whether to record the server's steps. Recording stops after the planned number of
   * steps, or when the server is wiped, because it then no longer belongs to the cluster.
   */
  #isRecorded({ id }: RecordedServer): boolean {
    const { plan, steps, downReasons } = this.#world;
    return steps < plan.steps && downReasons.get(id) !== "wiped";
  }

  /**
   * Converts a log index to its value in the trace. Some runs start at a large index and term, so
   * the trace renumbers the last entry before the run as index 1 in term 1.
   */
  #index(index: number): number {
    const { start } = this.#world.plan;
    return start.index === 0 || index === 0 ? index : index - start.index + 1;
  }

  #term(term: number): number {
    const { start } = this.#world.plan;
    return start.index === 0 || term === 0 ? term : term - start.term + 1;
  }

  #entryId({ index, term }: EntryId): string {
    return record({ index: this.#index(index), term: this.#term(term) });
  }

  #readsText(me: NodeId, reads: readonly ReadyRead[]): string {
    return set(
      reads.map(({ readId, index }) =>
        tuple(this.#readNumber(me, "read", readId), this.#index(index)),
      ),
    );
  }

  #readNumber(id: NodeId, kind: "read" | "request", readId: number): number {
    const name = `${kind} ${id} ${readId}`;
    const known = this.#readNumbers.get(name) ?? this.#readNumbers.size + 1;
    this.#readNumbers.set(name, known);
    return known;
  }

  #capture(state: RaftState): Before {
    const { role, log, membership, followerReads, effects } = state;
    const isLeader = role.kind === "leader";
    return {
      role: role.kind,
      round: isLeader ? role.round : 0,
      pendingReads: isLeader ? role.reads.pending.length : 0,
      confirmingReads: isLeader ? (role.reads.confirming?.requests ?? []) : [],
      transfer: isLeader ? (role.transfer?.target ?? null) : null,
      lastIndex: log.lastIndex,
      baseIndex: log.base.index,
      configurationIndex: membership.configurationIndex,
      matchIndexes: new Map(
        isLeader ? [...role.followers].map(([id, { matchIndex }]) => [id, matchIndex]) : [],
      ),
      requestId: followerReads.inflight?.lastId ?? null,
      followerReadIds: [
        ...(followerReads.inflight?.reads.map(({ readId }) => readId) ?? []),
        ...followerReads.pending,
      ],
      sentCount: effects.messages.length,
      readyCount: effects.readsReady.length,
      stateText: this.#stateText(state),
    };
  }

  /** Formats the state fields that `HasRecordedState` in trace.tla compares. */
  #stateText(state: RaftState): string {
    const { role, log } = state;
    const followers = role.kind === "leader" ? [...role.followers] : [];
    return tuple(
      this.#term(state.term),
      server(state.votedFor),
      this.#roleText(role),
      tuple(this.#index(log.base.index), this.#index(log.lastIndex), this.#term(log.lastTerm)),
      this.#index(state.commitIndex),
      this.#index(state.confirmedIndex),
      this.#index(state.durableIndex),
      set(
        followers.map(([id, { matchIndex, acknowledgedRound }]) =>
          tuple(id, this.#index(matchIndex), acknowledgedRound),
        ),
      ),
      groups(state.membership.current),
    );
  }

  #roleText(role: RaftState["role"]): string {
    if (role.kind === "leader") return tuple(text(role.kind), role.round);
    if (role.kind === "follower") return tuple(text(role.kind), server(role.leader));
    return tuple(text(role.kind), [...role.votes.values()].filter(Boolean).length);
  }

  #record(one: RecordedServer, state: RaftState, input: RaftInput, before: Before): void {
    if (input.kind === "start") return this.#recordStart(one, state);
    if (input.kind === "durable") this.#recordSync(one);
    const sent = state.effects.messages.slice(before.sentCount);
    if (sent.length > 0) this.#hasSent.add(one.id);
    const after = this.#stateText(state);
    const result: StepResult = {
      before,
      sent,
      readsReady: state.effects.readsReady.slice(before.readyCount),
      hasChanged: after !== before.stateText,
    };
    const actions = withRemainingEffects(this.#actionsOf(state, input, result), result);
    for (const [
      at,
      { action, sent: messages, readsReady, received, ...rest },
    ] of actions.entries()) {
      this.#lines.push({
        server: one.id,
        action,
        arguments: rest.arguments,
        received: received ?? null,
        sent: messages.map((message) => this.#summary(message)),
        after: at === actions.length - 1 ? after : "<<>>",
        readsReady: this.#readsText(one.id, readsReady ?? []),
        text: describeInput(one.id, input),
      });
    }
  }

  #actionsOf(state: RaftState, input: RaftInput, result: StepResult): readonly Action[] {
    const { before, sent, readsReady, hasChanged } = result;
    const { me } = state.settings;
    const one = (action: string, argument: string | number = "{}"): readonly Action[] => [
      { action, arguments: String(argument), sent, readsReady },
    ];
    switch (input.kind) {
      case "message": {
        const received = this.#receive(state, input.message, result);
        const givesWay =
          input.message.kind === "pre-vote-request" && state.role.kind !== before.role;
        return givesWay
          ? [received, { action: "ForgetLeader", arguments: "{}", sent: [] }]
          : [received];
      }
      case "leader-port-closed":
      case "withdraw":
        return hasChanged ? one(before.role === "leader" ? "StepDown" : "ForgetLeader") : [];
      case "tick":
      case "disk-stalled":
      case "link-saturated":
        if (before.role === "leader") return hasChanged ? one("StepDown") : [];
        return hasChanged || sent.length > 0 ? one("ElectionTimeout") : [];
      case "propose":
      case "propose-level":
        return hasChanged ? one("Propose", state.log.lastIndex - before.lastIndex) : [];
      case "read":
        return before.role === "leader"
          ? one("RequestRead", this.#readNumber(me, "read", input.readId))
          : [];
      case "durable":
        return one("Durable", this.#entryId(input.last));
      case "transfer-leadership": {
        const target = state.role.kind === "leader" ? state.role.transfer?.target : undefined;
        return target === undefined || before.transfer !== null ? [] : one("StartTransfer", target);
      }
      case "change-membership":
        return hasChanged
          ? one("ChangeMembership", groups({ ...state.membership.current, outgoing: [] }))
          : [];
      case "install-snapshot": {
        const { last, configuration } = input.metadata;
        const parts = { index: this.#index(last.index), configuration: groups(configuration) };
        return one("Install", record(parts));
      }
      case "compact-log":
        return hasChanged ? one("Compact", this.#index(input.compactIndex)) : [];
      case "flush":
        return before.role === "leader"
          ? this.#leaderFlush(state, result)
          : this.#followerFlush(state, result);
      default:
        return [];
    }
  }

  #receive(state: RaftState, message: Message, { before, sent, readsReady }: StepResult): Action {
    const { from } = message;
    const matchIndex =
      state.role.kind === "leader" ? state.role.followers.get(from)?.matchIndex : undefined;
    const summary = this.#summary(message);
    const fromWiped = this.#messageOfWiped(message);
    return {
      action: "ReceiveMessage",
      arguments: record({
        from,
        message: summary,
        hasRecentLeader: boolean(
          before.role === "leader" ||
            sent.some((m) => "answer" in m && m.answer === "leader-alive"),
        ),
        resetsProgress: boolean(matchIndex === noIndex && (before.matchIndexes.get(from) ?? 0) > 0),
        ...(fromWiped === null ? {} : { fromWiped }),
      }),
      sent,
      readsReady,
      received: { from, summary },
    };
  }

  /**
   * Formats a message as a TLA+ record if it comes from a wiped server that is not a member.
   * Returns null for any other message.
   *
   * Such messages can reach Raft because a server accepts messages from non-members without knowing
   * their incarnation (replica/peers.ts). A wiped server is never a leader, so messages that only
   * leaders send are not handled.
   */
  #messageOfWiped(m: Message): string | null {
    if (this.#world.downReasons.get(m.from) !== "wiped") return null;
    const configuration = this.#turnConfigurations.get(m.to);
    if (configuration === undefined || memberIds(configuration).includes(m.from)) return null;
    const envelope = { kind: text(m.kind), from: m.from, to: m.to, term: this.#term(m.term) };
    switch (m.kind) {
      case "pre-vote-request":
        return record({ ...envelope, lastEntry: this.#entryId(m.lastEntry) });
      case "vote-request":
        return record({
          ...envelope,
          lastEntry: this.#entryId(m.lastEntry),
          reason: text(m.reason),
        });
      case "pre-vote-response":
      case "vote-response":
        return record({ ...envelope, answer: text(m.answer) });
      case "append-response": {
        const index = this.#index(answeredIndex(m.answer));
        return record({ ...envelope, answer: text(m.answer.kind), index });
      }
      case "heartbeat-response":
        return record({ ...envelope, round: m.round, matchIndex: this.#index(m.matchIndex) });
      case "read-index-request":
        return record({ ...envelope, id: this.#readNumber(m.from, "request", m.id) });
      default:
        return null;
    }
  }

  #followerFlush(state: RaftState, { before, sent }: StepResult): readonly Action[] {
    const { inflight } = state.followerReads;
    const none = { arguments: "{}", sent };
    if (inflight !== null && inflight.lastId !== before.requestId) {
      const { me } = state.settings;
      const id = this.#readNumber(me, "request", inflight.lastId);
      const covered = inflight.reads.filter(({ requestId }) => requestId === inflight.lastId);
      const reads = set(covered.map(({ readId }) => this.#readNumber(me, "read", readId)));
      return [{ ...none, action: "RequestReadIndex", arguments: tuple(id, reads) }];
    }
    return inflight === null && before.requestId !== null ? [{ ...none, action: "FailReads" }] : [];
  }

  #leaderFlush(state: RaftState, { before, sent, readsReady }: StepResult): readonly Action[] {
    const { role, membership, settings } = state;
    const actions: Action[] = [];
    const add = (
      action: string,
      argument: string | number = "{}",
      messages: readonly Message[] = [],
      reads: readonly ReadyRead[] = [],
    ) => actions.push({ action, arguments: String(argument), sent: messages, readsReady: reads });
    if (before.requestId !== null) add("FailReads");
    for (const id of before.followerReadIds)
      add("RequestRead", this.#readNumber(settings.me, "read", id));
    const timeoutNow = sent.filter(({ kind }) => kind === "timeout-now");
    if (role.kind !== "leader") {
      add("ContinueChange", server(timeoutNow[0]?.to ?? null), timeoutNow);
      return actions;
    }
    // Reads can complete at two points during a flush. First, reads that were waiting for a
    // heartbeat round complete if a membership change removes the voters that had not responded.
    // Then, the reads of a new round complete if the leader is the only voter. A retried request
    // can be in both groups, so the groups are split by count.
    const responses = sent.filter(({ kind }) => kind === "read-index-response");
    const reads = [...readsReady];
    if (membership.configurationIndex !== before.configurationIndex) {
      const localCount = before.confirmingReads.filter(({ kind }) => kind === "local").length;
      const followerCount = before.confirmingReads.length - localCount;
      add(
        "ContinueChange",
        "None",
        responses.splice(0, followerCount),
        reads.splice(0, localCount),
      );
    }
    const attaches =
      before.pendingReads + before.followerReadIds.length > 0 && role.reads.pending.length === 0;
    for (let round = before.round + 1; round <= role.round; round++) {
      const isOfRound = (m: Message): m is Heartbeat => m.kind === "heartbeat" && m.round === round;
      const isAttached = attaches && round === role.round;
      const heartbeats = sent.filter(isOfRound);
      if (isAttached) add("SendHeartbeats", "TRUE", [...heartbeats, ...responses], reads);
      else add("SendHeartbeats", "FALSE", heartbeats);
    }
    const appends = sent.filter((m) => m.kind === "append-request");
    const ranges = appends.map(({ to, previous, entries }) => {
      const index = this.#index(previous.index);
      return tuple(to, index + 1, index + entries.length);
    });
    if (appends.length > 0) add("SendAppends", set(ranges), appends);
    if (timeoutNow.length > 0) add("SendTimeoutNow", "{}", timeoutNow);
    if (before.transfer !== null && role.transfer === null) add("CancelTransfer");
    return actions;
  }

  /** Formats the message fields that `Summary` in trace.tla compares. */
  #summary(m: Message): string {
    const begin = [text(m.kind), m.to, this.#term(m.term)] as const;
    const index = (value: number): number => this.#index(value);
    switch (m.kind) {
      case "pre-vote-request":
      case "vote-request":
        return tuple(...begin, index(m.lastEntry.index), this.#term(m.lastEntry.term));
      case "pre-vote-response":
      case "vote-response":
        return tuple(...begin, text(m.answer));
      case "append-request": {
        const { previous, entries } = m;
        return tuple(
          ...[...begin, index(previous.index), this.#term(previous.term)],
          ...[entries.length, index(m.commitIndex)],
        );
      }
      case "append-response":
        return tuple(...begin, text(m.answer.kind), index(answeredIndex(m.answer)));
      case "heartbeat":
        return tuple(...begin, m.round, index(m.commitIndex));
      case "heartbeat-response":
        return tuple(...begin, m.round, index(m.matchIndex));
      case "snapshot-request":
        return tuple(...begin, index(m.snapshot.last.index));
      case "read-index-request":
        return tuple(...begin, this.#readNumber(m.from, "request", m.id));
      case "read-index-response":
        return tuple(...begin, this.#readNumber(m.to, "request", m.id), index(m.index));
      default:
        return tuple(...begin);
    }
  }

  /** Adds a trace line for a disk event, which is not a Raft step. */
  #recordDisk(
    one: RecordedServer,
    line: Pick<RecordedLine, "action" | "arguments" | "text">,
  ): void {
    const nothing = { sent: [], after: "<<>>", readsReady: "{}", received: null };
    this.#lines.push({ server: one.id, ...line, ...nothing });
  }

  #persistentText({
    term,
    votedFor,
    last,
  }: {
    term: number;
    votedFor: NodeId | null;
    last: EntryId;
  }): string {
    return record({
      term: this.#term(term),
      votedFor: server(votedFor),
      last: this.#entryId(last),
    });
  }

  /** Records the journal write in which the replica saves its changes at the end of a turn. */
  #recordWrite(one: RecordedServer): void {
    const { replica, id } = one;
    if (replica === null) return;
    const { state } = replica;
    this.#turnConfigurations.set(id, state.membership.current);
    const written = this.#written.get(id);
    const current = `${this.#persistentText({ ...state, last: state.log.last })} ${state.log.truncationCount}`;
    const hasSent = this.#hasSent.delete(id);
    if (written?.state === current && (written.isSynced || !hasSent)) return;
    this.#written.set(id, { state: current, isSynced: false });
    this.#recordDisk(one, {
      action: "Write",
      arguments: "{}",
      text: `n${id} writes to its journal`,
    });
  }

  /**
   * Records a completed sync. The state is read from the disk itself, so the trace does not rely on
   * what the replica believes is durable.
   */
  #recordSync(one: RecordedServer): void {
    const { id } = one;
    const durable = this.#world.durableStates.get(id);
    const written = this.#written.get(id);
    if (durable === undefined || written === undefined || written.isSynced) return;
    durable.refresh();
    const { lastIndex, hardState } = durable;
    const last = { index: lastIndex, term: durable.termAt(lastIndex) ?? 0 } as EntryId;
    const state = this.#persistentText({ ...hardState, last });
    written.isSynced = written.state.startsWith(state);
    this.#recordDisk(one, {
      action: "Synced",
      arguments: state,
      text: `the disk of n${id} has synced`,
    });
  }

  #recordStart(one: RecordedServer, state: RaftState): void {
    const { id } = one;
    this.#turnConfigurations.set(id, state.membership.current);
    this.#written.delete(id);
    this.#hasSent.delete(id);
    const { term, votedFor, log, commitIndex } = state;
    const isReplaced = one.repairer !== null || this.#world.safety.exempt.has(id);
    const base = log.base.index;
    const common = { baseIndex: this.#index(base), commitIndex: this.#index(commitIndex) };
    if (!isReplaced) {
      const persistent = this.#persistentText({ term, votedFor, last: log.last }).slice(1, -1);
      const argument = `[${persistent}, ${record(common).slice(1)}`;
      return this.#recordDisk(one, {
        action: "Restart",
        arguments: argument,
        text: `n${id} starts`,
      });
    }
    const entries =
      log.lastIndex === base ? [] : log.entriesFrom(log.firstIndex, Number.POSITIVE_INFINITY);
    const argument = record({
      ...common,
      term: this.#term(term),
      votedFor: server(votedFor),
      configuration: groups(state.membership.configurationAt(log.base.index)),
      entries: tuple(
        ...entries.map(({ term: entryTerm, kind, body }) =>
          tuple(this.#term(entryTerm), kind === "configuration" ? groups(body) : "<<>>"),
        ),
      ),
    });
    const description = `n${id} starts with a repaired disk, or one that has lost synced data`;
    this.#recordDisk(one, { action: "Replace", arguments: argument, text: description });
  }
}

/**
 * Appends a `NoAction` line for any of the step's effects that `actions` does not account for, so
 * that no message, read or state change escapes the check.
 */
function withRemainingEffects(actions: readonly Action[], result: StepResult): readonly Action[] {
  const sent = result.sent.filter((m) => !actions.some((one) => one.sent.includes(m)));
  const readsReady = result.readsReady.filter(
    (read) => !actions.some((one) => one.readsReady?.includes(read)),
  );
  const hidesChange = result.hasChanged && actions.length === 0;
  if (sent.length === 0 && readsReady.length === 0 && !hidesChange) return actions;
  return [...actions, { action: "NoAction", arguments: "{}", sent, readsReady }];
}

const describeInput = (id: NodeId, input: RaftInput): string =>
  input.kind === "message"
    ? `n${id} receives ${formatSexp(describeMessage(input.message))}`
    : `n${id}: ${input.kind}`;

/**
 * Formats the trace as a TLA+ record. Each sent message is flagged with whether a server receives
 * it later in the trace.
 */
export function formatTrace({ settings, lines }: RaftTrace): string {
  const receivedLater = new Set<string>();
  const texts: string[] = [];
  for (const line of [...lines].reverse()) {
    const { received } = line;
    const sent = line.sent.map((summary) =>
      tuple(summary, boolean(receivedLater.has(`${line.server} ${summary}`))),
    );
    let argument = line.arguments;
    if (received !== null) {
      const name = `${received.from} ${received.summary}`;
      argument = `${argument.slice(0, -1)}, isLast |-> ${boolean(!receivedLater.has(name))}]`;
      receivedLater.add(name);
    }
    const parts = [
      line.server,
      text(line.action),
      argument,
      set(sent),
      line.after,
      line.readsReady,
    ];
    texts.push(tuple(...parts));
  }
  return `[${settings}, lines |-> <<\n${texts.reverse().join(",\n")}>>]`;
}
