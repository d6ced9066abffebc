/**
 * Node events, which tell the operator what is happening on a node. Each event is printed as one
 * line of output and has nothing to do with Raft log entries. The message text may change, so
 * programs should identify an event by its code.
 */
import type { LogIndex } from "./ids.ts";

/**
 * The numeric codes of the events that can appear in a node's activity report
 * (protocol/activity.ts). If a report contained any other code, clients from existing releases
 * would discard the whole report.
 */
export const nodeEventCodes = {
  "campaign-started": 0,
  "transfer-campaign-started": 1,
  "vote-answered": 2,
  "leader-elected": 3,
  "leader-followed": 4,
  "stepped-down": 5,
  "quorum-lost": 6,
  "disk-stalled": 7,
  "transfer-started": 8,
  "transfer-failed": 9,
  "membership-change-started": 10,
  "conflict-truncated": 11,
  "follower-restarted": 12,
  "snapshot-needed": 13,
  "snapshot-taken": 14,
  "snapshot-installed": 15,
  "log-replaced-by-snapshot": 16,
  "identity-unconfirmed": 17,
  "identity-rejected": 18,
  "peer-rejected": 19,
  "addresses-tried": 20,
  "repair-progress": 21,
  "repair-finished": 22,
  "message-refused": 23,
} as const;

/** All event codes. Codes that are not in `nodeEventCodes` appear only in the node's own output. */
export type NodeEventCode =
  keyof typeof nodeEventCodes | "level-raised" | "level-refused" | "disk-has-room" | WarningCode;

const warningCodes = [
  "client-held-back",
  "quota-near",
  "job-data-dropped",
  "disk-full",
  "writes-slowed",
  "snapshot-restarted",
  "follower-slow",
  "journal-unreadable",
  "clock-jumped",
  "node-removed",
  "commits-lost",
  "old-release",
  "join-refused",
] as const;
type WarningCode = (typeof warningCodes)[number];

export const isWarning = (code: NodeEventCode): boolean => warningCodes.some((one) => one === code);

export const isActivityCode = (code: NodeEventCode): code is keyof typeof nodeEventCodes =>
  code in nodeEventCodes;

export type NodeEvent = {
  readonly code: NodeEventCode;
  readonly text: string;
} & NodeEventDetails;

export type NodeEventDetails = {
  /** The inclusive range of log entries that the event refers to. */
  readonly entries?: { readonly from: LogIndex; readonly to: LogIndex };
  /**
   * Milliseconds since the last message from a leader. Set only for events that were caused by a
   * silent leader.
   */
  readonly silentMs?: number;
};
