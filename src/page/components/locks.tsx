/** Locks and elections of clients: who holds them, who waits, and how long the lease of the holder lasts. */
import { type KeyVersion, listAllKeys } from "../../store/command.ts";
import { formatCount, formatKey, formatMs, formatValue } from "../format.ts";
import { useReply } from "../state.ts";

const listed = { ...listAllKeys, includeValues: true };

type Queue = { readonly name: string; readonly entries: readonly KeyVersion[] };

export function Locks() {
  const locks = useReply({ ...listed, prefix: "lock/" });
  const elections = useReply({ ...listed, prefix: "elect/" });
  const leases = useReply({ kind: "leases", after: 0, limit: 1000 });
  const keys = [locks, elections].flatMap((reply) => (reply?.kind === "listed" ? reply.items : []));
  const remaining = new Map(
    leases?.kind !== "leases-listed"
      ? []
      : leases.items.map(({ lease, deadline }) => [lease, Math.max(0, deadline - leases.now)]),
  );
  const lease = (id: number): string =>
    remaining.has(id) ? `lease ends in ${formatMs(remaining.get(id)!)}` : "lease has ended";
  return (
    <section class="panel locks" aria-labelledby="locks-title">
      <header>
        <h2 id="locks-title">Locks and leases</h2>
        <span class="note">{formatCount(remaining.size, "lease")}</span>
      </header>
      {keys.length === 0 ? <p class="note">No client holds a lock.</p> : null}
      {queuesOf(keys).map(({ name, entries }) => (
        <dl key={name}>
          <dt>
            <code>{name}</code>
          </dt>
          {entries.map(({ key, value, lease: id, revision }, position) => (
            <dd key={key} data-holds={position === 0}>
              <strong>{value === null ? "" : formatValue(value) || "unnamed"}</strong>{" "}
              {position === 0 ? `holds it with token ${revision}` : `waits, position ${position}`}
              <span class="note"> {lease(id)}</span>
            </dd>
          ))}
        </dl>
      ))}
    </section>
  );
}

/** The key of a waiter is the name of the lock and a random number (client/lock-queue.ts). */
function queuesOf(keys: readonly KeyVersion[]): readonly Queue[] {
  const byName = Map.groupBy(keys, ({ key }) => formatKey(key).replace(/\/[0-9a-f]+$/, ""));
  return [...byName].map(([name, entries]) => ({
    name,
    entries: entries.toSorted((a, b) => a.revision - b.revision),
  }));
}
