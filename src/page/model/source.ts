/**
 * The interface between the web UI and the displayed cluster. That cluster is either a real cluster
 * behind the gateway or a simulation.
 */
import { completeCommand, shellQuote } from "../../base/data-flag.ts";
import { formatDuration } from "../../base/duration.ts";
import { linkName, type Premise } from "../../gateway/control-action.ts";
import type { ReadOperation, Reply } from "../../operations/command.ts";
import type { Recording } from "./recording.ts";

export type Control =
  | {
      readonly kind: "kill" | "stop" | "restart" | "pause" | "resume" | "transfer";
      readonly node: number;
    }
  /**
   * Partitions the groups from each other. If there is only one group, it is partitioned from all
   * other nodes.
   */
  | { readonly kind: "partition"; readonly groups: readonly (readonly number[])[] }
  /**
   * `cut` drops all messages that node `from` sends to node `to`, and `join` restores that link.
   */
  | { readonly kind: "cut" | "join"; readonly from: number; readonly to: number }
  | { readonly kind: "heal" }
  /** With `timeoutMs`, the client stops retrying the write after that time. */
  | {
      readonly kind: "put";
      readonly key: string;
      readonly value: string;
      readonly timeoutMs?: number;
    }
  | { readonly kind: "delete"; readonly key: string };

/** A write as observed by the client that sent it. */
export type ClientWrite = {
  readonly key: string;
  readonly sentAt: number;
  answeredAt: number | null;
  /** The write's log index, or null if the index is unknown or the write was not committed. */
  index: number | null;
};

/** Record of a user action or of a fault that a test injected. */
export type Note = { readonly at: number; readonly text: string };

export const noteOf = (at: number, control: Control, flags: readonly string[] = []): Note => ({
  at,
  text: completeCommand(commandFor(control), flags),
});

export type ClusterSource = {
  readonly recording: Recording;
  /** Returns the current time on the recording's clock. */
  readonly now: () => number;
  /** Writes sent by simulated clients, oldest first. Empty for a real cluster. */
  readonly writes: readonly ClientWrite[];
  readonly permissions: Permissions;
  /** The flags that a suggested command needs to reach the cluster. Undefined for a simulation. */
  readonly clusterFlags?: readonly string[];
  /** The reason why the recording is not receiving updates, or null if there is no problem. */
  readonly problem: string | null;
  /** The user's actions and the faults injected by a test, oldest first. */
  readonly notes: readonly Note[];
  /** True if the last read was served without a leader, so its result may be stale. */
  readonly isStale?: boolean;
  /**
   * Performs a user action. Resolves to an error message, or to null on success. With a `premise`,
   * the action fails if the cluster's state is different.
   */
  readonly control: (control: Control, premise?: Premise) => Promise<string | null>;
  /** Performs a read operation. Throws if no node can serve it. */
  readonly read: (operation: ReadOperation, signal: AbortSignal) => Promise<Reply>;
  /** Returns a link that opens the web UI at time `at`. */
  readonly linkTo: (at: number) => string;
  /**
   * Advances simulated time by `ms`, or by less if simulating that much would take too long.
   * Undefined for a real cluster.
   */
  readonly simulate?: (ms: number) => void;
  /** Advances simulated time until a node records an event. Undefined for a real cluster. */
  readonly simulateNextEvent?: () => void;
};

/** The user's permissions, which determine the controls that the web UI shows. */
export type Permissions = {
  /** Whether the user may modify keys. */
  readonly writes: boolean;
  /** Whether the user may perform operator actions, such as transferring leadership. */
  readonly members: boolean;
  /** Whether the user may kill, pause and partition nodes. */
  readonly processes: boolean;
};

/**
 * Returns the set of cut links after `control` is applied. As in the CLI, a partition with a single
 * group separates that group from all other nodes.
 */
export function cutsAfter(
  control: Control,
  { cuts, nodes }: { readonly cuts: ReadonlySet<string>; readonly nodes: readonly number[] },
): ReadonlySet<string> {
  switch (control.kind) {
    case "cut":
      return new Set([...cuts, linkName(control.from, control.to)]);
    case "join":
      return new Set([...cuts].filter((name) => name !== linkName(control.from, control.to)));
    case "heal":
      return new Set();
    case "partition": {
      const [first = []] = control.groups;
      const rest = nodes.filter((id) => !first.includes(id));
      const groups = control.groups.length === 1 ? [first, rest] : control.groups;
      const links = groups.flatMap((group) =>
        groups
          .filter((other) => other !== group)
          .flatMap((other) => group.flatMap((from) => other.map((to) => linkName(from, to)))),
      );
      return new Set(links);
    }
    default:
      return cuts;
  }
}

/** Returns the CLI command that is equivalent to `control`. */
export function commandFor(control: Control): string {
  switch (control.kind) {
    case "partition":
      return `rusty-boat cluster partition ${control.groups.map((group) => group.join(",")).join("/")}`;
    case "cut":
      return `rusty-boat cluster partition ${control.from}/${control.to} --one-way`;
    case "join":
    case "heal":
      return "rusty-boat cluster heal";
    case "put": {
      const { key, value, timeoutMs } = control;
      const flag = timeoutMs === undefined ? "" : ` --timeout ${formatDuration(timeoutMs)}`;
      return `rusty-boat client put ${shellQuote(key)} ${shellQuote(value)}${flag}`;
    }
    case "delete":
      return `rusty-boat client del ${shellQuote(control.key)}`;
    default:
      return `rusty-boat cluster ${control.kind} ${control.node}`;
  }
}
