/**
 * A panel that shows the simulated clients' locks and elections, with their holders, their waiters
 * and the time left on each lease.
 */
import { formatKey, formatMs, formatValue } from "../../../../src/page/format.ts";
import { useLoaded } from "../../../../src/page/loading.ts";
import { readLocks } from "../../../../src/page/model/lock-list.ts";
import { chosenTime } from "../../../../src/page/state.ts";

export function Locks() {
  const { value } = useLoaded(
    (read) =>
      Promise.all(["lock/", "elect/"].map((prefix) => readLocks(read, { prefix, from: "" }))),
    [],
  );
  const isPast = chosenTime.value !== null;
  const locks = isPast ? [] : (value?.flatMap((page) => page.locks) ?? []);
  return (
    <section class="panel locks" aria-labelledby="locks-title">
      <header>
        <h2 id="locks-title">Locks and leases</h2>
      </header>
      {locks.length === 0 ? (
        <p class="note">{isPast ? "Not recorded for earlier times." : "No client holds a lock."}</p>
      ) : null}
      {locks.map(({ name, entries }) => (
        <dl key={name}>
          <dt>
            <code>{formatKey(name)}</code>
          </dt>
          {entries.map(({ key, value, remainingMs, revision }, position) => (
            <dd key={key} data-holds={position === 0}>
              <strong>{value === null ? "" : formatValue(value) || "unnamed"}</strong>{" "}
              {position === 0 ? `holds it with token ${revision}` : `waiting, position ${position}`}
              <span class="note">
                {" "}
                {remainingMs === null
                  ? "lease expired"
                  : `lease expires in ${formatMs(remainingMs)}`}
              </span>
            </dd>
          ))}
        </dl>
      ))}
    </section>
  );
}
