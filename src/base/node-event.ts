/**
 * Something that happened on a node, reported to the operator as one line of output. Not an entry of the Raft log.
 * Programs recognise an event by its code; the wording of the text may change.
 */
import type { LogIndex } from "./ids.ts";

/**
 * The events in the activity of a node (protocol/activity.ts), with their numbers there. A released client drops an
 * activity that contains any other number.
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

/** The other events only appear in the output of the node. */
export type NodeEventCode =
  | keyof typeof nodeEventCodes
  | "level-raised"
  | "disk-has-room"
  | WarningCode;

const warningCodes = [
  "quota-near",
  "disk-full",
  "writes-slowed",
  "clock-jumped",
  "node-removed",
  "commits-lost",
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
  /** Log entries that the event is about, both ends included. */
  readonly entries?: { readonly from: LogIndex; readonly to: LogIndex };
  /** Time since the last message of a leader, if that is the reason. */
  readonly silentMs?: number;
};
