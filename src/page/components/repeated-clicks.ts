/**
 * Makes a double click count as one click, in every view.
 *
 * The first click often changes what is under the pointer: the next row moves up, a dialog opens,
 * or "Isolate" becomes "Rejoin". Disabling one button until the reply arrives is therefore not
 * enough. A button that users press several times in a row has the attribute `data-repeats`.
 */

/** The usual double-click interval of operating systems, and how far a finger strays. */
const doubleClick = { ms: 500, pixels: 16 } as const;

function isRepetition(click: MouseEvent, previous: MouseEvent): boolean {
  // The system has recognized a double click. Its interval can be longer than ours.
  if (click.detail > 1) return true;
  if (click.timeStamp - previous.timeStamp >= doubleClick.ms) return false;
  // A click that comes from the keyboard has no position.
  if (click.detail === 0 || previous.detail === 0) return false;
  const pixels = Math.hypot(click.clientX - previous.clientX, click.clientY - previous.clientY);
  return pixels <= doubleClick.pixels;
}

export function ignoreRepeatedClicks(): void {
  let previous: MouseEvent | null = null;
  const onClick = (click: MouseEvent): void => {
    const button = (click.target as Element).closest("button:not([data-repeats])");
    const isRepeated = previous !== null && isRepetition(click, previous);
    previous = click;
    if (button === null) return;
    if (isRepeated || button.ariaDisabled === "true") {
      click.preventDefault();
      click.stopPropagation();
      return;
    }
    // Unlike `disabled`, this attribute leaves the focus on the button.
    button.ariaDisabled = "true";
    setTimeout(() => button.removeAttribute("aria-disabled"), doubleClick.ms);
  };
  addEventListener("click", onClick, { capture: true });
  const onKeyDown = (event: KeyboardEvent): void => {
    const isHeld = event.repeat && event.key === "Enter";
    if (isHeld && (event.target as Element).matches("button:not([data-repeats])"))
      event.preventDefault();
  };
  addEventListener("keydown", onKeyDown, { capture: true });
}
