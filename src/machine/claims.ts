/**
 * A *claim* is a write with which a client competes for items, such as the jobs of a queue. The
 * leader can answer a claim without a log entry if it would change nothing (replica/claim-gate.ts).
 */
import type { Millis, Term } from "../base/ids.ts";

export type Claim = {
  /**
   * The term of the only leader that may answer the claim without the log. A claim without a term is
   * always proposed, but other claims can wait for it.
   */
  readonly term: Term | undefined;
  /** Claims with the same source compete for the same items. */
  readonly source: string;
  /** The number of items that the claim asks for. */
  readonly items: number;
};

export type ClaimSession = {
  /** The client no longer waits for the replies to lower sequence numbers. */
  readonly acknowledged: number;
  /** True if the session needs a log entry, so that it does not expire while its client uses it. */
  readonly needsRenewal: boolean;
};

export type ClaimPreview<Reply> = {
  /** The claim's reply if it would change nothing. Null if it would, or if that is unknown. */
  readonly reply: Reply | null;
  /** True if items would be left that the claim could have taken. */
  readonly leavesItems: boolean;
};

/** None of these methods changes the state. `Command` is a command whose proposal has a `claim`. */
export type MachineClaims<Command = unknown, Reply = unknown> = {
  /**
   * Returns null if `apply` would not execute the claim, for example because its reply is cached.
   * `body` is the command as it would go into the log.
   */
  sessionOf(command: Command, body: Uint8Array): ClaimSession | null;
  hasSession(session: number): boolean;
  /** Tries the claim at the cluster time `time`, as if it asked for `items` items. */
  preview(command: Command, time: Millis, items: number): ClaimPreview<Reply>;
  /** Returns a reply without items, which tells the client to send a new claim at once. */
  decline(command: Command): Reply;
};
