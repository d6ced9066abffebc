/** The "Locks and leases" view, which shows lock holders, waiters and lease expiry times. */

import { useState } from "preact/hooks";
import { toBinaryString } from "../../base/bytes.ts";
import { hasCode } from "../../library/errors.ts";
import {
  type KeyVersion,
  type LeaseId,
  type ListedLease,
  noLease,
  readRevisionOperation,
} from "../../operations/command.ts";
import { findLease, leasesFrom } from "../../operations/lease-lookup.ts";
import { prefixOfKind } from "../../operations/lock-keys.ts";
import { askForConfirmation } from "../components/confirmation.tsx";
import { Name } from "../components/stored-text.tsx";
import { formatCount, formatKey, formatNumber, formatSpan, toKey } from "../format.ts";
import { useLoaded } from "../loading.ts";
import { type ListedLock, lockLimits, readLocks } from "../model/lock-list.ts";
import { type Read, request } from "../model/reader.ts";
import { exampleLine } from "../state.ts";
import {
  columnHeader,
  Link,
  Pager,
  type Paging,
  ReadingState,
  requireConfirmation,
  suggestBelowLevel,
  useAction,
  usePaging,
  useShortcuts,
} from "./controls.tsx";
import { Scope } from "./named-keys-view.tsx";
import { navigate, route, routeToKey } from "./route.ts";
import { canWrite, deleteVersion, liveCluster, send } from "./store.ts";

const kinds = [
  {
    id: "lock",
    title: "Locks",
    empty: "No locks are held.",
    example: () => `${exampleLine("rusty-boat client lock deploy")} -- sleep 60`,
  },
  {
    id: "elect",
    title: "Elections",
    empty: "There are no elections.",
    example: () => 'boat.elect("scheduler", "host-1", work)',
  },
  {
    id: "semaphore",
    title: "Semaphores",
    empty: "No semaphores are in use.",
    example: () => 'boat.semaphore("uploads", 3, work)',
  },
] as const;

type Kind = (typeof kinds)[number];

export function LocksView() {
  const { find } = route.value;
  useShortcuts({
    "/": () => document.querySelector<HTMLInputElement>(".locks-view input")?.select(),
  });
  return (
    <main class="locks-view">
      <input
        type="search"
        aria-label="Names that start with"
        placeholder="Filter locks by name prefix"
        autocapitalize="off"
        spellcheck={false}
        value={formatKey(find)}
        onInput={(event) =>
          navigate({ ...route.value, find: toKey(event.currentTarget.value) }, { replaces: true })
        }
      />
      <Scope />
      <div class="stack">
        {kinds.map((kind) => (
          <Locks key={kind.id} kind={kind} find={find} />
        ))}
      </div>
      <div class="stack">
        <Leases />
      </div>
    </main>
  );
}

function Locks({ kind, find }: { readonly kind: Kind; readonly find: string }) {
  const [paging, setPaging] = usePaging(find);
  const [entriesMax, setEntriesMax] = useState<number>(lockLimits.shownEntriesMax);
  const loaded = useLoaded(
    (read) =>
      readLocks(read, { prefix: prefixOfKind(kind.id) + find, from: paging.from }, entriesMax),
    [find, paging.from, entriesMax],
  );
  const { value: page } = loaded;
  return (
    <section class="panel" aria-label={kind.title}>
      <header>
        <h2>{kind.title}</h2>
        <Pager paging={paging} first="" next={page?.next ?? null} onChange={setPaging} />
      </header>
      <ReadingState loaded={loaded} />
      {page?.locks.length !== 0 ? null : (
        <p class="note">
          {find === "" && paging.from === "" && page.next === null ? (
            <>
              {kind.empty} Try <code>{kind.example()}</code>.
            </>
          ) : (
            "No matching names on this page."
          )}
        </p>
      )}
      {page?.locks.map((lock) => (
        <Lock
          key={lock.name}
          kind={kind}
          lock={lock}
          onMore={() => setEntriesMax(4 * entriesMax)}
        />
      ))}
      {kind.id === "semaphore" && page !== null && page.locks.length > 0 ? (
        <p class="note">
          The first entries hold the semaphore. Only the applications know how many.
        </p>
      ) : null}
    </section>
  );
}

function describeEntry({ id }: Kind, position: number, token: number): string {
  if (id === "semaphore") return `position ${position + 1}, token ${token}`;
  if (position > 0) return `waiting, position ${position}`;
  return `${id === "lock" ? "holds it" : "leads"} with token ${token}`;
}

function Lock(props: {
  readonly kind: Kind;
  readonly lock: ListedLock;
  readonly onMore: () => void;
}) {
  const { kind, lock, onMore } = props;
  // Only the applications know how many entries hold a semaphore.
  const hasSeveralHolders = kind.id === "semaphore";
  const { entries, length, isComplete } = lock;
  const name = lock.name.slice(prefixOfKind(kind.id).length);
  const { isBusy, run } = useAction();
  const ownerOf = ({ key, value }: KeyVersion): string =>
    value?.length ? toBinaryString(value) : key.slice(lock.name.length + 1);
  const release = async (entry: KeyVersion): Promise<void> => {
    const owner = <Name name={ownerOf(entry)} />;
    const title = hasSeveralHolders ? (
      <>
        Remove {owner}, with token {entry.revision}, from <Name name={name} />?
      </>
    ) : (
      <>
        Take <Name name={name} /> from {owner}?
      </>
    );
    const effect = hasSeveralHolders
      ? "This deletes that entry. If it is waiting, it loses its place. If it holds the semaphore,"
      : "This deletes the holder's entry, and";
    const text = `${effect} the next waiter takes over immediately. The holder may keep working until it notices; only its fencing token protects against that.`;
    if (await askForConfirmation({ title, text, action: "Release it" }))
      await run(async () => {
        const who = hasSeveralHolders ? "owner" : "holder";
        if (await deleteVersion(entry.key, entry.revision))
          return hasSeveralHolders ? "The entry was deleted." : "The holder's entry was deleted.";
        throw new Error(`that ${who} has released or changed its entry in the meantime`);
      });
  };
  return (
    <div class="lock">
      <h3>
        <Name name={name} />
      </h3>
      <ol>
        {entries.map((entry, position) => {
          const { key, revision, lease, remainingMs } = entry;
          return (
            <li key={key} data-holds={position === 0}>
              <span>
                <Link to={routeToKey(key)}>
                  <Name name={ownerOf(entry)} />
                </Link>{" "}
                {position === 0 && lock.author !== undefined ? (
                  <>
                    (<Name name={toKey(lock.author)} />){" "}
                  </>
                ) : null}
                {describeEntry(kind, position, revision)}
              </span>
              <span class="note">
                {remainingMs === null ? "no lease" : `lease expires in ${formatSpan(remainingMs)}`}
              </span>
              {(position === 0 || hasSeveralHolders) && lease !== noLease && canWrite(key) ? (
                <button type="button" disabled={isBusy} onClick={() => release(entry)}>
                  Release
                </button>
              ) : null}
            </li>
          );
        })}
      </ol>
      {length === entries.length ? null : (
        <p class="note">
          {isComplete
            ? `and ${formatNumber(length - entries.length)} more`
            : `About ${formatNumber(length)} are waiting, too many for the web UI to find the holder.`}
          {isComplete && hasSeveralHolders ? (
            <button type="button" class="quiet" onClick={onMore}>
              Show more
            </button>
          ) : null}
        </p>
      )}
    </div>
  );
}

/** Asks, and then revokes the lease unless one of its keys has been written since the question. */
async function revoke(lease: LeaseId): Promise<string> {
  const expired = `Lease ${lease} had already expired.`;
  const { revision: untilRevision } = await request(send, readRevisionOperation);
  const listed = findLease(await request(send, leasesFrom(lease)), lease);
  if (listed === null) return expired;
  await requireConfirmation({
    title: `Revoke lease ${lease}?`,
    text: `This deletes its ${formatCount(listed.keys, "key")} and releases the locks that depend on it.`,
    action: "Revoke the lease",
  });
  const operation = { kind: "lease-revoke", lease, untilRevision } as const;
  const reply = await request(send, operation, "lease-unknown", "condition-failed").catch(
    suggestBelowLevel(`rusty-boat client lease revoke ${lease}`),
  );
  if (reply.kind === "lease-unknown") return expired;
  if (reply.kind === "condition-failed")
    throw new Error(`a key was written with lease ${lease} after the question`);
  return `Revoked lease ${lease} and deleted ${formatCount(reply.keys, "key")}.`;
}

const leasesMax = 10;
const leaseKeysMax = 20;

function Leases() {
  const [paging, setPaging] = useState<Paging<LeaseId>>({ from: noLease, earlier: [] });
  const loaded = useLoaded(
    (read) => request(read, { kind: "leases", after: paging.from, limit: leasesMax }),
    [paging.from],
  );
  const { value: page } = loaded;
  return (
    <section class="panel" aria-label="Leases">
      <header>
        <h2>Leases</h2>
        <Pager
          paging={paging}
          first={noLease}
          next={page?.hasMore ? (page.items.at(-1)?.lease ?? null) : null}
          onChange={setPaging}
        />
      </header>
      <ReadingState loaded={loaded} />
      {page === null ? null : page.items.length === 0 ? (
        <p class="note">
          There are no leases. Locks and expiring keys use them:{" "}
          <code>{exampleLine("rusty-boat client put session/1 on --ttl 60s")}</code>.
        </p>
      ) : (
        <table class="grid lease-table">
          <thead>
            <tr>
              {["Lease", "Expires in", "Keys"].map(columnHeader)}
              <td />
            </tr>
          </thead>
          <tbody>
            {page.items.map((lease) => (
              <Lease key={lease.lease} listed={lease} now={page.now} />
            ))}
          </tbody>
        </table>
      )}
    </section>
  );
}

/**
 * Returns true if the signed-in user may revoke the lease. A named key needs write access to every
 * key attached to the lease.
 */
async function mayRevoke(read: Read, lease: LeaseId): Promise<boolean> {
  const { self, permissions } = liveCluster();
  if (self.name === null || !permissions.writes) return permissions.writes;
  const reply = await request(read, { kind: "lease-keys", lease, after: "" }).catch((error) =>
    hasCode(error, "not-permitted") ? null : Promise.reject(error),
  );
  return reply?.keys.every(canWrite) ?? false;
}

function Lease({ listed, now }: { readonly listed: ListedLease; readonly now: number }) {
  const { lease, ttlMs, deadline, keys } = listed;
  const [isOpen, setIsOpen] = useState(false);
  const { isBusy, run } = useAction();
  const { value: canRevoke } = useLoaded<boolean>(
    async (read, previous) => previous ?? mayRevoke(read, lease),
    [lease, keys],
  );
  return (
    <>
      <tr>
        <th scope="row">{lease}</th>
        <td>
          {formatSpan(Math.max(0, deadline - now))} <span class="note">of {formatSpan(ttlMs)}</span>
        </td>
        <td>
          <button
            type="button"
            class="quiet"
            disabled={keys === 0}
            aria-expanded={isOpen}
            onClick={() => setIsOpen(!isOpen)}
          >
            {formatCount(keys, "key")}
          </button>
        </td>
        <td class="end">
          {canRevoke === true ? (
            <button
              type="button"
              aria-label={`Revoke lease ${lease}`}
              disabled={isBusy}
              onClick={() => run(() => revoke(lease))}
            >
              Revoke
            </button>
          ) : null}
        </td>
      </tr>
      {isOpen ? <LeaseKeys lease={lease} count={keys} /> : null}
    </>
  );
}

function LeaseKeys({ lease, count }: { readonly lease: LeaseId; readonly count: number }) {
  const loaded = useLoaded<readonly string[]>(
    async (read, previous) =>
      previous ??
      (await request(read, { kind: "lease-keys", lease, after: "" })).keys.slice(0, leaseKeysMax),
    [lease, count],
  );
  return (
    <tr class="nested">
      <td colSpan={4}>
        <ReadingState loaded={loaded} />
        {loaded.value?.map((key) => (
          <p key={key}>
            <Link to={routeToKey(key)}>
              <Name name={key} />
            </Link>
          </p>
        ))}
        {count > leaseKeysMax ? (
          <p class="note">and {formatNumber(count - leaseKeysMax)} more</p>
        ) : null}
      </td>
    </tr>
  );
}
