/**
 * Panels in the "Operation" view that show what is using the cluster's capacity: usage of shared
 * limits, and storage size by prefix.
 */
import { useState } from "preact/hooks";
import { formatBytes } from "../../base/byte-size.ts";
import { formatAdvice } from "../../base/command-line.ts";
import type { NodeStatus } from "../../client/status/node-status.ts";
import { type PrefixSizes, readPrefixSizes } from "../../connection/prefix-sizes.ts";
import { clusterLimits } from "../../diagnostics/limit-warnings.ts";
import {
  formatAmount,
  formatTopUser,
  isNearLimit,
  limitKind,
  remedyOf,
  type TopUser,
} from "../../machine/shared-limits.ts";
import { remainderOf } from "../../operations/sizes/sizes-read.ts";
import { Name, WithCommands } from "../components/stored-text.tsx";
import { formatNumber, formatSpan, upperFirst } from "../format.ts";
import { useLoaded } from "../loading.ts";
import { parentOf } from "../model/folders.ts";
import { type Read, request } from "../model/reader.ts";
import { clusterFlags } from "../state.ts";
import { columnHeader, ReadingState } from "./controls.tsx";
import { liveCluster } from "./store.ts";

export function Meter(props: {
  readonly used: number;
  readonly of: number;
  readonly warns?: boolean;
}) {
  const { used, of, warns = true } = props;
  return (
    <span class="meter" data-is-high={warns && isNearLimit({ used, max: of })} aria-hidden="true">
      <span style={{ width: `${Math.min(100, (100 * used) / Math.max(1, of))}%` }} />
    </span>
  );
}

/** Says how to free the space that a queue takes, if the largest consumer of a limit is one. */
export function Remedy({ top }: { readonly top: TopUser | null | undefined }) {
  const remedy = remedyOf(top);
  return remedy === null ? null : <WithCommands text={` ${formatAdvice(remedy, clusterFlags)} `} />;
}

/** Explains the sizes that nodes report only for warnings (store/space/reported-usage.ts). */
export function CappedNote() {
  return (
    <p class="note">
      Evictable data cannot raise these numbers above 75 % of a limit. A named key's quota counts
      less for a cache entry or a TTL than the store's quota does.
    </p>
  );
}

export function Limits({ statuses }: { readonly statuses: readonly NodeStatus[] }) {
  const limits = clusterLimits(statuses).filter(({ limit }) => limit !== "bytes");
  return (
    <section class="panel limits" aria-labelledby="limits-title">
      <header>
        <h2 id="limits-title">Shared limits</h2>
      </header>
      {limits.length === 0 ? <p class="note">No node has reported them.</p> : null}
      {limits.map((use) => {
        const { limit, used, max, node, top } = use;
        const { label, isPerNode, advice } = limitKind(limit);
        return (
          <div key={limit} class="limit">
            <span>
              {label}
              {isPerNode ? <span class="note"> on node {node}</span> : null}
            </span>
            <span>
              {formatAmount(limit, used)} <span class="note">of {formatAmount(limit, max)}</span>
            </span>
            <Meter used={used} of={max} />
            {isNearLimit(use) ? (
              <p class="error">
                {top === null ? "" : `${upperFirst(formatTopUser(use)!)}. `}
                <WithCommands text={advice} />
                <Remedy top={top} />
              </p>
            ) : null}
          </div>
        );
      })}
      {limits.some(({ limit }) => limit === "named-key" || limit === "disk") ? (
        <CappedNote />
      ) : null}
    </section>
  );
}

const shownMax = 8;
/**
 * If a prefix has at most this many keys, the view refreshes the prefix's storage sizes
 * automatically. A prefix with more keys is measured again only when the user asks.
 */
const followedKeysMax = 10_000;

/** `measuredAt` is a value of `performance.now()`. */
type Measurement = PrefixSizes & { readonly measuredAt: number };

async function measure(read: Read, prefix: string): Promise<Measurement> {
  const measuredAt = performance.now();
  const sizes = await readPrefixSizes((operation) => request(read, operation), {
    prefix,
    count: shownMax,
    readable: liveCluster().rights.read,
  });
  return { ...sizes, measuredAt };
}

export function Sizes() {
  const [prefix, setPrefix] = useState("");
  const [round, setRound] = useState(0);
  const loaded = useLoaded<Measurement>(
    async (read, previous) =>
      previous !== null && previous.total.keys > followedKeysMax ? previous : measure(read, prefix),
    [prefix, round],
  );
  const sizes = loaded.isCurrent ? loaded.value : null;
  const isKept = sizes !== null && sizes.total.keys > followedKeysMax;
  return (
    <section class="panel sizes" aria-labelledby="sizes-title">
      <header>
        <h2 id="sizes-title">
          Sizes{" "}
          {prefix === "" ? (
            "by prefix"
          ) : (
            <>
              below <Name name={prefix} bytesMax={60} />
            </>
          )}
        </h2>
        <span class="actions">
          {isKept ? (
            <button type="button" onClick={() => setRound(round + 1)}>
              Measure again
            </button>
          ) : null}
          <button
            type="button"
            disabled={prefix === ""}
            onClick={() => setPrefix(parentOf(prefix))}
          >
            Up
          </button>
        </span>
      </header>
      <ReadingState loaded={{ ...loaded, value: sizes }} />
      {isKept ? <p>Measured {formatSpan(performance.now() - sizes.measuredAt)} ago.</p> : null}
      {sizes === null ? null : <SizesTable sizes={sizes} onOpen={setPrefix} />}
      <p class="note">Leases and indexes belong to no prefix.</p>
    </section>
  );
}

function SizesTable(props: {
  readonly sizes: PrefixSizes;
  readonly onOpen: (prefix: string) => void;
}) {
  const { items, total, isPartial } = props.sizes;
  const rest = remainderOf(total, items);
  const nameOf = (prefix: string) =>
    prefix === total.prefix ? (
      <span class="note">Keys without {prefix === "" ? "" : "a further "}/</span>
    ) : (
      <button type="button" class="quiet" onClick={() => props.onOpen(prefix)}>
        <Name name={prefix.slice(total.prefix.length)} bytesMax={60} />
      </button>
    );
  const rows = [
    ...items.map((item) => ({ ...item, name: nameOf(item.prefix) })),
    ...(rest.keys === 0 ? [] : [{ ...rest, name: <span class="note">Other prefixes</span> }]),
    { ...total, name: isPartial ? "Everything your key may read" : "Total" },
  ];
  return (
    <table class="grid numbers">
      <thead>
        <tr>{["Prefix", "Keys", "Size"].map(columnHeader)}</tr>
      </thead>
      <tbody>
        {rows.map(({ name, keys, bytes }, at) => (
          <tr key={at}>
            <th scope="row">{name}</th>
            <td>{formatNumber(keys)}</td>
            <td>
              {formatBytes(bytes)}
              {at === rows.length - 1 ? null : (
                <Meter used={bytes} of={total.bytes} warns={false} />
              )}
            </td>
          </tr>
        ))}
      </tbody>
    </table>
  );
}
