/**
 * Parses recorded histories with one event per line. Two formats are supported:
 *
 *   INFO  jepsen.util - 3	:invoke	:cas	[1 2]                    one register, initially nil
 *   {:process 3, :type :ok, :f :get, :key "k", :value "v"}      string values by key, initially ""
 *
 * Events have the same meaning in both formats:
 *
 * - `:ok`: The operation took effect.
 * - `:fail`: The operation had no effect. This reveals something only for a compare-and-set.
 * - `:info`: The operation may take effect at any time after its call, or never. The same applies
 *   if the process makes another call or the file ends before the operation returns.
 */
import type { HistoryOperation, RegisterAction, RegisterValue } from "./model.ts";

/** The format of a history file, which also determines the initial value of its registers. */
export type HistoryKind = "register" | "kv";
export const initialValues: Readonly<Record<HistoryKind, RegisterValue>> = {
  register: null,
  kv: "",
};

export type RecordedHistory = {
  readonly kind: HistoryKind;
  readonly records: readonly HistoryOperation[];
};

export type ParsedHistory =
  | { readonly kind: "history"; readonly history: RecordedHistory }
  | { readonly kind: "malformed"; readonly line: number; readonly reason: string };

type ClientEvent = {
  readonly process: string;
  readonly type: string;
  readonly f: string;
  readonly key: string;
  readonly value: EdnValue | undefined;
};

class MalformedLine extends Error {}

export function parseHistory(text: string): ParsedHistory {
  const lines = text.split(/\r?\n/);
  const first = lines.find((line) => line.trim() !== "");
  if (first === undefined) return { kind: "malformed", line: 1, reason: "the file is empty" };
  const kind: HistoryKind = first.trimStart().startsWith("{") ? "kv" : "register";
  const builder = new HistoryBuilder(initialValues[kind]);
  for (const [position, line] of lines.entries()) {
    if (line.trim() === "") continue;
    try {
      const event = kind === "kv" ? parseMapLine(line) : parseLogLine(line);
      if (event.process !== ":nemesis") builder.add(event, position + 1);
    } catch (error) {
      if (!(error instanceof MalformedLine || error instanceof SyntaxError)) throw error;
      return { kind: "malformed", line: position + 1, reason: error.message };
    }
  }
  return { kind: "history", history: { kind, records: builder.records() } };
}

function parseLogLine(line: string): ClientEvent {
  const match = /^\s*INFO\s+jepsen\.util\s+-\s+(\S+)\s+(\S+)\s+(\S+)(?:\s+(.*?))?\s*$/.exec(line);
  if (match === null) throw new MalformedLine("not a line of a Jepsen log");
  const [, process = "", type = "", f = "", rest = ""] = match;
  const values = parseValues(rest);
  if (values.length > 1) throw new MalformedLine(`"${rest}" is not a value`);
  return { process, type, f, key: "", value: values[0] };
}

function parseMapLine(line: string): ClientEvent {
  const values = parseValues(/^\s*\{(.*)\}[\s,]*$/.exec(line)?.[1] ?? "{");
  const map = new Map<EdnValue | undefined, EdnValue | undefined>();
  for (let at = 0; at < values.length; at += 2) map.set(values[at], values[at + 1]);
  const text = (name: string): string => {
    const value = map.get(name);
    if (typeof value !== "string") throw new MalformedLine(`${name} is missing`);
    return value;
  };
  const [process, type, f] = [text(":process"), text(":type"), text(":f")];
  const key = process === ":nemesis" ? "" : text(":key");
  return { process, type, f, key, value: map.get(":value") };
}

type OpenCall = {
  readonly event: ClientEvent;
  readonly called: number;
  /** The requested action, or null for a read, whose result is not known yet. */
  readonly action: RegisterAction | null;
};

/** Builds a history by pairing calls with their returns. Line numbers serve as timestamps. */
class HistoryBuilder {
  readonly #initial: RegisterValue;
  readonly #completed: HistoryOperation[] = [];
  readonly #open = new Map<string, OpenCall>();

  constructor(initial: RegisterValue) {
    this.#initial = initial;
  }

  add(event: ClientEvent, line: number): void {
    const { process, type, f, key, value } = event;
    if (!/^\d+$/.test(process)) throw new MalformedLine(`"${process}" is not a process number`);
    const call = this.#open.get(process);
    if (type === ":invoke") {
      const action = parseAction(event);
      this.#addPending(call);
      this.#open.set(process, { event, called: line, action });
      return;
    }
    if (type !== ":ok" && type !== ":fail" && type !== ":info")
      throw new MalformedLine(`${type} is not an event type`);
    // A process may report an unknown outcome more than once.
    if (call === undefined && type === ":info") return;
    if (call === undefined) throw new MalformedLine(`process ${process} has no pending call`);
    if (call.event.f !== f || call.event.key !== key)
      throw new MalformedLine(`process ${process} has another pending call, from ${call.called}`);
    this.#open.delete(process);
    if (type === ":info") return this.#addPending(call);
    const action = type === ":ok" ? this.#completedAction(call, value) : failedAction(call, value);
    if (action === null) return;
    const { called } = call;
    this.#completed.push({ process, operation: { key, action }, called, returned: line });
  }

  records(): readonly HistoryOperation[] {
    for (const call of this.#open.values()) this.#addPending(call);
    return this.#completed;
  }

  #completedAction({ action }: OpenCall, value: EdnValue | undefined): RegisterAction {
    if (action === null) return { kind: "read", value: registerValue(value) ?? this.#initial };
    return action.kind === "cas" ? { ...action, outcome: "done" } : action;
  }

  /**
   * Records a call that never returned. Reads are skipped, because a read without a result does not
   * constrain the order.
   */
  #addPending(call: OpenCall | undefined): void {
    if (call === undefined || call.action === null) return;
    const { event, called, action } = call;
    const { process, key } = event;
    this.#completed.push({ process, operation: { key, action }, called, returned: null });
  }
}

/**
 * Returns the action for a failed compare-and-set, or null for other failures, which reveal
 * nothing.
 */
const failedAction = ({ action }: OpenCall, value: EdnValue | undefined): RegisterAction | null =>
  action?.kind === "cas" && Array.isArray(value) ? { ...action, outcome: "refused" } : null;

/** Returns the action that an event requests, or null for a read. */
function parseAction({ f, value }: ClientEvent): RegisterAction | null {
  switch (f) {
    case ":read":
    case ":get":
      return null;
    case ":write":
    case ":put":
      return { kind: "write", value: registerValue(value) };
    case ":append":
      return { kind: "append", value: registerValue(value) ?? "" };
    case ":cas": {
      if (!Array.isArray(value)) throw new MalformedLine("a :cas needs a pair: [from to]");
      const [from, to] = [registerValue(value[0]), registerValue(value[1])];
      return { kind: "cas", from, to, outcome: "unknown" };
    }
    default:
      throw new MalformedLine(`${f} is not an operation`);
  }
}

function registerValue(value: EdnValue | undefined): RegisterValue {
  if (value === null || (typeof value === "string" && !value.startsWith(":"))) return value;
  throw new MalformedLine("the value of a register is missing");
}

/**
 * A parsed EDN value. nil becomes null, a pair becomes an array, and integers, strings and keywords
 * become strings.
 */
type EdnValue = string | null | readonly EdnValue[];

/** Matches one EDN token. EDN treats commas as whitespace. */
const tokenPattern =
  /[\s,]*(?:(nil\b)|(-?\d+(?![\w.])|:[\w.*+!?<>=/-]+)|("(?:[^"\\]|\\.)*")|\[([^[\]{}]*)\])/y;

/** Parses the subset of EDN that recorded histories use. */
function parseValues(text: string): readonly EdnValue[] {
  const values: EdnValue[] = [];
  let end = 0;
  tokenPattern.lastIndex = 0;
  for (let match = tokenPattern.exec(text); match !== null; match = tokenPattern.exec(text)) {
    end = tokenPattern.lastIndex;
    const [, nil, word, quoted, pair] = match;
    if (nil !== undefined) values.push(null);
    else if (word !== undefined) values.push(word);
    else if (quoted !== undefined) values.push(JSON.parse(quoted) as string);
    else {
      values.push(parseValues(pair ?? ""));
      tokenPattern.lastIndex = end;
    }
  }
  if (!/^[\s,]*$/.test(text.slice(end))) throw new MalformedLine(`"${text}" cannot be read`);
  return values;
}
