/** The links between the nodes, one cell for each direction. A click cuts the link or restores it. */
import { diagnosisLimits } from "../../client/diagnosis.ts";
import { lastAt } from "../model/recording.ts";
import { linkName } from "../model/source.ts";
import { currentSource, perform, view } from "../state.ts";

type LinkState = { readonly text: string; readonly about: string; readonly state: string };

function linkState(from: number, to: number, at: number): LinkState {
  const { recording, cutLinks } = currentSource();
  const track = recording.tracks.get(to);
  const isDown = [from, to].some((id) => {
    const availability = recording.tracks.get(id)?.availability ?? [];
    return (lastAt(availability, at)?.error ?? null) !== null;
  });
  if (cutLinks(at).has(linkName(from, to))) return { text: "×", about: "cut", state: "cut" };
  if (isDown) return { text: "", about: "one of the nodes does not answer", state: "down" };
  const message = track === undefined ? undefined : lastAt(track.messages, at);
  const link = message?.activity?.links.find((one) => one.from === from);
  if (link === undefined || link.silentMs === null)
    return { text: "·", about: "nothing received yet", state: "unknown" };
  if (link.silentMs > diagnosisLimits.silentMsMax)
    return {
      text: "–",
      about: `silent for ${Math.round(link.silentMs / 1000)} s`,
      state: "silent",
    };
  const loss = link.probes === 0 ? 0 : Math.round((100 * link.lostProbes) / link.probes);
  const lost = loss === 0 ? "" : `, ${loss} % of the probes lost`;
  if (link.roundTripMs === null)
    return { text: "·", about: `no round trip${lost}`, state: "lossy" };
  const ms = link.roundTripMs;
  return {
    text: ms < 10 ? ms.toFixed(Number.isInteger(ms) ? 0 : 1) : `${Math.round(ms)}`,
    about: `round trip ${ms.toFixed(1)} ms${lost}`,
    state: loss > 10 ? "lossy" : "well",
  };
}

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
        Round trip in ms, from row to column.{!processes ? "" : " Click to cut one direction."}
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
  const { text, about, state } = linkState(from, to, view.value.at);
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
      onClick={() => perform({ kind: isCut ? "join" : "cut", from, to })}
    >
      {text}
    </button>
  );
}
