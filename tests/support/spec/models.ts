/** The bounded models that TLC checks, based on docs/spec/model.tla and docs/spec/atomic.tla. */
import type { TlcRun } from "./tlc.ts";

export type BoundedSpec = {
  /** The TLA+ module to check. Defaults to model.tla. */
  readonly module?: "model" | "atomic";
  /** Values for the module's constants that override `defaultBounds`. */
  readonly bounds: Partial<Bounds>;
  /**
   * Whether TLC treats states that differ only in server names as the same state. Defaults to true.
   */
  readonly hasSymmetry?: boolean;
};

export type SpecModel = BoundedSpec & {
  readonly name: string;
  /** A human-readable summary of what the model covers. */
  readonly scope: string;
  /**
   * The number of random behaviors to simulate. Set only if the model has too many states to check
   * exhaustively.
   */
  readonly behaviours?: number;
};

const defaultBounds = {
  InitialVoters: "{n1, n2, n3}",
  PreVote: "FALSE",
  DisksAreLate: "FALSE",
  LogsConflict: "FALSE",
  HasLeader: "FALSE",
  TermMax: 2,
  LogLengthMax: 1,
  RestartsMax: 0,
  ChangesMax: 0,
  RoundsMax: 0,
  ReadsMax: 0,
  StepDownsMax: 0,
  HintsMax: 0,
  TransfersMax: 0,
  SnapshotsMax: 0,
};

export type Bounds = Record<keyof typeof defaultBounds, number | string>;

/** The model that is small enough to check in the quick tests. */
export const smallestModel: SpecModel = {
  name: "replication",
  scope: "3 servers, 1 term, 2 entries",
  bounds: { TermMax: 1, LogLengthMax: 2 },
};

export const specModels: readonly SpecModel[] = [
  smallestModel,
  {
    name: "elections",
    scope: "3 servers, 2 terms, a no-op entry in each",
    bounds: {},
  },
  {
    name: "conflicts",
    scope: "3 servers with the logs of Fig. 8 (b) of the paper, term 3",
    bounds: { TermMax: 3, LogsConflict: "TRUE" },
  },
  {
    name: "disks",
    scope: "3 servers, 1 term, 1 entry, 1 restart; all disks are late",
    bounds: { TermMax: 1, RestartsMax: 1, DisksAreLate: "TRUE" },
  },
  {
    name: "snapshots",
    scope: "3 servers, 1 term, 1 entry, 1 snapshot",
    bounds: { TermMax: 1, SnapshotsMax: 1 },
  },
  {
    name: "membership",
    scope: "2 voters and a third server, 1 term, 3 entries, 1 membership change",
    bounds: { InitialVoters: "{n1, n2}", TermMax: 1, LogLengthMax: 3, ChangesMax: 1 },
  },
  {
    name: "combined",
    scope: "3 servers, 2 terms, 3 entries, 1 restart, 1 membership change",
    module: "atomic",
    bounds: { LogLengthMax: 3, RestartsMax: 1, ChangesMax: 1 },
  },
  {
    name: "everything",
    scope:
      "3 servers, 4 terms, 6 entries, 2 restarts, 2 membership changes, reads, forged hints, transfers, snapshots",
    bounds: {
      ...{ PreVote: "TRUE", DisksAreLate: "TRUE", TermMax: 4, LogLengthMax: 6, RestartsMax: 2 },
      ...{
        ChangesMax: 2,
        RoundsMax: 4,
        ReadsMax: 2,
        StepDownsMax: 2,
        HintsMax: 2,
        TransfersMax: 1,
        SnapshotsMax: 2,
      },
    },
    behaviours: 100,
  },
];

/**
 * The models used to check that atomic.tla allows every combination of logs that model.tla allows.
 */
export const specComparisons: readonly SpecModel[] = [
  {
    name: "comparison of elections",
    scope: "3 servers, 2 terms, a no-op entry in each",
    bounds: {},
  },
  {
    name: "comparison of restarts",
    scope: "3 servers, 1 term, 2 entries, 1 restart",
    bounds: { TermMax: 1, LogLengthMax: 2, RestartsMax: 1 },
  },
  {
    name: "comparison of membership changes",
    scope: "2 voters and a third server, 1 term, 3 entries, 1 membership change",
    bounds: { InitialVoters: "{n1, n2}", TermMax: 1, LogLengthMax: 3, ChangesMax: 1 },
  },
];

const invariants = [
  "ElectionSafety",
  "LogMatching",
  "LeaderCompleteness",
  "NoCommittedEntryLost",
  "StateMachineSafety",
  "OneMembershipChange",
  "LinearizableReads",
];

/** Returns the module name and TLC configuration for checking a model. */
export function runOfModel({ module = "model", bounds, hasSymmetry = true }: BoundedSpec): TlcRun {
  const isAtomic = module === "atomic";
  const constants = Object.entries({ ...defaultBounds, ...bounds });
  const configuration = [
    `SPECIFICATION ${isAtomic ? "AtomicSpec" : "ModelSpec"}`,
    "CHECK_DEADLOCK FALSE",
    ...(hasSymmetry ? ["SYMMETRY Symmetry"] : []),
    "CONSTANTS",
    ...["n1", "n2", "n3", "None"].map((name) => `  ${name} = ${name}`),
    "  Servers = {n1, n2, n3}",
    ...constants.map(([name, value]) => `  ${name} = ${value}`),
    "  IsRelevant <- ChangesSomething",
    "  Sent <- SentAtOnce",
    "  PersistsAtOnce <- HasFastDisk",
    `INVARIANTS ${invariants.join(" ")}${isAtomic ? " RequestMatching" : ""}`,
    "",
  ].join("\n");
  return { module, configuration };
}
