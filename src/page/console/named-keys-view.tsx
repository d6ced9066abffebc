/**
 * Panels for access keys. Operators see all of the cluster's named keys, while other users see only
 * their own permissions.
 */
import { useEffect, useRef, useState } from "preact/hooks";
import { formatBytes } from "../../base/byte-size.ts";
import { formatInterval } from "../../client/denial.ts";
import {
  findPrefixMistake,
  readPrincipalsPage,
  revokeNamedKeyById,
} from "../../connection/named-keys.ts";
import { statusOf } from "../../diagnostics/reports/cluster-activity.ts";
import type { ListedPrincipal, NamedKey } from "../../operations/access-commands.ts";
import { type Grant, prefixOfInterval } from "../../operations/rights.ts";
import { formatKeyId } from "../../protocol/encryption.ts";
import { askForConfirmation } from "../components/confirmation.tsx";
import { Name } from "../components/stored-text.tsx";
import { formatKey, formatSpan, toKey, upperFirst } from "../format.ts";
import { useLoaded } from "../loading.ts";
import { parentOf } from "../model/folders.ts";
import type { Read } from "../model/reader.ts";
import { messagesAt } from "../model/recording.ts";
import { exampleLine } from "../state.ts";
import {
  columnHeader,
  Link,
  Pager,
  ReadingState,
  suggestBelowLevel,
  useAction,
  usePaging,
  useShortcuts,
} from "./controls.tsx";
import { CappedNote, Meter } from "./limits-view.tsx";
import { navigate, route, routeTo } from "./route.ts";
import { liveCluster, send } from "./store.ts";

const shownMax = 20;

/**
 * Reads one page of the named keys whose names start with `prefix`. `from` is the last name on the
 * previous page, or empty for the first page.
 */
async function readNamedKeys(
  read: Read,
  { prefix, from }: { readonly prefix: string; readonly from: string },
) {
  // The request that lists named keys has no prefix filter and can only start after a given name.
  // Build a name that sorts just before the prefix, such as "apo~" for the prefix "app". The trick
  // works because every character allowed in a name sorts before "~".
  const before =
    prefix === ""
      ? ""
      : `${prefix.slice(0, -1)}${String.fromCharCode(prefix.charCodeAt(prefix.length - 1) - 1)}~`;
  const { items, hasMore } = await readPrincipalsPage(read, from || before.toWellFormed());
  const keys = items.flatMap(({ key, ...rest }) =>
    key !== null && rest.name.startsWith(prefix) ? { ...rest, key } : [],
  );
  const last = items.at(-1)?.name;
  const rest = hasMore && last?.startsWith(prefix) ? last : null;
  return {
    keys: keys.slice(0, shownMax),
    next: keys.length > shownMax ? keys[shownMax - 1]!.name : rest,
  };
}

export function NamedKeys() {
  const find = formatKey(route.value.find);
  const [paging, setPaging] = usePaging(find);
  const loaded = useLoaded(
    (read) => readNamedKeys(read, { prefix: find, from: paging.from }),
    [find, paging.from],
  );
  const { value: page } = loaded;
  const panel = useRef<HTMLElement>(null);
  const [isLinked] = useState(find !== "");
  useEffect(
    () => void (isLinked && panel.current!.scrollIntoView({ block: "nearest" })),
    [page === null],
  );
  useShortcuts({ "/": () => panel.current!.querySelector("input")?.select() });
  return (
    <section class="panel named-keys" aria-labelledby="named-keys-title" ref={panel}>
      <header>
        <h2 id="named-keys-title">Named keys</h2>
        <span class="actions">
          <input
            type="search"
            aria-label="Filter named keys by prefix"
            placeholder="Names that start with"
            autocapitalize="off"
            spellcheck={false}
            value={find}
            onInput={(event) =>
              navigate(
                { ...route.value, find: toKey(event.currentTarget.value) },
                { replaces: true },
              )
            }
          />
          <Pager paging={paging} first="" next={page?.next ?? null} onChange={setPaging} />
        </span>
      </header>
      <ReadingState loaded={loaded} />
      {page === null ? null : page.keys.length > 0 ? (
        <table class="grid cards">
          <thead>
            <tr>
              {["Name", "Writes", "Read-only", "Quota", "Created", "Expires"].map(columnHeader)}
              <td />
            </tr>
          </thead>
          <tbody>
            {page.keys.map((record) => (
              <NamedKeyRow key={record.name} record={record} />
            ))}
          </tbody>
        </table>
      ) : (
        <p>
          {find === ""
            ? "There are no named keys."
            : "No matching keys. Revoked keys are not listed."}
        </p>
      )}
      {page?.keys.some(({ quota }) => quota !== undefined) ? <CappedNote /> : null}
      <p class="note">
        Give each application its own key:{" "}
        <code>
          (umask 077; {exampleLine("rusty-boat cluster key create billing --write billing/")} &gt;
          billing.key)
        </code>
      </p>
    </section>
  );
}

function NamedKeyRow({
  record,
}: {
  readonly record: ListedPrincipal & { readonly key: NamedKey };
}) {
  const { name, grants, key, quota } = record;
  const { isBusy, run } = useAction();
  const revoke = async (): Promise<void> => {
    const text =
      "Applications that use this key or one of its child keys will lose access within a second. This cannot be undone. The data they have written is kept.";
    if (
      !(await askForConfirmation({
        title: `Revoke the key “${name}”?`,
        text,
        action: "Revoke the key",
      }))
    )
      return;
    await run(async () => {
      const isRevoked = await revokeNamedKeyById(send, key.id).catch(
        suggestBelowLevel(`rusty-boat cluster key revoke ${name}`),
      );
      return isRevoked
        ? `The key “${name}” is revoked.`
        : `The key “${name}” was already revoked. Any newer key with that name was left alone.`;
    });
  };
  const { recording, now } = liveCluster();
  const secrets = messagesAt(recording, now())
    .slice(0, 1)
    .flatMap((message) => statusOf(message)?.secrets ?? []);
  const hasOldSecret = secrets.length > 0 && !secrets.includes(formatKeyId({ id: key.secret }));
  return (
    <tr>
      <th scope="row">{name}</th>
      <td data-title="Writes">
        <Prefixes grants={grants.filter(({ access }) => access !== "read")} />
      </td>
      <td data-title="Read-only">
        <Prefixes grants={grants.filter(({ access }) => access === "read")} />
      </td>
      <td data-title="Quota">
        {quota === undefined ? (
          <span class="note">–</span>
        ) : (
          <>
            <Meter used={quota.usedBytes} of={quota.bytes} />
            {formatBytes(quota.usedBytes)} <span class="note">of {formatBytes(quota.bytes)}</span>
          </>
        )}
      </td>
      <td data-title="Created">{new Date(key.createdAt).toLocaleDateString("sv")}</td>
      <td data-title="Expires">
        {hasOldSecret ? (
          <span class="error">invalid, because its secret was removed</span>
        ) : (
          <Expiry at={key.expiresAt} />
        )}
      </td>
      <td class="end">
        <button type="button" aria-label={`Revoke ${name}`} disabled={isBusy} onClick={revoke}>
          Revoke
        </button>
      </td>
    </tr>
  );
}

function Expiry({ at }: { readonly at: number | null }) {
  if (at === null) return <>never</>;
  const ms = at - Date.now();
  return ms > 0 ? (
    <>in {formatSpan(ms)}</>
  ) : (
    <span class="error">expired {formatSpan(-ms)} ago</span>
  );
}

export function Prefixes({ grants }: { readonly grants: readonly Grant[] }) {
  if (grants.length === 0) return <span class="note">–</span>;
  return (
    <span class="prefixes">
      {grants.map((grant, at) => {
        const prefix = prefixOfInterval(grant);
        if (prefix === null || prefix === "") return <span key={at}>{formatInterval(grant)}</span>;
        const place = prefix.endsWith("/")
          ? { folder: prefix }
          : { folder: parentOf(prefix), find: prefix };
        const mistake = findPrefixMistake(formatKey(prefix));
        return (
          <Link key={at} to={routeTo({ view: "keys", ...place })}>
            <Name name={prefix} />
            {mistake === null ? null : (
              <span class="error" title={`${upperFirst(mistake)}.`}>
                {" "}
                (literally)
              </span>
            )}
          </Link>
        );
      })}
    </span>
  );
}

export function OwnKey() {
  const { role, name, grants, expiresAt } = liveCluster().self;
  return (
    <section class="panel named-keys" aria-labelledby="own-key-title">
      <header>
        <h2 id="own-key-title">
          Your key: {role === "child" ? "a child of " : ""}
          {name ?? role}
        </h2>
      </header>
      <p>
        Writes: <Prefixes grants={grants.filter(({ access }) => access !== "read")} />
      </p>
      <p>
        Read-only: <Prefixes grants={grants.filter(({ access }) => access === "read")} />
      </p>
      <p>
        Expires: <Expiry at={expiresAt} />
      </p>
      <p class="note">Listing named keys requires an operator key.</p>
    </section>
  );
}

/**
 * Shows a notice that lists the prefixes the signed-in user can read. Renders nothing if the user
 * can read all keys.
 */
export function Scope() {
  const { name, grants } = liveCluster().self;
  if (name === null || grants.some(({ from, to }) => from === "" && to === "")) return null;
  return (
    <p class="note scope">
      Your key shows only <Prefixes grants={grants} />
    </p>
  );
}
