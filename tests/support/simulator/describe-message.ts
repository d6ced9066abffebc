/** Formats Raft messages as s-expressions for traces. Equal messages produce the same text. */
import { unreachable } from "../../../src/base/assert.ts";
import { type SexpList, symbol, tagged } from "../../../src/base/sexpr.ts";
import type { AppendAnswer, Message } from "../../../src/raft/message.ts";
import type { EntryId } from "../../../src/raft/types.ts";

const entryIdToSexp = (name: string, id: EntryId): SexpList => tagged(name, id.index, id.term);

/**
 * Converts a Raft message to an s-expression, for example:
 *
 * `(append-request (from 1) (to 2) (term 3) (previous 4 2) (entries 5 6) (commit 4))`
 */
export const describeMessage = (m: Message): SexpList =>
  tagged(
    m.kind,
    tagged("from", m.from),
    tagged("to", m.to),
    tagged("term", m.term),
    ...messageFields(m),
  );

function messageFields(m: Message): readonly SexpList[] {
  switch (m.kind) {
    case "pre-vote-request":
      return [entryIdToSexp("last", m.lastEntry)];
    case "vote-request":
      return [entryIdToSexp("last", m.lastEntry), tagged("reason", symbol(m.reason))];
    case "pre-vote-response":
    case "vote-response":
      return [tagged("answer", symbol(m.answer))];
    case "append-request":
      return [
        entryIdToSexp("previous", m.previous),
        tagged("entries", ...m.entries.map((entry) => entry.term)),
        tagged("commit", m.commitIndex),
      ];
    case "append-response":
      return [appendAnswerToSexp(m.answer)];
    case "heartbeat":
      return [
        tagged("commit", m.commitIndex),
        tagged("round", m.round),
        tagged("time", m.clusterTime),
      ];
    case "heartbeat-response":
      return [tagged("round", m.round), tagged("match", m.matchIndex)];
    case "snapshot-request":
      return [
        entryIdToSexp("snapshot", m.snapshot.last),
        tagged("bytes", m.snapshot.bytes),
        tagged("offset", m.offset),
        tagged("chunk", m.chunk.length),
      ];
    case "snapshot-response":
      return [entryIdToSexp("snapshot", m.snapshot.last), tagged("received", m.receivedBytes)];
    case "timeout-now":
      return [];
    case "read-index-request":
      return [tagged("id", m.id)];
    case "read-index-response":
      return [tagged("id", m.id), tagged("index", m.index)];
    default:
      return unreachable(m);
  }
}

const appendAnswerToSexp = (a: AppendAnswer): SexpList =>
  a.kind === "accepted"
    ? tagged("accepted", a.index)
    : tagged("rejected", tagged("previous", a.previous), entryIdToSexp("hint", a.hint));
