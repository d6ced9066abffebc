/**
 * Text area for the value editor. Browsers lay out the entire contents of a text area, and that
 * layout takes seconds for 1 MiB of text. This component therefore shows a long text one part at a
 * time.
 */
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { formatNumber } from "../format.ts";
import { lineAt, type Part, partAround, partFrom, partLimits } from "../model/text-parts.ts";
import { Pager } from "./controls.tsx";

type Place = Part & {
  /**
   * The start offsets of all parts before the displayed part. Editing the displayed part does not
   * change these offsets.
   */
  readonly earlier: readonly number[];
  /** Range to select when this part is displayed, as offsets into the whole text. */
  readonly selection: Part | null;
};

export function TextField(props: {
  readonly label?: string;
  readonly text: string;
  readonly takesFocus: boolean;
  readonly isReadOnly: boolean;
  readonly onChange: (text: string) => void;
  readonly onKeyDown?: (event: KeyboardEvent) => void;
}) {
  const { label = "Value", text, takesFocus, isReadOnly, onChange, onKeyDown } = props;
  const [place, setPlace] = useState<Place>(() => ({
    ...partFrom(text, 0),
    earlier: [],
    selection: takesFocus ? { from: 0, to: 0 } : null,
  }));
  const [isMissing, setIsMissing] = useState(false);
  const { from, to, earlier, selection } = place;
  const field = useRef<HTMLTextAreaElement>(null);
  useLayoutEffect(() => {
    if (selection === null) return;
    // On focus, a text area scrolls to the caret but not to a selection. So place the caret and
    // refocus first, then select the range.
    field.current!.setSelectionRange(selection.from - from, selection.from - from);
    field.current!.blur();
    field.current!.focus();
    field.current!.setSelectionRange(selection.from - from, selection.to - from);
  }, [selection]);
  const select = (whole: string, wanted: Part): void =>
    setPlace({ ...partAround(whole, wanted.from), earlier: [], selection: wanted });
  const replace = (range: Part, inserted: string): string => {
    const whole = text.slice(0, range.from) + inserted + text.slice(range.to);
    onChange(whole);
    return whole;
  };
  const onPaste = (event: ClipboardEvent): void => {
    if (isReadOnly) return;
    const pasted = event.clipboardData?.getData("text/plain").replace(/\r\n?/g, "\n") ?? "";
    if (pasted.length <= partLimits.characters && lineAt(pasted, pasted.length) <= partLimits.lines)
      return;
    event.preventDefault();
    const { selectionStart, selectionEnd } = field.current!;
    const whole = replace({ from: from + selectionStart, to: from + selectionEnd }, pasted);
    const end = from + selectionStart + pasted.length;
    select(whole, { from: end, to: end });
  };
  const find = (wanted: string): void => {
    const next = text.indexOf(wanted, from + field.current!.selectionEnd);
    const at = next < 0 ? text.indexOf(wanted) : next;
    setIsMissing(at < 0);
    if (at >= 0) select(text, { from: at, to: at + wanted.length });
  };
  const shown = text.slice(from, to);
  return (
    <>
      {shown.length === text.length ? null : (
        <div class="actions">
          <span class="note">
            Lines {formatNumber(lineAt(text, from))} to {formatNumber(lineAt(text, to - 1))} of{" "}
            {formatNumber(lineAt(text, text.length - 1))}. Saving writes all parts.
          </span>
          <Pager
            paging={{ from, earlier }}
            first={0}
            next={to < text.length ? to : null}
            onChange={(paging) =>
              setPlace({ ...partFrom(text, paging.from), ...paging, selection: null })
            }
          />
          <input
            type="search"
            aria-label="Find in all parts"
            placeholder="Find in all parts"
            onKeyDown={(event) => {
              if (event.key !== "Enter") return;
              // Without `preventDefault`, the Enter keystroke would reach the text area and replace
              // the selected match.
              event.preventDefault();
              find(event.currentTarget.value);
            }}
          />
          {isMissing ? <span class="error">Not found.</span> : null}
          <button
            type="button"
            disabled={isReadOnly}
            onClick={() => select(replace({ from: 0, to: text.length }, ""), { from: 0, to: 0 })}
          >
            Clear all parts
          </button>
        </div>
      )}
      <textarea
        ref={field}
        aria-label={label}
        spellcheck={false}
        autocapitalize="off"
        rows={
          shown.length > 2000 ? 20 : Math.min(20, Math.max(5, shown.split("\n", 20).length + 1))
        }
        value={shown}
        readOnly={isReadOnly}
        onKeyDown={onKeyDown}
        onPaste={onPaste}
        onInput={({ currentTarget: { value, selectionEnd } }) => {
          const whole = replace(place, value);
          const cursor = from + selectionEnd;
          // Drag and drop can insert a long text without triggering the paste handler. If the
          // displayed part has grown too large, switch to a smaller part around the cursor.
          if (value.length > 3 * partLimits.characters) select(whole, { from: cursor, to: cursor });
          else setPlace({ ...place, to: from + value.length });
        }}
      />
    </>
  );
}
