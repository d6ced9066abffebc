/**
 * Matrix of the network links between nodes, with one cell per direction. Clicking a cell cuts or
 * restores that link.
 */
import { linkState } from "../model/link-state.ts";
import { currentSource, perform, view } from "../state.ts";
import { performWithConfirmation } from "./risky-controls.ts";

export function Links() {
  const { nodes } = view.value;
  const ids = nodes.map(({ id }) => id);
  const { processes } = currentSource().permissions;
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
  return (
    <button
      type="button"
      class="link"
      data-state={state}
      aria-pressed={isCut}
      disabled={!currentSource().permissions.processes}
      aria-label={`From node ${from} to node ${to}: ${about}`}
      title={`${from} → ${to}: ${about}`}
      onClick={() => performWithConfirmation({ kind: isCut ? "join" : "cut", from, to })}
    >
      {text}
    </button>
  );
}
