/**
 * Describes the usage of the limits that all clients of a cluster share, and the largest consumer
 * (the *top user*) of each limit. Nodes include this data in their status reports. The `status` and
 * `doctor` commands, the metrics and the web UI all read the data from those reports.
 */
import { formatBytes } from "../base/byte-size.ts";
import { type Advice, isAdvice } from "../base/command-line.ts";
import {
  getIntegerField,
  getListField,
  getTextField,
  headSymbol,
  type Sexp,
  tagged,
} from "../base/sexpr.ts";
import { quotaWarningShare } from "./quota.ts";

type LimitKind = {
  /** The limit's name, worded for use in the middle of a sentence. */
  readonly title: string;
  /** The name of the limit in the web UI. */
  readonly label: string;
  /** Set if the limit applies to each node separately. */
  readonly isPerNode?: true;
  /**
   * Set if the limit applies to each user separately. The reported numbers are for the user who is
   * closest to the limit.
   */
  readonly isPerUser?: true;
  /** The unit that the limit is counted in. Omitted for bytes. */
  readonly unit?: string;
  /** Advice for the operator on what happens at the limit and how to avoid it. */
  readonly advice: string;
};

export const sharedLimits = {
  bytes: {
    title: "the store's quota",
    label: "Store quota",
    advice: "`rusty-boat client du` shows the sizes by prefix.",
  },
  "rate-limits": {
    title: "the space for rate limits",
    label: "Space for rate limits",
    advice:
      "At the limit, `rateLimit` rejects new names. Use shorter windows or fewer names, or give the nodes more memory.",
  },
  "named-key": {
    title: "the quota of a named key",
    label: "Named key quota",
    isPerUser: true,
    advice:
      "At the quota, the key's writes are rejected. Delete keys, or raise the quota with `rusty-boat cluster key quota NAME SIZE`.",
  },
  disk: {
    title: "the disk space",
    label: "Disk space",
    isPerNode: true,
    advice:
      "Free up disk space on that node. While its disk is full, it falls behind and the other nodes continue without it.",
  },
  leases: {
    title: "the lease limit",
    label: "Leases",
    unit: "leases",
    advice:
      "At the limit, new leases are granted only for locks. Revoke leases, or attach several keys to one lease.",
  },
  sessions: {
    title: "the session limit",
    label: "Clients that wrote in the last hour",
    unit: "clients that have written in the last hour",
    advice:
      "At the limit, a retried write can have an unknown outcome. Use a single client per application.",
  },
  watches: {
    title: "the watch limit",
    label: "Watches",
    isPerNode: true,
    unit: "watched keys and prefixes",
    advice:
      "If all nodes are at the limit, new watches fail. Watch a prefix instead of individual keys.",
  },
  subscriptions: {
    title: "the limit on watch streams",
    label: "Watch streams",
    isPerNode: true,
    unit: "watch streams",
    advice: "If all nodes are at the limit, new watches fail. Use a single client per application.",
  },
  channels: {
    title: "the connection limit",
    label: "Connections in the last 10 s",
    isPerNode: true,
    unit: "clients in the last 10 s",
    advice: "At the limit, the node rejects new clients. Use a single client per application.",
  },
} as const satisfies Record<string, LimitKind>;

export type SharedLimit = keyof typeof sharedLimits;

export const limitKind = (limit: SharedLimit): LimitKind => sharedLimits[limit];

/**
 * The largest consumer of a limit. `name` is a human-readable label, such as `prefix "web/"`,
 * `key "billing"` or `host 10.0.0.7`.
 */
export type TopUser = {
  readonly name: string;
  readonly used: number;
  /** The queue that is filling up the consumer's quota. Set only if the consumer is a named key. */
  readonly queue?: TopUser;
  /** How to free the space. Set only if the consumer is a queue. */
  readonly remedy?: Advice;
};

/** Returns the remedy for a consumer or for the queue that fills its quota, as a whole sentence. */
export function remedyOf(top: TopUser | null | undefined): Advice | null {
  const remedy = (top?.queue ?? top)?.remedy;
  return remedy === undefined ? null : ["To free space: ", ...remedy, "."];
}

export type LimitUse = {
  readonly limit: SharedLimit;
  readonly used: number;
  readonly max: number;
  /**
   * The limit's largest consumer, or null if the limit is not close to being reached. The consumer
   * is disclosed only to callers that can read all keys.
   */
  readonly top: TopUser | null;
};

/**
 * A measurement of a limit's usage. `findTop` searches for the limit's largest consumer on demand.
 * The search can take a few milliseconds. If `findTop` returns "pending", calling it again resumes
 * the search.
 */
export type MeasuredUse = Omit<LimitUse, "top"> & {
  readonly findTop: () => TopUser | null | "pending";
};

export const isNearLimit = ({ used, max }: Pick<LimitUse, "used" | "max">): boolean =>
  used >= quotaWarningShare * max && (used > 0 || max === 0);

export function findTopUser<Item>(
  items: Iterable<Item>,
  nameOf: (item: Item) => string,
  usedBy: (item: Item) => number = () => 1,
): TopUser | null {
  const sums = new Map<string, number>();
  let top: TopUser | null = null;
  for (const item of items) {
    const name = nameOf(item);
    const used = (sums.get(name) ?? 0) + usedBy(item);
    sums.set(name, used);
    if (used > (top?.used ?? 0)) top = { name, used };
  }
  return top;
}

export const nameOfKey = (name: string): string => `key "${name}"`;

/**
 * Returns a display label for a client. A client with a named key is labeled with the key's name. A
 * role key does not identify an application, so a client with a role key is labeled with its host.
 */
export const nameOfClient = (
  caller: { readonly role: string; readonly keyInfo?: { readonly name: string } },
  { host }: { readonly host: string },
): string => (caller.keyInfo === undefined ? `host ${host}` : nameOfKey(caller.keyInfo.name));

/**
 * Formats an amount as a byte size or as a count with thousands separators. The node may already be
 * close to a limit, so this function avoids `toLocaleString`. Calling that method would load 5 MiB
 * of locale data.
 */
export const formatAmount = (limit: SharedLimit, amount: number): string =>
  limitKind(limit).unit === undefined
    ? formatBytes(amount)
    : `${amount}`.replace(/\B(?=(\d{3})+$)/g, ",");

const formatQueueOf = ({ queue }: TopUser): string =>
  queue === undefined ? "" : `; ${queue.name} has ${formatBytes(queue.used)}`;

export const formatTopUser = ({ limit, top }: LimitUse): string | null =>
  top && `${top.name} has ${formatAmount(limit, top.used)}${formatQueueOf(top)}`;

/**
 * Describes the usage of a limit, for example: `the lease limit is 90 % used (90,000 of 100,000
 * leases; key "web" has 89,000)`.
 */
export function formatLimitUse(use: LimitUse, node: number): string {
  const { limit, used, max } = use;
  if (limit === "disk")
    return `the disk of node ${node} is nearly full (the store uses ${formatBytes(used)}, and the node has space for ${formatBytes(max)})`;
  const { title, unit, isPerNode, isPerUser } = limitKind(limit);
  const share = used >= max ? "used up" : `${Math.floor((100 * used) / max)} % used`;
  const amounts = `${formatAmount(limit, used)} of ${formatAmount(limit, max)}${unit ? ` ${unit}` : ""}`;
  if (isPerUser && use.top !== null)
    return `the quota of ${use.top.name} is ${share} (${amounts}${formatQueueOf(use.top)})`;
  const details = use.top === null ? amounts : `${amounts}; ${formatTopUser(use)}`;
  return `${title}${isPerNode ? ` of node ${node}` : ""} is ${share} (${details})`;
}

/**
 * Encodes the usage of a limit for the node's status, for example: `(leases (used 90000) (max
 * 100000) (top (name "key \"web\"") (used 89000)))`.
 */
export const limitUseToSexp = ({ limit, used, max, top }: LimitUse): Sexp =>
  tagged(
    limit,
    ...[tagged("used", used), tagged("max", max)],
    ...(top === null ? [] : [userToSexp("top", top)]),
  );

const userToSexp = (tag: string, { name, used, queue, remedy }: TopUser): Sexp =>
  tagged(
    tag,
    tagged("name", withoutLists(name)),
    tagged("used", used),
    ...(queue === undefined ? [] : [userToSexp("queue", queue)]),
    ...(remedy === undefined && !name.includes("(")
      ? []
      : [tagged("exact", JSON.stringify({ name, remedy }).replaceAll("(", "\\u0028"))]),
  );

/**
 * Escapes the opening parentheses in a name. Clients look for certain s-expressions in the status
 * text with a plain text search, so an unescaped name could produce a false match. This escape
 * cannot be undone, so the field `exact` repeats such a name as JSON, where it can.
 */
const withoutLists = (name: string): string => name.replaceAll("(", "\\x28");

/**
 * Parses the output of `limitUseToSexp`. Returns null if `list` is malformed or names an unknown
 * limit, such as a limit added in a later release.
 */
export function limitUseOfSexp(list: Sexp): LimitUse | null {
  const limit = headSymbol(list) ?? "";
  const used = getIntegerField(list, "used");
  const max = getIntegerField(list, "max");
  if (!Object.hasOwn(sharedLimits, limit) || used === null || max === null) return null;
  return { limit: limit as SharedLimit, used, max, top: userOfSexp(getListField(list, "top")) };
}

function userOfSexp(user: ReturnType<typeof getListField>): TopUser | null {
  const name = getTextField(user, "name");
  if (name === null) return null;
  const queue = userOfSexp(getListField(user, "queue"));
  const used = getIntegerField(user, "used") ?? 0;
  const exact = parseExact(getTextField(user, "exact") ?? "{}");
  return { name, used, ...(queue === null ? {} : { queue }), ...exact };
}

function parseExact(json: string): Partial<Pick<TopUser, "name" | "remedy">> {
  try {
    const { name, remedy } = JSON.parse(json);
    return { ...(typeof name === "string" && { name }), ...(isAdvice(remedy) && { remedy }) };
  } catch {
    return {};
  }
}
