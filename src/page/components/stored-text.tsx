/**
 * Components that display keys and values from the store. Stored data is always rendered as text
 * nodes, never as HTML, and escaped or omitted parts are visibly marked.
 */

import { formatBytes } from "../../base/byte-size.ts";
import { withFlags } from "../../base/data-flag.ts";
import { splitAtCode } from "../../base/references.ts";
import type { Preview } from "../model/folders.ts";
import {
  formatHex,
  keyPieces,
  type Piece,
  startOfKey,
  textOf,
  textPieces,
} from "../model/value-text.ts";
import { clusterFlags } from "../state.ts";

export function Pieces({ pieces }: { readonly pieces: readonly Piece[] }) {
  return (
    <>
      {pieces.map(({ text, isEscape }, at) =>
        isEscape ? (
          <span key={at} class="escape" title="A byte or character that cannot be displayed">
            {text}
          </span>
        ) : (
          text
        ),
      )}
    </>
  );
}

/**
 * Displays a key or part of a key. A long key is shortened in the middle, because adjacent keys
 * tend to differ at the end.
 */
export function Name({
  name,
  bytesMax = 120,
}: {
  readonly name: string;
  readonly bytesMax?: number;
}) {
  const isCut = name.length > bytesMax;
  const start = isCut ? startOfKey(name, bytesMax - 40) : name;
  const end = isCut ? name.slice(startOfKey(name, name.length - 20).length) : "";
  return (
    <code class="stored">
      <Pieces pieces={keyPieces(start)} />
      {isCut ? (
        <span class="escape">… {formatBytes(name.length - start.length - end.length)} more …</span>
      ) : null}
      <Pieces pieces={keyPieces(end)} />
    </code>
  );
}

/**
 * Displays a one-line preview of a value. The stylesheet truncates it with an ellipsis if it does
 * not fit.
 */
export function ValuePreview({ preview }: { readonly preview: Preview | null }) {
  if (preview === null) return <span class="preview note">not loaded yet</span>;
  const { start, bytes } = preview;
  if (bytes === 0) return <span class="preview note">empty</span>;
  const text = textOf(start, { isCut: start.length < bytes });
  return (
    <code class="preview stored">
      {text === null ? <span class="escape">binary</span> : null}
      {text === null ? (
        ` ${formatHex(start).replaceAll("\n", " ")}`
      ) : (
        <Pieces pieces={textPieces(text.replace(/\s*\n\s*/g, " "))} />
      )}
      {start.length < bytes ? <span class="escape">…</span> : null}
    </code>
  );
}

/** Displays a message, formatting the parts between backticks as code. */
export function WithCommands({ text }: { readonly text: string }) {
  const parts = splitAtCode(withFlags(text, clusterFlags()));
  return <>{parts.map((part, at) => (at % 2 === 0 ? part : <code key={at}>{part}</code>))}</>;
}
