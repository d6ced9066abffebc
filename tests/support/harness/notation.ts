/**
 * Formats servers and messages in the notation that scenarios use.
 *
 *     n1 * T4 [1 1|2 4]              n1 leads term 4. The brackets list the term of each entry.
 *                                    n1 knows that the entries before the bar are committed.
 *     n2   T4 [1|1] durable=1        Entry 2 is not on n2's disk yet.
 *     n2   T4 [..3 1|4]              Entries 1 to 3 have been compacted.
 *     n1 * T4 [1 4|4] {1 2 & 1 3} 4  The active configuration is joint (new & old voters), and
 *                                    n4 is a learner.
 *     n5->n3 vote? T3 last=1:1       A vote request. Its response is `vote!`. 1:1 is index:term.
 *
 * Roles are marked `*` for a leader, `?` for a candidate, `~` for a pre-candidate and `x` for a
 * crashed server. A follower has no mark.
 */
import { unreachable } from "../../../src/base/assert.ts";
import type { Message } from "../../../src/raft/message.ts";
import type { RaftState, Role } from "../../../src/raft/state.ts";
import type { Configuration, EntryId } from "../../../src/raft/types.ts";
import type { Server } from "./server.ts";

export function formatServer(server: Server): string {
  const { state, disk } = server;
  if (state !== null) {
    const terms: number[] = [];
    for (const entry of entriesOf(state)) terms.push(entry.term);
    const base = state.log.base.index;
    const log = formatBase(base) + formatLog(terms, state.commitIndex - base);
    const line = `n${server.id} ${roleSymbol(state.role)} T${state.term} [${log}]`;
    const disk = state.durableIndex < state.log.lastIndex ? ` durable=${state.durableIndex}` : "";
    return (
      line +
      disk +
      (state.membership.configurationIndex > 0 ? formatConfiguration(state.membership.current) : "")
    );
  }
  const terms = disk.entries.map((entry) => entry.term);
  const base = disk.snapshot?.last.index ?? 0;
  return `n${server.id} x T${disk.hardState.term} [${formatBase(base)}${terms.join(" ")}]`;
}

const formatBase = (base: number): string => (base === 0 ? "" : `..${base} `);

/**
 * Formats a configuration as ` {1 2 4}`, as ` {1 2 4 & 1 2 3}` if it is joint, or as ` {1 2 3} 4`
 * if it has a learner.
 */
function formatConfiguration({ voters, outgoing, learners }: Configuration): string {
  const both = outgoing.length === 0 ? "" : ` & ${outgoing.join(" ")}`;
  const last = learners.length === 0 ? "" : ` ${learners.join(" ")}`;
  return ` {${voters.join(" ")}${both}}${last}`;
}

const entriesOf = ({ log }: RaftState) =>
  log.lastIndex < log.firstIndex ? [] : log.entriesFrom(log.firstIndex, Number.POSITIVE_INFINITY);

function formatLog(terms: readonly number[], commit: number): string {
  return `${formatTerms(terms.slice(0, commit))}|${formatTerms(terms.slice(commit))}`;
}

/**
 * Formats a list of terms, such as `1 1 1 2`. A run of more than six equal terms is abbreviated, as
 * in `1x40`.
 */
export function formatTerms(terms: readonly number[]): string {
  const words: string[] = [];
  for (let at = 0; at < terms.length;) {
    let end = at;
    while (end < terms.length && terms[end] === terms[at]) end += 1;
    if (end - at > 6) words.push(`${terms[at]}x${end - at}`);
    else for (let i = at; i < end; i++) words.push(String(terms[i]));
    at = end;
  }
  return words.join(" ");
}

function roleSymbol(role: Role): string {
  switch (role.kind) {
    case "leader":
      return "*";
    case "candidate":
      return "?";
    case "pre-candidate":
      return "~";
    case "follower":
      return " ";
    default:
      return unreachable(role);
  }
}

const formatEntryId = (entry: EntryId): string => `${entry.index}:${entry.term}`;

/** Returns the short name that scenarios use for the message's kind. */
export function shortKind(m: Message): string {
  switch (m.kind) {
    case "pre-vote-request":
      return "prevote?";
    case "pre-vote-response":
      return "prevote!";
    case "vote-request":
      return "vote?";
    case "vote-response":
      return "vote!";
    case "append-request":
      return "append?";
    case "append-response":
      return "append!";
    case "heartbeat":
      return "beat?";
    case "heartbeat-response":
      return "beat!";
    case "snapshot-request":
      return "snapshot?";
    case "snapshot-response":
      return "snapshot!";
    case "timeout-now":
      return "now!";
    case "read-index-request":
      return "index?";
    case "read-index-response":
      return "index!";
    default:
      return unreachable(m);
  }
}

export const formatMessage = (m: Message): string =>
  `n${m.from}->n${m.to} ${shortKind(m)} T${m.term}${details(m)}`;

function details(m: Message): string {
  switch (m.kind) {
    case "pre-vote-request":
      return ` last=${formatEntryId(m.lastEntry)}`;
    case "vote-request":
      return ` last=${formatEntryId(m.lastEntry)}${m.reason === "transfer" ? " transfer" : ""}`;
    case "pre-vote-response":
    case "vote-response":
      return ` ${m.answer}`;
    case "append-request": {
      const terms = formatTerms(m.entries.map((entry) => entry.term));
      return ` prev=${formatEntryId(m.previous)} entries=[${terms}] commit=${m.commitIndex}`;
    }
    case "append-response":
      return m.answer.kind === "accepted"
        ? ` accepted=${m.answer.index}`
        : ` rejected prev=${m.answer.previous} hint=${formatEntryId(m.answer.hint)}`;
    case "heartbeat":
      return ` commit=${m.commitIndex} round=${m.round}`;
    case "heartbeat-response":
      return ` round=${m.round}`;
    case "snapshot-request":
    case "snapshot-response":
      return ` last=${formatEntryId(m.snapshot.last)}`;
    case "timeout-now":
      return "";
    case "read-index-request":
      return "";
    case "read-index-response":
      return ` index=${m.index}`;
    default:
      return unreachable(m);
  }
}
