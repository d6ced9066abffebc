/**
 * The intentional differences from the last release. Each one names its upgrade step in the
 * changelog. Empty this list after a release.
 */

export type Accepted = {
  /** Matches the description of the difference, as the failing test prints it. */
  readonly pattern: RegExp;
  /** Words that occur in exactly one of the changelog's newest upgrade steps. */
  readonly step: string;
};

const anyOf = (...patterns: readonly RegExp[]): RegExp =>
  new RegExp(patterns.map(({ source }) => source).join("|"));

/**
 * Matches the loss of JSON fields, and of everything below them, in a command's results. `command` is
 * a regular expression. `names` lists the paths, separated by spaces, and `*` matches any word.
 */
function fields(command: string, names: string): RegExp {
  const path = `(${names
    .replace(/[.[\]()]/g, "\\$&")
    .replaceAll("*", "[\\w-]+")
    .replaceAll(" ", "|")})`;
  const start = `command "(${command})( .*)?" lacks the JSON field|removed field rusty-boat (${command})`;
  return new RegExp(`^(${start}) ${path}([.[].*)?$`);
}

const sexprFields = (command: string, names: string): RegExp =>
  new RegExp(
    `^command "(${command}) .*" lacks the s-expression field (${names.replaceAll(" ", "|")})$`,
  );

const writes = "client (put|del|cas|incr|mput|txn|lock|lease (grant|keep-alive|revoke))";

const oldFields = anyOf(
  /^(command ".*" lacks the JSON field|removed field rusty-boat) \.error\.(why|fix|fix\[\]|exit)$/,
  /^command "client" lacks the JSON field \.(index|term|rev|items\[\]\.(rev|leftMs))$/,
  /^removed field rusty-boat client \.(index|term|rev|items\[\]\.(rev|leftMs))$/,
  fields(writes, ".index .term .answers"),
  fields("client (ls|history|export|import|outcome|elect)", ".index"),
  fields("client (get|export|ls)", ".rev .items[].rev"),
  fields("client (lock|elect)", ".holder.by"),
  fields("client history", ".first .changes"),
  fields("client lease ls", ".items[].leftMs"),
  fields("client watch", "(put).index (del).index"),
  fields("cluster recover", ".survivors .majority .undecided"),
  fields("cluster up", ".moved (ended).condition (ended).end (leaderless) (forgotten)"),
  fields("node", ".moved .exposure .damage .join.via"),
  fields("inspect", "(*).carries (*).fate (*).commit (*).run .run .keys[].rev .records.mark"),
  fields("inspect", "(header).node (header).cluster (header).incarnation (header).first"),
  fields("inspect", "(batch-header).durable (batch-header).replacements (snapshot).snapshot"),
  fields("inspect", "(put).lease (put).revision (put).ttlMs (update).ttlMs (list).show"),
  fields("inspect", "(txn).guard (txn).steps (txn).otherwise (entry).members.places"),
  fields("inspect", ".members.places (unfinished).because .problem.because .problem.why"),
  sexprFields("client", "index"),
  sexprFields("client get", "rev why fix exit"),
  sexprFields("client (put|lease)", "term ttl"),
  sexprFields("client history", "first changes"),
  sexprFields("client outcome", "request"),
  sexprFields("cluster status", "id"),
  sexprFields("node", "exposure damage election-ms segment-bytes datagram-bytes"),
);

const oldCommands = anyOf(
  /^removed \w+ rusty-boat cluster watch\b/,
  /^removed flag rusty-boat (client get --rev|client put --if-rev|client import --(check|skip))$/,
  /^removed flag rusty-boat ((cluster up|node) --moved|cluster recover --nodes|inspect --repair-copy)$/,
  /^removed flag rusty-boat cluster (add|replace) --(nodes|cluster-id|secret-file)$/,
  /^removed variable rusty-boat ((cluster up|node) RUSTY_BOAT_MOVED|inspect RUSTY_BOAT_REPAIR_COPY)$/,
  /^removed variable rusty-boat cluster recover RUSTY_BOAT_NODES$/,
  // The results of `import --check` and `inspect --repair-copy`.
  /^removed field rusty-boat client import \.lines$/,
  /^removed field rusty-boat inspect \.(ok|copy|committed|why|leftOut.*|files\[\]\.(name|of))$/,
  // The command lines that use an old name, or its result.
  /^command ".*(--(if-|no-)?rev\b|\(rev |\{(index|first)\}|--moved|--kind mark).*" is not run$/,
  /^command "(cluster watch|client import .* --(check|skip)|inspect .* --repair-copy).*" is not run$/,
  /^command "cluster (add|replace|recover) .*--(nodes|cluster-id|secret-file) .*" is not run$/,
  /^command ".* (--data saved |(saved|whole)\/node1\.log).*" is not run$/,
  /^command "(client get a --no-json|client put a 6)" is not run$/,
);

export const accepted: readonly Accepted[] = [
  {
    pattern:
      /^type .*(from type 'Job<.*: isLastAttempt, snoozes|Pick<(Queue, "cancel"|Boat, "dispose")>)/,
    step: "If a typed mock no longer compiles",
  },
  {
    pattern: anyOf(
      /^option \w+\((a signal|an Error)\): .* became \{"error":"invalid-argument"/,
      /^cron .* became .*"repeat: `cron` is invalid: (the step in .* is above|.* would run every day)/,
    ),
    step: "Correct the calls for which 0.11.0 warns",
  },
  {
    pattern: anyOf(
      /^option lock\(\{ waitMs: [0-2](\.5)? \}\), at \.error: "not-acquired" became "no-answer"/,
      /^suite "without a quorum, a lock's error has a cause.* - "code": "not-acquired"/,
    ),
    step: "a lock fails with the outage's code",
  },
  {
    pattern: /^suite "a prefix covers the channels .* the prefix "rooms" also covers/,
    step: "refuse a prefix that ends in a letter or digit",
  },
  {
    pattern: /^suite "`setLimits` replaces all limits.* \+ "rate":/,
    step: "`setLimits` keeps the limits that a call omits",
  },
  {
    pattern: /^suite ".* \+ "(bytes|changedAt|succeeded)": .* - Expected - 0 \+ Received \+ [12] $/,
    step: "the fields that are now enumerable",
  },
  {
    pattern: /^suite "the callback is rerun if its revision is compacted.* Expected: 2 Received: 1/,
    step: "only because the history was compacted",
  },
  {
    pattern: /^option add\(\{ keepIdMs: [\d.]+ \}\), at \.1: \{"state":"completed".* became null$/,
    step: "completed jobs disappear after `keepIdMs`",
  },
  {
    pattern: /^(removed|command) .*(legacyHandshake|legacy-handshake|LEGACY_HANDSHAKE)/,
    step: "Remove `--legacy-handshake`",
  },
  { pattern: oldFields, step: "duplicate JSON fields" },
  { pattern: oldCommands, step: "old names of commands and flags" },
  {
    pattern: /^removed metric rusty_boat_queue_skipped_moments gauge$/,
    step: "`rusty_boat_queue_skipped_moments`",
  },
  {
    pattern:
      /^removed variable rusty-boat client .* RUSTY_BOAT_(?!(NODES|CLUSTER_ID|SECRET_FILE|TIMEOUT|DATA|URL|JSON|SEXPR|COLOR)$)\w+$/,
    step: "read only the variables for the connection and the output",
  },
  {
    pattern: /^removed variable rusty-boat cluster key create RUSTY_BOAT_WIDE_PREFIXES$/,
    step: "pass `--wide-prefixes`",
  },
  {
    pattern: anyOf(
      /^removed metric rusty_boat_bootstraps_alone gauge$/,
      /^removed export \. \w+#(code)? = "cluster-exists"$/,
      fields("cluster doctor", ".bootstrapping"),
      sexprFields("cluster show", "bootstraps-alone supervised"),
    ),
    step: "remove the alert `RustyBoatBootstrapsAlone`",
  },
];

export const findAccepted = (difference: string): Accepted | undefined =>
  accepted.find(({ pattern }) => pattern.test(difference));

/** Returns the differences that no upgrade step covers. */
export const findBreaks = (differences: readonly string[]): string[] =>
  differences.filter((difference) => findAccepted(difference) === undefined);
