/** Components that display a full value, or the diff between two values. */
import type { ComponentChildren } from "preact";
import { useMemo, useState } from "preact/hooks";
import { formatBytes } from "../../base/byte-size.ts";
import { jsonToken } from "../../base/json-token.ts";
import { Pieces } from "../components/stored-text.tsx";
import { formatCount } from "../format.ts";
import { type DifferenceLine, differenceOf } from "../model/difference.ts";
import { formatDump, indentJson, isJson, textOf, textPieces } from "../model/value-text.ts";

/**
 * Limits on how much of a value or diff is rendered initially. Rendering more would slow down the
 * UI, so the user has to ask for it.
 */
const limits = {
  characters: 50_000,
  dumpBytes: 4096,
  lines: 60,
  lineCharacters: 1000,
  contextCharacters: 60,
} as const;

const Text = ({ text }: { readonly text: string }) => <Pieces pieces={textPieces(text, true)} />;

function Json({ text }: { readonly text: string }) {
  const parts: ComponentChildren[] = [];
  let end = 0;
  for (const { 0: token, index } of text.matchAll(jsonToken)) {
    if ("{}[],:".includes(token)) continue;
    const kind = !token.startsWith('"')
      ? "literal"
      : text[index + token.length] === ":"
        ? "name"
        : "string";
    parts.push(
      text.slice(end, index),
      <span class={`json-${kind}`}>
        <Text text={token} />
      </span>,
    );
    end = index + token.length;
  }
  return <>{[...parts, text.slice(end)]}</>;
}

export type ValueKind = "JSON" | "text" | "binary";

export function kindOf(value: Uint8Array): ValueKind {
  const text = textOf(value);
  if (text === null) return "binary";
  return isJson(text) ? "JSON" : "text";
}

export function Value({
  value,
  isAsStored,
}: {
  readonly value: Uint8Array;
  readonly isAsStored: boolean;
}) {
  const [isWhole, setIsWhole] = useState(false);
  const { content, isCut } = useMemo(() => {
    const stored = textOf(value);
    if (stored === null) {
      const part = isWhole ? value : value.subarray(0, limits.dumpBytes);
      return {
        content: <span class="dump">{formatDump(part)}</span>,
        isCut: part.length < value.length,
      };
    }
    const isFormatted = !isAsStored && isJson(stored);
    const text = isFormatted ? indentJson(stored) : stored;
    const isLong = text.length > limits.characters;
    const shown = isLong && !isWhole ? text.slice(0, limits.characters).toWellFormed() : text;
    return {
      content: isFormatted && !isLong ? <Json text={shown} /> : <Text text={shown} />,
      isCut: isLong && !isWhole,
    };
  }, [value, isAsStored, isWhole]);
  if (value.length === 0) return <p class="value-text note">The value is empty.</p>;
  return (
    <>
      <pre class="value-text stored">{content}</pre>
      {isCut ? (
        <p class="coverage">
          <span class="note">This is only the beginning.</span>
          <button type="button" onClick={() => setIsWhole(true)}>
            Show all {formatBytes(value.length)}
          </button>
        </p>
      ) : null}
    </>
  );
}

/**
 * Displays a line diff between two values. A null value means that the key does not exist on that
 * side.
 */
export function Difference({
  before,
  after,
}: {
  readonly before: Uint8Array | null;
  readonly after: Uint8Array | null;
}) {
  const lines = useMemo(() => differenceOf(before, after), [before, after]);
  const [shownMax, setShownMax] = useState<number>(limits.lines);
  if (lines.length === 0) return <p class="note">The value is unchanged.</p>;
  return (
    <div class="difference stored">
      {lines.slice(0, shownMax).map((line, at) => (
        <Line key={at} line={line} other={counterpartOf(lines, at)} />
      ))}
      {lines.length <= shownMax ? null : (
        <button type="button" class="quiet" onClick={() => setShownMax(10 * shownMax)}>
          Show more ({formatCount(lines.length - shownMax, "line")} left)
        </button>
      )}
    </div>
  );
}

/**
 * Returns the text of the counterpart of the diff line at index `at`: the new text for a removed
 * line, or the old text for an added line. Returns null unless the change replaces exactly one line
 * with exactly one other line.
 */
function counterpartOf(lines: readonly DifferenceLine[], at: number): string | null {
  const first = lines[at]!.kind === "removed" ? at : at - 1;
  const [before, removed, added, after] = [-1, 0, 1, 2].map((step) => lines[first + step]);
  if (removed?.kind !== "removed" || added?.kind !== "added") return null;
  if (before?.kind === "removed" || after?.kind === "added") return null;
  return first === at ? added.text : removed.text;
}

function Line({ line, other }: { readonly line: DifferenceLine; readonly other: string | null }) {
  if (line.kind === "skipped")
    return <div class="note">{formatCount(line.lines, "line")} without a change</div>;
  const { kind, text } = line;
  const Tag = ({ same: "div", removed: "del", added: "ins" } as const)[kind];
  if (other === null || text.length < limits.contextCharacters)
    return (
      <Tag>
        <Shortened text={text} keeps="start" max={limits.lineCharacters} />
      </Tag>
    );
  const shorter = Math.min(text.length, other.length);
  let head = 0;
  let tail = 0;
  while (head < shorter && text[head] === other[head]) head += 1;
  while (head + tail < shorter && text.at(-1 - tail) === other.at(-1 - tail)) tail += 1;
  // Avoid splitting a UTF-16 surrogate pair.
  if (/[\ud800-\udbff]/.test(text.charAt(head - 1))) head -= 1;
  if (/[\udc00-\udfff]/.test(text.charAt(text.length - tail))) tail -= 1;
  return (
    <Tag>
      <Shortened text={text.slice(0, head)} keeps="end" max={limits.contextCharacters} />
      <mark>
        <Shortened
          text={text.slice(head, text.length - tail)}
          keeps="start"
          max={limits.lineCharacters}
        />
      </mark>
      <Shortened
        text={text.slice(text.length - tail)}
        keeps="start"
        max={limits.contextCharacters}
      />
    </Tag>
  );
}

function Shortened({
  text,
  keeps,
  max,
}: {
  readonly text: string;
  readonly keeps: "start" | "end";
  readonly max: number;
}) {
  if (text.length <= max + 20) return <Text text={text} />;
  const mark = <span class="escape">… {formatCount(text.length - max, "character")} …</span>;
  const kept = (
    <Text text={(keeps === "start" ? text.slice(0, max) : text.slice(-max)).toWellFormed()} />
  );
  return <>{keeps === "start" ? [kept, mark] : [mark, kept]}</>;
}
