/** A minimal counter state machine that the replica can run instead of the key-value store. */
import { firstLevel } from "../../../src/machine/feature-level.ts";
import { deserializeSessions, serializeSessions } from "../../../src/machine/session-blocks.ts";
import {
  cacheReply,
  createSessions,
  lookupRequest,
  registerSession,
} from "../../../src/machine/sessions.ts";
import type {
  EntryPosition,
  SectionBlock,
  StateMachine,
} from "../../../src/machine/state-machine.ts";
import { callerDenials, RequestCodec } from "../../../src/protocol/requests.ts";
import { oneOf, uint, union, type ValueOf } from "../../../src/protocol/schema.ts";
import type { MachineDefinition } from "../../../src/replica/machine-definition.ts";

const limits = {
  sessionsMax: 100,
  sessionWindow: 8,
  sessionIdleMs: 1e9,
  sessionReplyBytesMax: 1e4,
  replyBytesMax: 1e6,
};

export const command = union({
  register: [0, {}],
  add: [1, { session: uint, sequence: uint, acknowledged: uint, by: uint }],
});
const reply = union({
  number: [0, { value: uint }],
  "session-unknown": [1, {}],
  "already-acknowledged": [2, {}],
  "window-exceeded": [3, {}],
});
type Command = ValueOf<typeof command>;
type Reply = ValueOf<typeof reply>;

export class Counter implements StateMachine<Command, "count", Reply> {
  count = 0;
  readonly sessions = createSessions<Reply>(limits);

  validate(bytes: Uint8Array) {
    const decoded = command.decode(bytes);
    return decoded && { session: null, sequence: 0, ...decoded, level: firstLevel, decoded };
  }

  apply(bytes: Uint8Array, { index, time }: EntryPosition): Reply | null {
    const decoded = command.decode(bytes);
    if (decoded?.kind !== "add")
      return decoded && { kind: "number", value: registerSession(this.sessions, index, time) };
    const session = lookupRequest(this.sessions, decoded, time);
    if (session.kind === "reply") return session.reply; // Do not apply a retry twice.
    this.count += decoded.by;
    cacheReply(this.sessions, session, decoded.sequence, this.query());
    return this.query();
  }

  query(): Reply {
    return { kind: "number", value: this.count };
  }

  get hash(): number {
    return this.count >>> 0;
  }

  snapshot(blockBytes: number) {
    const sessions = Iterator.from(serializeSessions(this.sessions, reply, blockBytes));
    const blocks = [
      { kind: 16, bytes: uint.encode(this.count) },
      ...sessions.map((bytes) => ({ kind: 17, bytes })),
    ];
    return { next: () => blocks.shift() ?? null };
  }
}

const denial = union(callerDenials);
export const codec = new RequestCodec({ query: oneOf({ count: 0 }), reply, denial });

export const counterDefinition: MachineDefinition<Counter> = {
  codec,
  create: () => new Counter(),
  restore() {
    const counter = new Counter();
    const add = ({ kind, bytes }: SectionBlock) => {
      if (kind === 16) counter.count = uint.decode(bytes)!;
      return kind === 16 || deserializeSessions(counter.sessions, reply, bytes)
        ? "added"
        : "malformed";
    };
    return { add, finish: () => counter };
  },
};
