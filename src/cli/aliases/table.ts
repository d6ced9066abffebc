/**
 * The commands, flags, keywords and output fields from earlier releases that have since been
 * renamed or dropped (docs/reference/old-releases.md). Never remove an entry from this table.
 *
 * The `index` field is a special case. Earlier releases used the log index as the revision, the
 * fencing token and the watch position, and `client` commands printed that number as `index`.
 * Existing scripts pass the printed number to flags that take a revision in this release. To keep
 * those scripts working, `index` holds the revision in `client` results. In `inspect` results,
 * however, `index` is still a log index.
 */
import {
  formatSexp,
  headSymbol,
  listFrom,
  parseSexp,
  type Sexp,
  SexpError,
  symbol,
} from "../../base/sexpr.ts";
import { emptyRevision } from "../../operations/command.ts";
import type { Alias } from "../command.ts";
import { everyCommand, type FieldAliases, isJsonObject, type JsonObject } from "./alias.ts";

/** The name of the command that runs an s-expression typed at the prompt. */
const expression = "expression";

const objectOf = (value: unknown): JsonObject => (isJsonObject(value) ? value : {});
const mapObjects = (value: unknown, convert: (item: JsonObject) => unknown) =>
  Array.isArray(value) ? value.map((item) => convert(objectOf(item))) : undefined;

/**
 * Makes the aliases in `fields` apply to the nested object at `path`, by prepending `path` to each
 * field name.
 */
const below = (path: string, fields: FieldAliases): FieldAliases =>
  Object.fromEntries(Object.entries(fields).map(([name, source]) => [`${path}.${name}`, source]));

// Aliases for keywords in operations that are written as s-expressions.

const operationWords = new Map([
  ["rev", "revision"],
  ["if-rev", "if-revision"],
]);

function renameWords(value: Sexp): Sexp {
  if (value.kind !== "list") return value;
  // In earlier releases, `(hold)` made a list operation read all of its pages at one revision. This
  // release does so by default, so we remove the option from the operation.
  const isHold = (item: Sexp): boolean => formatSexp(item) === "(hold)";
  const isList = /^[lL](ist|s)$/.test(headSymbol(value) ?? "");
  const items = value.items.filter((item) => !(isList && isHold(item))).map(renameWords);
  const name = operationWords.get(headSymbol(value) ?? "");
  return listFrom(name === undefined ? items : [symbol(name), ...items.slice(1)]);
}

function renameOperationWords(text: string): string {
  if (!/rev\b|hold\b/.test(text)) return text;
  try {
    return formatSexp(renameWords(parseSexp(text)));
  } catch (error) {
    // The text is passed on unchanged so that the command itself reports the syntax error.
    if (error instanceof SexpError) return text;
    throw error;
  }
}

// Aliases for fields of the records that `inspect` prints.

const memberFields: FieldAliases = {
  "members.places": ({ memberInfo }) =>
    mapObjects(memberInfo, ({ incarnation: id, ...member }) => ({
      ...member,
      incarnation: typeof id === "string" ? Number.parseInt(id, 16) : id,
    })),
};

const because = ({ reason }: JsonObject) => (reason === "truncated" ? "cut-short" : reason);

/** Returns the comparison from a transaction record of the form `(request … (if COMPARISON …))`. */
function formatGuard({ op, command }: JsonObject): string | undefined {
  if (op !== "txn") return undefined;
  const request = parseSexp(String(command));
  const txn = request.kind === "list" ? request.items.at(-1) : undefined;
  return txn?.kind === "list" && headSymbol(txn) === "if" ? formatSexp(txn.items[1]!) : "(and)";
}

const stepOf = ({ kind, ...parameters }: JsonObject) => ({ op: kind, ...parameters });

const recordFields: FieldAliases = {
  node: ({ identity }) => objectOf(identity)["node"],
  cluster: ({ identity }) => objectOf(identity)["cluster"],
  incarnation: ({ identity }) => objectOf(identity)["incarnation"],
  first: ({ kind, previous }) =>
    kind === "header" ? Number(objectOf(previous)["index"]) + 1 : undefined,
  commit: "commitIndex",
  run: "openCount",
  durable: "durableOffset",
  replacements: "overwrittenCount",
  snapshot: ({ kind, id }) => {
    if (kind !== "snapshot" || !isJsonObject(id)) return undefined;
    const checksum = Number(id["checksum"]).toString(16).padStart(8, "0");
    return { ...objectOf(id["last"]), bytes: id["bytes"], checksum };
  },
  "snapshot.index": ({ last }) => objectOf(last)["index"],
  "snapshot.term": ({ last }) => objectOf(last)["term"],
  carries: "entryKind",
  revision: ({ condition }) => objectOf(condition)["revision"],
  ttlMs: ({ expiry }) => objectOf(expiry)["ttlMs"],
  lease: ({ expiry }) => objectOf(expiry)["lease"],
  show: ({ op, includeValues }) =>
    op === "list" ? (includeValues === true ? "values" : "keys") : undefined,
  guard: formatGuard,
  steps: ({ success }) => mapObjects(success, stepOf),
  otherwise: ({ failure }) => mapObjects(failure, stepOf),
  fate: ({ outcome }) => (outcome === "unknown" ? "open" : outcome),
  because,
  ...memberFields,
};

export const aliasTable: readonly Alias[] = [
  {
    commands: [everyCommand],
    fields: { "error.why": "reason", "error.fix": "suggestions", "error.exit": "exitCode" },
    sexprFields: { "error.request": "requestId" },
  },

  // Aliases for the `client` commands.
  { commands: ["client put"], flags: { "if-rev": "if-revision" } },
  { commands: ["client get"], flags: { rev: "revision" }, fields: { rev: "revision" } },
  { commands: ["client txn"], values: { expression: renameOperationWords } },
  {
    commands: [expression],
    values: { line: renameOperationWords },
    fields: { rev: ({ created, revision }) => (created === undefined ? undefined : revision) },
  },
  {
    commands: [
      ...["put", "del", "cas", "incr", "mput", "txn"].map((name) => `client ${name}`),
      ...["grant", "keep-alive", "revoke"].map((name) => `client lease ${name}`),
      expression,
    ],
    fields: {
      index: (_, { storeRevision }) => storeRevision,
      term: (_, { entryTerm }) => entryTerm,
      answers: ({ results, revision: index }) =>
        mapObjects(results, (result) => {
          if (result["value"] === null) return result;
          return {
            ...result,
            ...(result["op"] === "get" ? { rev: result["revision"] } : { index }),
          };
        }),
    },
    sexprFields: { ttl: "ttlMs" },
  },
  {
    commands: ["client ls", expression],
    fields: {
      index: ({ items, revision }) => (items === undefined ? undefined : revision),
      "items[].rev": "revision",
    },
  },
  {
    commands: ["client lease ls", expression],
    fields: { "items[].leftMs": "remainingMs" },
    sexprFields: {
      "items[].id": ({ origin, lease }) => (origin === undefined ? undefined : lease),
      "items[].ttl": "ttlMs",
      "items[].left": "remainingMs",
    },
  },
  {
    commands: ["client history"],
    fields: {
      // The legacy field `first` is the oldest revision that `watch --from` accepts.
      first: ({ compacted }) =>
        typeof compacted === "number" && compacted > emptyRevision ? compacted + 1 : compacted,
      index: "revision",
      changes: ({ versions }) =>
        mapObjects(versions, ({ revision, value }) => ({ index: revision, value })),
    },
  },
  { commands: ["client watch", "client lock", "client elect"], fields: { index: "revision" } },
  {
    commands: ["client lock", "client elect"],
    fields: { "holder.by": "owner", "waiting[].by": "owner", "leader.by": "owner" },
  },
  {
    commands: ["client export"],
    fields: {
      index: ({ key, revision }) => (key === undefined ? revision : undefined),
      rev: ({ key, revision }) => (key === undefined ? undefined : revision),
    },
  },
  {
    commands: ["client import"],
    variant: async () => (await import("./commands.ts")).partialImportCommand,
    fields: { index: "revision" },
  },
  {
    commands: ["client outcome"],
    fields: {
      index: ({ outcome, revision }) => (outcome === "applied" ? revision : undefined),
      rev: ({ outcome, revision }) => (outcome === "condition-failed" ? revision : undefined),
      because: "reason",
    },
    sexprFields: { request: "requestId" },
  },

  // Aliases for the `cluster` and `node` commands.
  {
    commands: ["cluster"],
    subcommands: { watch: async () => (await import("./commands.ts")).watchStatusCommand },
  },
  {
    commands: ["cluster status", "client status", "cluster watch"],
    sexprFields: { id: "cluster" },
  },
  // `cluster add` and `cluster replace` must work even if RUSTY_BOAT_NODES and
  // RUSTY_BOAT_SECRET_FILE point to a different cluster.
  {
    commands: ["cluster add"],
    variant: async () => (await import("./commands.ts")).targetedAddCommand,
    ignoresVariables: true,
  },
  {
    commands: ["cluster replace"],
    variant: async () => (await import("./commands.ts")).targetedReplaceCommand,
    ignoresVariables: true,
  },
  {
    commands: ["cluster recover"],
    flags: { nodes: "size" },
    fields: {
      survivors: ({ candidates }) =>
        mapObjects(candidates, ({ node, kind, last, commit, reason }) =>
          kind === "readable"
            ? { node, kind, last, commit }
            : { node, kind: "damaged", why: reason },
        ),
      majority: ({ hasMajority }) =>
        hasMajority === undefined ? undefined : hasMajority === true ? "here" : "missing",
      undecided: "uncertain",
    },
  },
  {
    commands: ["cluster up", "node"],
    flags: { moved: "accept-copied-data" },
    fields: { moved: "accepted" },
  },
  {
    commands: ["cluster up"],
    fields: {
      condition: "state",
      end: "exit",
      "failed[].exit": "exitCode",
      "failed[].why": "reason",
    },
    events: { "leader-lost": "leaderless", removed: "forgotten" },
  },
  {
    commands: ["node"],
    fields: {
      exposure: ({ secretFile }) =>
        secretFile === undefined ? undefined : secretFile === null ? "insecure" : "secret-required",
      damage: ({ repair }) =>
        repair === undefined ? undefined : repair === true ? "repair" : "refuse",
      "join.via": "addresses",
    },
    sexprFields: {
      electionMs: ({ electionMsMin: min, electionMsMax: max }) =>
        min === undefined ? undefined : [min, max],
      segmentBytes: "segmentBytesMax",
      datagramBytes: "datagramBytesMax",
    },
  },

  // Aliases for the `inspect` command.
  {
    commands: ["inspect"],
    variant: async () => (await import("./repair-copy.ts")).repairCopyCommand,
    values: { kind: (kinds) => kinds.replace(/(?<=^|,)\s*mark\s*(?=,|$)/g, "batch-header") },
    fields: {
      ...recordFields,
      ...below("difference.a", recordFields),
      ...below("difference.b", recordFields),
      "records.mark": "batch-header",
      "problem.because": because,
      "problem.why": "description",
      // `inspect --at` prints each key as a separate result, so the legacy `rev` field is needed at
      // the top level of those results.
      rev: ({ kind, key, revision }) =>
        kind === undefined && key !== undefined ? revision : undefined,
    },
  },
];
