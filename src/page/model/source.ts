/** Where the page gets a cluster from: a real one through the gateway, or the simulator. */
import { shellQuote } from "../../base/data-flag.ts";
import type { ReadOperation, Reply } from "../../store/operations/command.ts";
import type { Recording } from "./recording.ts";

export type Control =
  | {
      readonly kind: "kill" | "stop" | "restart" | "pause" | "resume" | "transfer";
      readonly node: number;
    }
  /** Separates each group from the others, or a single one from all other nodes. */
  | { readonly kind: "partition"; readonly groups: readonly (readonly number[])[] }
  /** Loses what `from` sends to `to`. */
  | { readonly kind: "cut" | "join"; readonly from: number; readonly to: number }
  | { readonly kind: "heal" }
  | { readonly kind: "put"; readonly key: string; readonly value: string }
  | { readonly kind: "delete"; readonly key: string };

/** A link in one direction, such as `1>2`. */
export const linkName = (from: number, to: number): string => `${from}>${to}`;

/** A write as its client saw it. */
export type ClientWrite = {
  readonly key: string;
  readonly sentAt: number;
  answeredAt: number | null;
  /** null: unknown, or not committed. */
  index: number | null;
};

/** `node`: the one that a control has stopped or started. */
export type Note = { readonly at: number; readonly text: string; readonly node: number | null };

export const noteOf = (at: number, control: Control): Note => ({
  at,
  text: commandFor(control),
  node: "node" in control ? control.node : null,
});

export type ClusterSource = {
  readonly recording: Recording;
  /** The present, on the clock of the recording. */
  readonly now: () => number;
  /** Links that a control has cut, at a time. */
  readonly cutLinks: (at: number) => ReadonlySet<string>;
  /** Writes of known clients, the oldest first. Empty for a real cluster. */
  readonly writes: readonly ClientWrite[];
  readonly permissions: Permissions;
  /** Why the recording has no news; null if it has. */
  readonly problem: string | null;
  /** What was done to the cluster from outside, the oldest first: commands, or faults of a test. */
  readonly notes: readonly Note[];
  /** Whether the last read was answered without a leader. */
  readonly isStale?: boolean;
  /** Returns an error message, or null. */
  readonly control: (control: Control) => Promise<string | null>;
  /** Throws if no node can answer. */
  readonly read: (operation: ReadOperation, signal: AbortSignal) => Promise<Reply>;
  /** Address of the page at this time. */
  readonly linkTo: (at: number) => string;
  /** Only for a simulation: lets this much time pass, or less if that takes too long. */
  readonly simulate?: (ms: number) => void;
  /** Only for a simulation: lets time pass until a node records an event. */
  readonly simulateNextEvent?: () => void;
};

/** Which controls the page shows. */
export type Permissions = {
  /** Changes keys. */
  readonly writes: boolean;
  /** Makes another node the leader. */
  readonly members: boolean;
  /** Kills, pauses and separates nodes. */
  readonly processes: boolean;
};

/** The cut links after a control. A single group is separated from all other nodes, as on the command line. */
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

/** The command line that does the same as a control. */
export function commandFor(control: Control): string {
  switch (control.kind) {
    case "partition":
      return `rusty-boat cluster partition ${control.groups.map((group) => group.join(",")).join("/")}`;
    case "cut":
      return `rusty-boat cluster partition ${control.from}/${control.to} --one-way`;
    case "join":
    case "heal":
      return "rusty-boat cluster heal";
    case "put":
      return `rusty-boat client put ${shellQuote(control.key)} ${shellQuote(control.value)}`;
    case "delete":
      return `rusty-boat client delete ${shellQuote(control.key)}`;
    default:
      return `rusty-boat cluster ${control.kind} ${control.node}`;
  }
}
