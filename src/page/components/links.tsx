/**
 * Matrix of the network links between nodes, with one cell per direction. Clicking a cell cuts or
 * restores that link.
 */
import { linkName } from "../../gateway/control-action.ts";
import { linkState } from "../model/link-state.ts";
import { currentSource, perform, present, view } from "../state.ts";
import { performWithConfirmation } from "./risky-controls.ts";

export function Links() {
  const { nodes } = view.value;
  const ids = nodes.map(({ id }) => id);
  const { permissions, simulate } = currentSource();
  const { processes } = permissions;
  return (
    <section class="panel links" aria-labelledby="links-title">
      <header>
        <h2 id="links-title">Links</h2>
        {!processes ? null : (
          <button type="button" onClick={() => perform({ kind: "heal" })}>
            Heal all
          </button>
        )}
      </header>
      <p class="note">
        Round-trip time in ms, from row to column; × marks a link that is down, and ? one that was
        not recorded.
        {!processes ? "" : " Click to cut one direction."}
        {!processes || simulate !== undefined
          ? ""
          : " A new cut or isolation replaces the previous one, and a click on a cut link heals all."}
      </p>
      <table style={{ "--nodes": ids.length }}>
        <thead>
          <tr>
            <td />
            {ids.map((id) => (
              <th key={id} scope="col">
                {id}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {ids.map((from) => (
            <tr key={from}>
              <th scope="row">{from}</th>
              {ids.map((to) => (
                <td key={to}>{from === to ? null : <Link from={from} to={to} />}</td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  );
}

function Link({ from, to }: { readonly from: number; readonly to: number }) {
  const { text, about, state } = linkState(currentSource().recording, { from, to }, view.value.at);
  const isCut = state === "cut";
  // The controls act on the present, even while the cell shows an earlier time.
  const kind = present.value.cutLinks.has(linkName(from, to)) ? "join" : "cut";
  return (
    <button
      type="button"
      class="link"
      data-state={state}
      aria-pressed={isCut}
      disabled={!currentSource().permissions.processes}
      aria-label={`From node ${from} to node ${to}: ${about}`}
      title={`${from} → ${to}: ${about}`}
      onClick={() => performWithConfirmation({ kind, from, to })}
    >
      {text}
    </button>
  );
}
